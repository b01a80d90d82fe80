//! Values that become bytes: `bytea`, bit strings and PostGIS geometries.

use walbraid_schemas::text::put_bytea;

use super::ValueProblem;

/// Appends the bytes of a text of hexadecimal digits.
pub(crate) fn push_hex(digits: &[u8], out: &mut Vec<u8>) -> Result<(), ValueProblem> {
    if !digits.len().is_multiple_of(2) {
        return Err(ValueProblem::Malformed);
    }
    put_bytea(digits, out).map_err(|_| ValueProblem::Malformed)
}

/// Appends a bit string as a little-endian number without high zero bytes.
pub(crate) fn push_bits(text: &[u8], out: &mut Vec<u8>) -> Result<(), ValueProblem> {
    if !text.iter().all(|digit| matches!(digit, b'0' | b'1')) {
        return Err(ValueProblem::Malformed);
    }
    let zeros = text.iter().take_while(|digit| **digit == b'0').count();
    let pack = |bits: &[u8]| {
        bits.iter()
            .fold(0, |byte, digit| byte << 1 | (digit - b'0'))
    };
    out.extend(text[zeros..].rchunks(8).map(pack));
    Ok(())
}

/// The spatial reference id in the header of an extended WKB geometry, if it has one.
pub(crate) fn read_srid(geometry: &[u8]) -> Result<Option<i32>, ValueProblem> {
    const HAS_SRID: i32 = 0x2000_0000;
    let (&order, rest) = geometry.split_first().ok_or(ValueProblem::Malformed)?;
    let ([kind, srid, ..], _) = rest.as_chunks::<4>() else {
        return Err(ValueProblem::Malformed);
    };
    let read = if order == 0 {
        i32::from_be_bytes
    } else {
        i32::from_le_bytes
    };
    Ok((read(*kind) & HAS_SRID != 0).then(|| read(*srid)))
}
