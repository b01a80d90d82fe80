//! Streamed and prepared transactions: what is kept, cut, thrown away and given back.

use walbraid_decode::pgoutput::message::{ColumnBody, Framing, Message, Prepare, RelationBody};
use walbraid_decode::{Datum, Tuple};
use walbraid_schemas::Lsn;

use crate::golden::{Capture, captures};
use crate::stream::Stream;

/// A conversation that builds itself: messages go through a producer's loop as they are made.
struct Talk {
    stream: Stream,
    in_block: bool,
    columns: Vec<u8>,
}

impl Talk {
    fn new(confirmed: Lsn) -> Self {
        let column = ColumnBody {
            key: true,
            name: "id",
            type_oid: 23,
            type_modifier: -1,
        };
        Self {
            stream: Stream::everything(confirmed),
            in_block: false,
            columns: RelationBody::build_columns(&[column]),
        }
    }

    fn say(&mut self, message: &Message<'_>) -> Result<(), String> {
        let framing = Framing {
            in_stream: self.in_block,
            parallel: true,
        };
        self.in_block = match message {
            Message::StreamStart { .. } => true,
            Message::StreamStop => false,
            _ => self.in_block,
        };
        let mut bytes = Vec::new();
        message.write(framing, &mut bytes);
        self.stream
            .bytes(Lsn(0xAB), &bytes)
            .map_err(|refusal| refusal.to_string())
    }

    /// One step, in words: `start 7`, `more 7`, `stop`, `table 8`, `row 8 1`, `abort 7 8`,
    /// `unsaid 8`, `commit 7 100`, `prepare 7 100 g`, `begin 7 100`, `end 100`, …
    fn word(&mut self, words: &str) -> Result<(), String> {
        let words: Vec<&str> = words.split_whitespace().collect();
        let number = |index: usize| words[index].parse::<u32>().unwrap();
        let lsn = |index: usize| Lsn(words[index].parse().unwrap());
        let behind = |index: usize| Lsn(lsn(index).0 + 10);
        let prepare = |index: usize| Prepare {
            prepare_lsn: lsn(index),
            end_lsn: behind(index),
            prepare_time_us: 3,
            xid: number(index - 1),
            gid: words[index + 1],
        };
        let row = |index: usize| Tuple::build(&[Datum::Text(words[index].as_bytes())]);
        let xid = self.in_block.then(|| words.get(1)?.parse::<u32>().ok());
        match words[0] {
            "start" | "more" => self.say(&Message::StreamStart {
                xid: number(1),
                first_segment: words[0] == "start",
            }),
            "stop" => self.say(&Message::StreamStop),
            "table" => {
                let columns = self.columns.clone();
                let body = RelationBody::new(xid.flatten(), 1, "public", "t", b'd');
                self.say(&Message::Relation(body.with_columns(1, &columns).unwrap()))
            }
            "row" => self.say(&Message::Insert {
                xid: xid.flatten(),
                relation: 1,
                new: Tuple::from_bytes(&row(2)).unwrap(),
            }),
            "note" => self.say(&Message::Logical {
                xid: xid.flatten(),
                transactional: true,
                lsn: Lsn(0x90),
                prefix: words.get(3).copied().unwrap_or("p"),
                content: words[2].as_bytes(),
            }),
            "from" => self.say(&Message::Origin {
                commit_lsn: Lsn(0),
                name: words[1],
            }),
            "abort" => self.say(&Message::StreamAbort {
                xid: number(1),
                subxid: number(2),
                abort: None,
            }),
            "unsaid" => {
                self.stream.rolled_back.insert(number(1));
                Ok(())
            }
            "commit" => self.say(&Message::StreamCommit {
                xid: number(1),
                commit_lsn: lsn(2),
                end_lsn: behind(2),
                commit_time_us: 5,
            }),
            "stream-prepare" => self.say(&Message::StreamPrepare(prepare(2))),
            "begin-prepare" => self.say(&Message::BeginPrepare(prepare(2))),
            "prepare" => self.say(&Message::Prepare(prepare(2))),
            "commit-prepared" => self.say(&Message::CommitPrepared {
                commit_lsn: lsn(2),
                end_lsn: behind(2),
                commit_time_us: 6,
                xid: number(1),
                gid: words[3],
            }),
            "rollback-prepared" => self.say(&Message::RollbackPrepared {
                prepare_end_lsn: lsn(4),
                rollback_end_lsn: behind(2),
                prepare_time_us: 3,
                rollback_time_us: 6,
                xid: number(1),
                gid: words[3],
            }),
            "begin" => self.say(&Message::Begin {
                commit_lsn: lsn(2),
                commit_time_us: 5,
                xid: number(1),
            }),
            "end" => self.say(&Message::Commit {
                commit_lsn: lsn(1),
                end_lsn: behind(1),
                commit_time_us: 5,
            }),
            other => panic!("{other}"),
        }
    }
}

