"""Gives a copied PostgreSQL cluster its own system identifier, as initdb would.

walbraid tells servers apart by this identifier. It is stored at the start of `pg_control`, which
ends with a checksum, and in the first page header of each WAL segment.
"""

import secrets
import sys
import time
from pathlib import Path

from .report import Failure

SIZE_BYTES = 8
WAL_OFFSET_BYTES = 24
CRC32C = 0x82F63B78


def _checksums(data: bytes) -> list[bytes]:
    """The CRC-32C of each prefix of `data`, by the prefix's length."""
    crc, sums = 0xFFFFFFFF, []
    for byte in data:
        sums.append((crc ^ 0xFFFFFFFF).to_bytes(4, sys.byteorder))
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (CRC32C if crc & 1 else 0)
    return sums


def renew(cluster: Path) -> None:
    """Replaces the identifier of a cluster that was shut down cleanly."""
    path = cluster / "global" / "pg_control"
    control = path.read_bytes()
    old = control[:SIZE_BYTES]
    new = (int(time.time()) << 32 | secrets.randbits(32)).to_bytes(SIZE_BYTES, sys.byteorder)
    # The checksum's position depends on the version, and is within the first disk sector.
    sums = _checksums(control[:512])
    end = next((at for at in range(SIZE_BYTES, 512, 4) if control[at:at + 4] == sums[at]), None)
    if end is None:
        raise Failure(f"{path} has no valid checksum")
    control = new + control[SIZE_BYTES:]
    path.write_bytes(control[:end] + _checksums(control[:512])[end] + control[end + 4:])
    for segment in (cluster / "pg_wal").glob("0*"):
        with segment.open("r+b") as file:
            file.seek(WAL_OFFSET_BYTES)
            if file.read(SIZE_BYTES) == old:
                file.seek(WAL_OFFSET_BYTES)
                file.write(new)
