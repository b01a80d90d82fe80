//! Carries the LSN of each row change and TRUNCATE, which only an export needs.
//!
//! The LSNs are in a message at the end of a part, so that every released reader can skip them.
//! They belong, in order, to the link's changes that are no messages. The part before a fragmented
//! change has that change's LSN. An application cannot forge the message, whose own LSN is 0.

use crate::avro::varint;
use crate::envelope::{Change, Part};
use crate::lsn::Lsn;

const PREFIX: &str = "walbraid.lsn";

/// The most that one LSN adds to a part.
pub const LSN_BYTES_MAX: usize = 10;
/// The most that the message adds to a part, without its LSNs.
pub const MESSAGE_BYTES_MAX: usize = 32;

/// Appends the message. Each LSN is its distance from the previous one, or from the commit's.
pub fn append_lsns(part: &mut Part, lsns: &[Lsn]) {
    let mut content = Vec::with_capacity(2 * lsns.len());
    let mut previous = part.commit_lsn;
    for lsn in lsns {
        varint::write(lsn.0.wrapping_sub(previous.0).cast_signed(), &mut content);
        previous = *lsn;
    }
    part.changes.push(Change::Message {
        prefix: PREFIX.to_owned(),
        content: content.into(),
        lsn: Lsn::INVALID,
        transactional: true,
    });
}

/// Whether this is the message with the LSNs, and so no change of the publisher.
pub fn is_lsn_message(change: &Change) -> bool {
    matches!(change, Change::Message { prefix, lsn, .. } if lsn.is_invalid() && prefix == PREFIX)
}

/// Removes the message, if the part has one, and returns its LSNs.
pub fn take_lsns(part: &mut Part) -> Vec<Lsn> {
    let message = part.changes.pop_if(|last| is_lsn_message(last));
    let Some(Change::Message { content, .. }) = message else {
        return Vec::new();
    };
    let mut rest = &content[..];
    let mut lsn = part.commit_lsn;
    let read_next = || {
        lsn = Lsn(lsn.0.wrapping_add_signed(varint::read(&mut rest)?));
        Some(lsn)
    };
    std::iter::from_fn(read_next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::LinkKind;

    #[test]
    fn lsns_are_read_back_but_not_from_a_message_of_the_publisher() {
        let mut part = Part {
            kind: LinkKind::Transaction,
            xid: 1,
            commit_lsn: Lsn(500),
            commit_time_us: 0,
            prepare_end_lsn: Lsn::INVALID,
            gid: None,
            origin: None,
            number: 0,
            last: true,
            tables: Vec::new(),
            changes: Vec::new(),
            fragment: None,
        };
        let lsns = [100, 100, 164, u64::MAX, 1].map(Lsn);
        append_lsns(&mut part, &lsns);
        let mut forged = part.clone();
        assert_eq!(take_lsns(&mut part), lsns);
        assert_eq!(part.changes, []);
        if let Change::Message { lsn, .. } = &mut forged.changes[0] {
            *lsn = Lsn(400);
        }
        assert_eq!(take_lsns(&mut forged), []);
        assert_eq!(forged.changes.len(), 1);
    }
}