/// Says all of it; the links, or the first refusal.
fn links(confirmed: Lsn, conversation: &str) -> Result<Vec<String>, String> {
    let mut talk = Talk::new(confirmed);
    for words in conversation.split(';').map(str::trim) {
        talk.word(words)?;
    }
    assert!(talk.stream.keeps_nothing_of_what_ended(), "{conversation}");
    Ok(talk.stream.links())
}

fn check_at(confirmed: Lsn, conversation: &str, expected: &[&str]) {
    let expected = expected.iter().map(|line| (*line).to_owned()).collect();
    assert_eq!(
        links(confirmed, conversation),
        Ok(expected),
        "{conversation}"
    );
}

fn check(conversation: &str, expected: &[&str]) {
    check_at(Lsn(0), conversation, expected);
}

#[test]
fn a_sealed_transaction_says_whether_its_messages_are_certain() {
    let commit = "commit 7 100";
    let late = "stream-prepare 7 40 g; commit-prepared 7 100 g";
    for (blocks, expected) in [
        ("row 8 1; stop", (false, false)),
        ("note 8 n walbraid.ddl; stop", (false, false)),
        ("stop; start 9; note 9 n; stop", (false, false)),
        ("note 7 n; stop", (true, false)),
        ("stop; abort 7 8", (false, true)),
        ("row 8 1; note 7 n; stop; abort 7 8", (true, true)),
    ] {
        for end in [commit, "stream-prepare 7 100 g", late] {
            let mut talk = Talk::new(Lsn(50));
            for words in format!("start 7; table 7; {blocks}; {end}").split(';') {
                talk.word(words).unwrap();
            }
            assert_eq!(talk.stream.doubts, expected, "{blocks}; {end}");
        }
    }
}

#[test]
fn a_streamed_transaction_is_the_link_that_a_plain_one_would_be() {
    let streamed = "start 7; table 7; row 7 1; stop; more 7; row 7 2; note 7 n; stop; commit 7 100";
    let plain = "begin 7 100; table; row - 1; row - 2; note - n; end 100";
    let lines = ["Transaction 7 0/64..0/6E: insert t '1'; insert t '2'; message p n true"];
    check(streamed, &lines);
    check(plain, &lines);
    check(
        "start 7; from far; table 7; row 7 1; stop; commit 7 100",
        &["Transaction 7 0/64..0/6E from far: insert t '1'"],
    );
}

#[test]
fn interleaved_streams_and_plain_transactions_stay_apart() {
    check(
        "start 7; table 7; row 7 1; stop; start 8; table 8; row 8 11; stop; begin 9 50; row - 21; \
         end 50; more 7; row 7 2; stop; more 8; row 8 12; stop; commit 8 100; abort 7 7; \
         begin 10 150; row - 22; end 150",
        &[
            "Transaction 9 0/32..0/3C: insert t '21'",
            "Transaction 8 0/64..0/6E: insert t '11'; insert t '12'",
            "Transaction 10 0/96..0/A0: insert t '22'",
        ],
    );
}

#[test]
fn a_savepoint_rolled_back_takes_exactly_its_rows() {
    check(
        "start 7; table 7; row 7 1; row 8 2; stop; abort 7 8; more 7; table 9; row 9 3; stop; \
         commit 7 100",
        &["Transaction 7 0/64..0/6E: insert t '1'; insert t '3'"],
    );
    // Nested: the inner one was released into the outer one, which is rolled back.
    check(
        "start 7; table 7; row 7 1; row 8 2; row 9 3; row 8 4; note 7 n; stop; abort 7 9; \
         abort 7 8; more 7; table 7; row 7 5; stop; commit 7 100",
        &["Transaction 7 0/64..0/6E: insert t '1'; insert t '5'"],
    );
    // The inner one alone.
    check(
        "start 7; table 7; row 8 2; row 9 3; stop; abort 7 9; more 7; table 8; row 8 4; stop; \
         commit 7 100",
        &["Transaction 7 0/64..0/6E: insert t '2'; insert t '4'"],
    );
    // One that was rolled back before any of its rows came.
    check(
        "start 7; table 7; row 7 1; stop; abort 7 8; more 7; table 7; row 7 2; stop; commit 7 100",
        &["Transaction 7 0/64..0/6E: insert t '1'; insert t '2'"],
    );
    // Nothing is left, and nothing was there.
    check(
        "start 7; table 8; row 8 1; stop; abort 7 8; commit 7 100",
        &[],
    );
    check("start 7; stop; commit 7 100", &[]);
}

