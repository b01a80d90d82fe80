//! The control messages, the ledger and the chunks of table copies.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use walbraid_schemas::table_sync::{ChunkHeader, Id, Joiner, Ledger, Message, PieceKey};

/// One message of each type. `R` and `C` stand for the ids of the request and the copy.
const SAMPLES: [&str; 7] = [
    r#"{"type":"request","request":"R","subscriber":"g","table":{"schema":"s","name":"t"}}"#,
    r#"{"type":"start","request":"R","copy":{"id":"C","lsn":"1/A0","definition":{"schema":"s",
        "name":"t","identity":"default","columns":[["id","pg_catalog.int4",-1,true]]},
        "estimated_rows":3,"estimated_bytes":8192,"offsets":[5,7]}}"#,
    r#"{"type":"finish","copy":"C","manifest":{"chunks":2,"rows":3,"bytes":6,
        "checksum":"18446744073709551615","spans":[{"partition":0,"first":8,"end":10}]}}"#,
    r#"{"type":"fail","request":"R","table":{"schema":"s","name":"t"},
        "failure":{"kind":"denied","message":"m","hint":null}}"#,
    r#"{"type":"release","request":"R","table":{"schema":"s","name":"t"}}"#,
    r#"{"type":"leave","subscriber":"g"}"#,
    r#"{"type":"accept_binary","request":"R","table":{"schema":"s","name":"t"},
        "types":{"id":["pg_catalog.int4",-1]}}"#,
];

/// A step such as `start2` is the message of that type for copy 2.
fn text(step: &str) -> String {
    let kind = step.trim_end_matches(char::is_numeric);
    let copy = Id([step[kind.len()..].parse().unwrap_or(0); 16]);
    let prefix = format!(r#"{{"type":"{kind}""#);
    let sample = SAMPLES.iter().find(|one| one.starts_with(&prefix)).unwrap();
    let compact: String = sample.split_whitespace().collect();
    compact
        .replace('R', &Id([9; 16]).to_string())
        .replace('C', &copy.to_string())
}

fn ledger(steps: &str) -> Ledger {
    let mut ledger = Ledger::default();
    for step in steps.split(' ') {
        let message = Message::decode(text(step).as_bytes()).unwrap();
        assert_eq!(String::from_utf8(message.encode()).unwrap(), text(step));
        ledger.apply(message.clone());
        let once = ledger.clone();
        ledger.apply(message);
        assert_eq!(ledger, once, "{step} is not idempotent");
    }
    ledger
}

#[test]
fn the_last_start_wins_until_a_copy_is_finished() {
    for (steps, expected) in [
        ("start1 finish1", None),
        ("request start1 request finish1", Some((Some(1), true))),
        ("request start1 start2 finish1", Some((Some(2), false))),
        ("request start1 finish1 start2 fail", Some((Some(1), true))),
        ("request start1 fail finish1", Some((None, false))),
        (
            "request start1 release request finish1",
            Some((None, false)),
        ),
        ("request start1 leave request finish1", Some((None, false))),
        ("request start1 finish1 release", None),
    ] {
        let ledger = ledger(steps);
        let found = ledger.entries().next().map(|entry| {
            (
                entry.copy.as_ref().map(|copy| copy.id.0[0]),
                entry.manifest.is_some(),
            )
        });
        assert_eq!(found, expected, "{steps}");
    }
}

#[test]
fn a_request_accepts_binary_chunks_from_its_first_moment() {
    for (steps, expected) in [
        ("accept_binary", None),
        ("accept_binary request", Some(1)),
        ("request accept_binary", Some(1)),
        ("accept_binary request release request", Some(0)),
    ] {
        let ledger = ledger(steps);
        let found = ledger.entries().next().map(|one| one.binary_types.len());
        assert_eq!(found, expected, "{steps}");
    }
}

#[test]
fn the_hint_decides_whether_a_copy_is_stopped_only_in_an_old_message() {
    let released = r#""hint":"Fix it. The copy is stopped until the producer is restarted.""#;
    for (members, expected) in [
        (r#""hint":null"#.to_owned(), false),
        (released.to_owned(), true),
        (format!(r#"{released},"is_stopped":false"#), false),
        (r#""hint":"Reworded.","is_stopped":true"#.to_owned(), true),
    ] {
        let sent = text("fail").replace(r#""hint":null"#, &members);
        let message = Message::decode(sent.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(message.encode()).unwrap(), sent);
        let is_stopped = matches!(message, Message::Fail { failure, .. } if failure.is_stopped());
        assert_eq!(is_stopped, expected, "{sent}");
    }
}

#[test]
fn chunks_are_needed_until_released_or_expired() {
    for (steps, first, expected) in [
        ("request", 0, [None, None]),
        ("request start1", 0, [Some(5), Some(7)]),
        ("request start1 finish1", 9, [Some(8), None]),
        ("request start1 finish1", 10, [None, None]),
        ("request start1 finish1 release", 0, [None, None]),
    ] {
        assert_eq!(
            [0, 1].map(|partition| ledger(steps).needed_from(partition, first)),
            expected,
            "{steps}"
        );
    }
}

fn records(number: u64, data: &[u8], size: usize) -> Vec<[Vec<u8>; 2]> {
    let header = ChunkHeader::new(Id([1; 16]), Id([2; 16]), number, 1, data);
    header
        .pieces(data, size)
        .iter()
        .map(|(key, value)| [key.encode(), value.to_vec()])
        .collect()
}

fn join<'a>(records: impl IntoIterator<Item = &'a [Vec<u8>; 2]>) -> Vec<Vec<u8>> {
    let mut joiner = Joiner::default();
    let push = |[key, value]: &[Vec<u8>; 2]| {
        Some(joiner.push(PieceKey::decode(key)?, value, 0, 0).ok()??.data)
    };
    records.into_iter().filter_map(push).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn interleaved_pieces_are_joined(row in ".*", size in 1..40usize) {
        let both = ["a", "b"].map(|last| format!("{row}{last}").into_bytes());
        let (a, b) = (records(0, &both[0], size), records(1, &both[1], size));
        prop_assert_eq!(join(a.iter().zip(&b).flat_map(|(a, b)| [a, b])), both);
    }

    #[test]
    fn damage_never_gives_wrong_rows(which in 0..6usize, at: usize, byte: u8, cut: bool) {
        let rows = b"1\tone\n2\ttwo\n";
        let mut all = records(0, rows, 4);
        let bytes = &mut all[which / 2][which % 2];
        let at = at % bytes.len();
        bytes[at] = byte;
        if cut {
            bytes.truncate(at);
        }
        prop_assert!(join(&all).iter().all(|found| found == rows));
    }

    #[test]
    fn a_damaged_message_is_ignored_or_round_trips(at: usize, byte in 32..127u8) {
        let mut bytes = text("start1").into_bytes();
        let at = at % bytes.len();
        bytes[at] = byte;
        if let Some(message) = Message::decode(&bytes) {
            prop_assert_eq!(Message::decode(&message.encode()), Some(message));
        }
    }
}
