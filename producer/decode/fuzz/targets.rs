//! What must hold of any bytes. `bin/fuzz` looks for some of which it does not; the tests of the
//! decoder try captured streams that are damaged.

use walbraid_decode::encoder::RECORD_BYTES_MIN;
use walbraid_decode::pgoutput::message::{Framing, Message};
use walbraid_decode::{Assembler, Decoder, Encoder, Event, Protocol, Streaming};
use walbraid_schemas::{Lsn, TableRef};

/// Any bytes: parsing refuses them, or reads a message that is built back into the same bytes.
///
/// The first byte says what the stream before has said about the form of the message.
pub(crate) fn message(data: &[u8]) {
    let Some((flags, bytes)) = data.split_first() else {
        return;
    };
    let framing = Framing {
        in_stream: flags & 1 != 0,
        parallel: flags & 2 != 0,
    };
    if let Ok(message) = Message::parse(bytes, framing) {
        let mut built = Vec::new();
        message.write(framing, &mut built);
        assert_eq!(built, bytes);
    }
}

/// Any messages in any order, up to the parts of the log: refused or encoded, never a panic, and
/// the parts of a run are numbered without a gap.
///
/// The form is that of the captured streams (`tests/golden/*.bin`): WAL position (8 bytes), length
/// (4 bytes), message, and so on.
pub(crate) fn stream(data: &[u8]) {
    let protocol = Protocol {
        version: 4,
        streaming: Streaming::Parallel,
        two_phase: true,
    };
    let mut assembler = Assembler::new(Decoder::new(protocol), Lsn(0));
    let mut encoder = Encoder::new(RECORD_BYTES_MIN);
    let (mut parts, mut rest, mut number) = (Vec::new(), data, 0);
    while let Some((head, behind)) = rest.split_first_chunk::<12>() {
        let [a, b, c, d, e, f, g, h, size @ ..] = *head;
        let lsn = Lsn(u64::from_be_bytes([a, b, c, d, e, f, g, h]));
        let size = u32::from_be_bytes(size) as usize;
        let Some((message, behind)) = behind.split_at_checked(size) else {
            return;
        };
        rest = behind;
        let Ok(events) = assembler.push(lsn, message) else {
            return;
        };
        for event in events {
            if let Event::Relation(relation) = &event {
                encoder.register(
                    relation,
                    TableRef {
                        schema_id: 1,
                        fingerprint: 1,
                    },
                );
            }
            if encoder.push(event, &mut parts).is_err() {
                return;
            }
        }
        for part in parts.drain(..) {
            assert_eq!(part.part.number, number);
            assert_eq!(part.part.last, !part.end_lsn.is_invalid());
            number = if part.part.last { 0 } else { number + 1 };
        }
    }
}
