//! A record's Kafka key and headers.
//!
//! They repeat fields of the envelope as text, for people and programs that inspect a lane without
//! Avro, and a seek can use them. The envelope is authoritative: a reader of the chain never needs
//! a header.

use crate::envelope::{Body, Envelope};
use crate::incarnation::Incarnation;
use crate::lsn::Lsn;

/// `claim`, `heartbeat`, `notice`, `part`: see [`kind_of`].
pub const KIND: &str = "walbraid.kind";
/// The writer's claim offset, decimal.
pub(crate) const CLAIM_OFFSET: &str = "walbraid.claim-offset";
/// The record's number under its claim, decimal.
pub(crate) const SEQ: &str = "walbraid.seq";
/// The end LSN, as `X/X`.
pub(crate) const END_LSN: &str = "walbraid.end-lsn";
/// The previous end LSN, as `X/X`.
pub(crate) const PREVIOUS_END_LSN: &str = "walbraid.previous-end-lsn";
/// The envelope version, decimal. Absent in version 1.
pub const VERSION: &str = "walbraid.version";
/// The remedy for the error that a notice reports. Only notices have it.
pub const REMEDY: &str = "walbraid.remedy";

/// The value of the header [`KIND`].
pub fn kind_of(envelope: &Envelope) -> &'static str {
    match envelope.body {
        Body::Claim(_) => "claim",
        Body::Heartbeat(_) => "heartbeat",
        Body::Notice(_) => "notice",
        Body::Part(_) => "part",
    }
}

/// All headers of a record, name and value. Values are ASCII.
pub fn of(envelope: &Envelope) -> [(&'static str, String); 5] {
    [
        (KIND, kind_of(envelope).to_owned()),
        (CLAIM_OFFSET, envelope.claim_offset.to_string()),
        (SEQ, envelope.seq.to_string()),
        (END_LSN, envelope.end_lsn.to_string()),
        (PREVIOUS_END_LSN, envelope.previous_end_lsn.to_string()),
    ]
}

/// Passes the headers of [`of`] to `each`, without allocating.
pub fn visit(envelope: &Envelope, mut each: impl FnMut(&'static str, &[u8])) {
    each(KIND, kind_of(envelope).as_bytes());
    for (name, number) in [(CLAIM_OFFSET, envelope.claim_offset), (SEQ, envelope.seq)] {
        let mut text = HeaderText::new();
        text.prepend_digits::<10>(number.unsigned_abs());
        if number < 0 {
            text.prepend(b'-');
        }
        each(name, text.bytes());
    }
    for (name, Lsn(lsn)) in [
        (END_LSN, envelope.end_lsn),
        (PREVIOUS_END_LSN, envelope.previous_end_lsn),
    ] {
        let mut text = HeaderText::new();
        text.prepend_digits::<16>(lsn & 0xFFFF_FFFF);
        text.prepend(b'/');
        text.prepend_digits::<16>(lsn >> 32);
        each(name, text.bytes());
    }
}

/// The text of a number or an LSN, which is written from its end.
struct HeaderText {
    buffer: [u8; 20],
    start: usize,
}

impl HeaderText {
    fn new() -> Self {
        Self {
            buffer: [0; 20],
            start: 20,
        }
    }

    fn prepend(&mut self, byte: u8) {
        self.start -= 1;
        self.buffer[self.start] = byte;
    }

    fn prepend_digits<const BASE: u64>(&mut self, mut number: u64) {
        loop {
            self.prepend(b"0123456789ABCDEF"[(number % BASE) as usize]);
            number /= BASE;
            if number == 0 {
                return;
            }
        }
    }

    fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..]
    }
}

/// The key of every record of a stream: `stream/incarnation`.
pub fn key(stream: &str, incarnation: Incarnation) -> String {
    format!("{stream}/{incarnation}")
}

/// Whether a record with this key is of a stream, whichever. Anybody may write into a topic.
pub fn is_key(key: &[u8]) -> bool {
    parse_key(key).is_some()
}

/// The stream and the incarnation in a key of the form that [`key`] writes.
pub fn parse_key(key: &[u8]) -> Option<(&str, Incarnation)> {
    let (stream, incarnation) = std::str::from_utf8(key).ok()?.rsplit_once('/')?;
    Some((stream, incarnation.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Heartbeat;

    #[test]
    fn text_of_a_record() {
        let record = Envelope {
            incarnation: Incarnation([0x1F; 16]),
            timeline: 1,
            claim_offset: -1,
            options_hash: 0,
            seq: 12,
            end_lsn: Lsn(0x16_B374_D848),
            previous_end_lsn: Lsn(0),
            body: Body::Heartbeat(Heartbeat {}),
        };
        let headers = of(&record).map(|(name, value)| format!("{name}={value}"));
        let expected = [
            "walbraid.kind=heartbeat",
            "walbraid.claim-offset=-1",
            "walbraid.seq=12",
            "walbraid.end-lsn=16/B374D848",
            "walbraid.previous-end-lsn=0/0",
        ];
        assert_eq!(headers, expected);
        let extreme = Envelope {
            claim_offset: i64::MIN,
            seq: 0,
            end_lsn: Lsn(u64::MAX),
            ..record.clone()
        };
        for record in [&record, &extreme] {
            let mut visited = Vec::new();
            visit(record, |name, value| {
                visited.push((name, String::from_utf8_lossy(value).into_owned()));
            });
            assert_eq!(visited, of(record));
        }
        let key = key("shop", record.incarnation);
        assert_eq!(key, "shop/1f1f1f1f-1f1f-1f1f-1f1f-1f1f1f1f1f1f");
        assert!(is_key(key.as_bytes()));
        for other in ["", "shop", "shop/7", "1f1f1f1f-1f1f-1f1f-1f1f-1f1f1f1f1f1f"] {
            assert!(!is_key(other.as_bytes()), "{other}");
        }
    }
}
