//! The order of PostgreSQL's 32-bit transaction IDs.

/// Whether `xid` was assigned before `other`, also across a wraparound.
pub fn precedes(xid: u32, other: u32) -> bool {
    xid.wrapping_sub(other).cast_signed() < 0
}