#[test]
fn a_rollback_that_the_server_does_not_tell_takes_exactly_its_rows() {
    check(
        "start 7; table 7; row 7 1; row 8 2; stop; unsaid 8; more 7; row 7 3; row 9 4; stop; \
         commit 7 100",
        &["Transaction 7 0/64..0/6E: insert t '1'; insert t '3'; insert t '4'"],
    );
    // The shape came with it, and is not described again.
    check(
        "start 7; table 8; row 8 1; stop; unsaid 8; more 7; row 7 2; stop; commit 7 100",
        &["Transaction 7 0/64..0/6E: insert t '2'"],
    );
    check(
        "start 7; table 8; row 8 1; stop; unsaid 8; commit 7 100; start 9; table 9; row 9 1; \
         row 10 2; stop; unsaid 10; stream-prepare 9 500 g",
        &["Prepare 9 'g' 0/1F4..0/1FE: insert t '1'"],
    );
    // It was prepared before the slot decoded at PREPARE.
    check_at(
        Lsn(150),
        "start 7; table 7; row 7 1; row 8 2; stop; unsaid 8; stream-prepare 7 120 g; \
         commit-prepared 7 300 g",
        &["Transaction 7 0/12C..0/136: insert t '1'"],
    );
}

#[test]
fn prepared_transactions_are_links_and_so_is_what_became_of_them() {
    check(
        "begin-prepare 7 100 g; table; row - 1; prepare 7 100 g; commit-prepared 7 200 g; \
         begin-prepare 8 300 g; prepare 8 300 g; rollback-prepared 8 400 g 310; \
         start 9; table 9; row 9 2; row 10 3; stop; abort 9 10; stream-prepare 9 500 g; \
         commit-prepared 9 600 g",
        &[
            "Prepare 7 'g' 0/64..0/6E: insert t '1'",
            "CommitPrepared 7 'g' 0/C8..0/D2 of 0/6E",
            "Prepare 8 'g' 0/12C..0/136",
            "RollbackPrepared 8 'g' 0/199..0/19A of 0/136",
            "Prepare 9 'g' 0/1F4..0/1FE: insert t '2'",
            "CommitPrepared 9 'g' 0/258..0/262 of 0/1FE",
        ],
    );
    // In blocks again though it was prepared before this reader began.
    check(
        "start 9; table 9; row 9 2; stop; commit-prepared 9 600 g; begin 10 700; row - 3; end 700",
        &[
            "CommitPrepared 9 'g' 0/258..0/262",
            "Transaction 10 0/2BC..0/2C6: insert t '3'",
        ],
    );
}

#[test]
fn what_was_prepared_before_the_slot_decoded_at_prepare_is_plain_when_it_is_committed() {
    check_at(
        Lsn(150),
        "begin 6 160; table; row - 0; end 160; begin-prepare 7 100 g; row - 1; prepare 7 100 g; \
         commit-prepared 7 200 g; start 8; table 8; row 8 2; stop; stream-prepare 8 120 h; \
         commit-prepared 8 300 h; begin-prepare 9 130 i; prepare 9 130 i; commit-prepared 9 400 i; \
         rollback-prepared 10 500 j 140; start 11; table 11; row 11 3; stop; \
         rollback-prepared 11 600 k 150; begin-prepare 12 700 l; row - 4; prepare 12 700 l; \
         rollback-prepared 12 800 l 710",
        &[
            "Transaction 6 0/A0..0/AA: insert t '0'",
            "Transaction 7 0/C8..0/D2: insert t '1'",
            "Transaction 8 0/12C..0/136: insert t '2'",
            "RollbackPrepared 10 'j' 0/1FD..0/1FE",
            "RollbackPrepared 11 'k' 0/261..0/262",
            "Prepare 12 'l' 0/2BC..0/2C6: insert t '4'",
            "RollbackPrepared 12 'l' 0/329..0/32A of 0/2C6",
        ],
    );
}

