"""Runs a command in a network namespace that has a near and a far path to itself.

    python3 -m stack.distance COMMAND...

A proxy that delays bytes acknowledges packets itself, which hides the TCP window. Here a TUN device
returns each IP packet with its addresses swapped, at once or after a delay. A client that connects
to a path's remote address therefore reaches a server that listens on its local address.
`WALBRAID_BENCH_PATHS` gives the command those addresses: local and remote, first of the near path.
"""

import collections
import ctypes
import fcntl
import os
import select
import socket
import struct
import subprocess
import sys
import threading
import time

DEVICE = "distance0"
# The local and the remote address of each path. No route leaves the namespace.
NEAR = ("192.0.2.1", "192.0.2.2")
FAR = ("192.0.2.5", "192.0.2.6")
ONE_WAY_S = 0.025
# Jumbo frames and a long queue keep the forwarder cheap, and prevent losses in a burst.
MTU_BYTES = 9000
QUEUE_PACKETS = 20_000

CLONE_NEWNET = 0x4000_0000
TUNSETIFF = 0x4004_54CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


def open_paths() -> int:
    """Moves this process into a new namespace, and returns the descriptor of its TUN device."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), "unshare")
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    commands = [
        "link set lo up",
        f"link set {DEVICE} mtu {MTU_BYTES} txqueuelen {QUEUE_PACKETS} up",
        *(f"address add {local} peer {remote} dev {DEVICE}" for local, remote in (NEAR, FAR)),
    ]
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)
    return device


def forward(device: int) -> None:
    """Returns packets for ever. Swapping the addresses changes no checksum."""
    near, far = socket.inet_aton(NEAR[1]), socket.inet_aton(FAR[1])
    delayed: collections.deque[tuple[float, bytes]] = collections.deque()
    while True:
        while delayed and delayed[0][0] <= time.monotonic():
            os.write(device, delayed.popleft()[1])
        try:
            packet = os.read(device, MTU_BYTES)
        except BlockingIOError:
            wait = max(delayed[0][0] - time.monotonic(), 0) if delayed else None
            select.select([device], [], [], wait)
            continue
        if packet[0] >> 4 != 4:
            continue
        source, destination = packet[12:16], packet[16:20]
        swapped = b"".join((packet[:12], destination, source, packet[20:]))
        if destination == near:
            os.write(device, swapped)
        elif destination == far:
            delayed.append((time.monotonic() + ONE_WAY_S, swapped))


def main(command: list[str]) -> int:
    try:
        device = open_paths()
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"cannot delay packets: {error}\nThe distance benchmark needs Linux, iproute2, and "
              "the privileges to create a network namespace and a TUN device.", file=sys.stderr)
        return 2
    threading.Thread(target=forward, args=(device,), daemon=True).start()
    environment = dict(os.environ, WALBRAID_BENCH_PATHS=" ".join(NEAR + FAR))
    with subprocess.Popen(command, env=environment) as process:
        while True:
            try:
                return process.wait()
            except KeyboardInterrupt:
                # The command got the signal too, and is stopping its servers.
                continue


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