#[test]
fn an_end_is_a_link_whether_its_prepare_came_or_not() {
    // Nothing was changed; from 18 on the PREPARE comes alone.
    check(
        "prepare 7 100 g; commit-prepared 7 200 g",
        &[
            "Prepare 7 'g' 0/64..0/6E",
            "CommitPrepared 7 'g' 0/C8..0/D2 of 0/6E",
        ],
    );
    // Before 18 it does not come, and of others it came to an earlier reader.
    check_at(
        Lsn(150),
        "commit-prepared 6 200 f; rollback-prepared 9 350 i 160; rollback-prepared 10 370 j 140; \
         begin-prepare 11 400 k; prepare 11 400 k; commit-prepared 11 420 k; \
         commit-prepared 11 500 k",
        &[
            "CommitPrepared 6 'f' 0/C8..0/D2",
            "RollbackPrepared 9 'i' 0/167..0/168",
            "RollbackPrepared 10 'j' 0/17B..0/17C",
            "Prepare 11 'k' 0/190..0/19A",
            "CommitPrepared 11 'k' 0/1A4..0/1AE of 0/19A",
            "CommitPrepared 11 'k' 0/1F4..0/1FE",
        ],
    );
}

#[test]
fn a_rollback_of_what_did_not_come_takes_nothing() {
    check(
        "abort 7 8; abort 7 7; table; begin 9 200; row - 1; end 200",
        &["Transaction 9 0/C8..0/D2: insert t '1'"],
    );
}

#[test]
fn what_does_not_fit_is_refused() {
    let check = |conversation: &str, expected: &str| {
        let refusal = links(Lsn(150), conversation);
        let refusal = refusal.unwrap_err();
        assert!(refusal.contains(expected), "{conversation}: {refusal}");
    };
    check(
        "more 7",
        "the first block of its transaction was not received",
    );
    check(
        "start 7; stop; start 7",
        "the first block of its transaction was already received",
    );
    check("start 7; begin 8 200", "a stream block is open");
    check("start 7; commit 7 200", "a stream block is open");
    check("commit 7 200", "no block of its transaction was received");
    check(
        "start 7; row 7 1; stop; commit 7 200",
        "was not described before",
    );
    check(
        "begin-prepare 7 200 g; prepare 7 200 h",
        "does not match its begin: the gid is different",
    );
    check("begin-prepare 7 200 g; end 200", "no transaction is open");
    check(
        "begin 7 200; prepare 7 200 g",
        "no transaction to be prepared",
    );
    check(
        "begin-prepare 7 100 g; prepare 7 100 g; begin 8 200",
        "the commit of the prepared transaction is expected",
    );
    check(
        "begin-prepare 7 100 g; prepare 7 100 g; commit-prepared 8 200 g",
        "the commit of the prepared transaction is expected",
    );
}

/// What the server sent of the same scenario in one way, and in another.
#[test]
fn what_servers_stream_are_the_links_that_they_send_whole() {
    let of = |capture: &Capture| {
        let protocol = capture.protocol();
        let mut stream = Stream::with(protocol, Lsn(0), 900_000);
        for (lsn, bytes) in &capture.messages {
            stream.bytes(*lsn, bytes).unwrap();
        }
        assert!(stream.keeps_nothing_of_what_ended(), "{}", capture.name);
        stream.links()
    };
    let all = captures();
    let find = |name: &str| all.iter().find(|capture| capture.name == name);
    let rows = "insert streamed '1','calm'; update streamed '1','wild'; update streamed key \
                '1',not sent '3','wild'; message in a stream content true; insert streamed \
                '4','calm'; delete streamed key '3',not sent; truncate [\"streamed\"] false false; \
                insert streamed '5','calm'";
    for version in [14, 15, 16, 17, 18] {
        for reader in ["streamed", "parallel", "two-phase"] {
            let Some(capture) = find(&format!("{version}-{reader}")) else {
                continue;
            };
            let links = of(capture);
            assert!(
                links
                    .iter()
                    .any(|link| link.ends_with(&format!(": {rows}"))),
                "{}: {links:#?}",
                capture.name
            );
            let prepared = links.iter().filter(|link| link.contains("Prepare")).count();
            let expected = if reader == "two-phase" { 8 } else { 0 };
            assert_eq!(prepared, expected, "{}: {links:#?}", capture.name);
        }
    }
}
