//! The hazard of a publisher that was restored from a backup, told as in [`super::stories`]: it
//! writes other transactions at places of the WAL that the log has already.

use super::script::{at, check, check_each, fresh};
use crate::chain::Start;

#[test]
fn passes_over_the_position() {
    let before = "
        0 setup 10              => repeat
        1 claim a 10 id=1       => claim
        2 link 1 a 10 100       => link
        3 link 1 a 100 200      => link
    ";
    let cases = [
        "4 claim a 100 id=4     => claim
         5 link 4 a 100 250     => stop chain-break",
        "4 claim a 100 id=4     => claim
         5 link 4 a 100 150     => repeat
         6 link 4 a 150 250     => stop chain-break",
        "4 claim a 100 id=4     => claim
         5 beat 4 a 100 250     => stop chain-break",
        "4 claim a 100 id=4     => claim
         5 link 4 a 100 150     => repeat
         6 link 4 a 150 201     => stop chain-break",
        // A claim that was confirmed up to P need not name it.
        "4 claim a 200 id=4     => claim
         5 link 4 a 100 250     => link",
        // A link taken in the new view makes an end of the old one.
        "4 claim b 200 id=4     => claim
         5 link 4 b 200 300     => link
         6 claim b 200 id=6     => claim
         7 link 6 b 200 400     => stop chain-break",
        // Under P's own claim nothing may pass over P.
        "4 link 1 a 100 250     => stop chain-break",
    ];
    check_each("7", before, &cases);
}

#[test]
fn writes_as_much_again() {
    let log = "
        1 claim a 10 id=1       => claim
        2 link 1 a 10 100       => link
        3 link 1 a 100 200      => link
        4 claim a 100 id=4      => claim
        5 link 4 a 100 200      => repeat
        6 claim a 100 id=6      => claim
        7 later 6 a 100 200     => stop chain-break
    ";
    let setup = "0 setup 10 => repeat";
    check("7", fresh(), Start::LogStart, &format!("{setup}{log}"));
    let log = log.replacen("=> link", "=> repeat", 2);
    check("7, restarted", at(200, 1, "a"), Start::Offset, &log);
    // Behind P's claim it is no fact yet.
    let log = log
        .replacen("1 claim a 10 id=1       => claim", "", 1)
        .replace("stop chain-break", "seek back");
    check("7 and 15", at(200, 1, "a"), Start::Offset, &log);
}

#[test]
fn passes_over_a_message() {
    let before = "
        0 setup 10              => repeat
        1 claim a 10 id=1       => claim
        2 link 1 a 10 150       => link
        3 message 1 a 150 200   => link
    ";
    let cases = [
        "4 claim a 100 id=4     => claim
         5 link 4 a 100 300     => stop chain-break",
        "4 claim a 100 id=4     => claim
         5 beat 4 a 100 300     => stop chain-break",
        "4 message 1 a 200 250  => link
         5 claim a 100 id=5     => claim
         6 link 5 a 100 300     => stop chain-break",
        // What explains passing over the rows does so behind a message too.
        "4 claim a 160 id=4     => claim
         5 link 4 a 100 300     => link",
        "4 claim b 100 id=4     => claim
         5 link 4 b 100 300     => link",
    ];
    check_each("7 and 16", before, &cases);
}

#[test]
fn writes_where_heartbeats_reported_nothing() {
    let before = "
        0 setup 10              => repeat
        1 claim a 10 id=1       => claim
        2 link 1 a 10 100       => link
        3 beat 1 a 100 200      => quiet
    ";
    let cases = [
        "4 claim a 120 id=4     => claim
         5 link 4 a 100 150     => link
         6 link 4 a 150 300     => link",
        "4 claim a 10 id=4      => claim
         5 link 4 a 10 100      => repeat
         6 beat 4 a 100 120     => repeat
         7 part 4 a 100 150 0   => part
         8 part 4 a 100 150 1.  => link",
        "4 claim a 120 id=4     => claim
         5 message 4 a 100 140  => repeat
         6 link 4 a 140 150     => link",
        // After a failover, also with other options.
        "4 claim b 120 id=4     => claim
         5 beat 4 b 100 130 timeline=2 => quiet
         6 link 4 b 100 150 timeline=2 => link",
        // The old heartbeat hides no gap.
        "4 claim a 120 id=4     => claim
         5 link 4 a 140 150     => stop chain-break",
        // Nor does it hide that the link at 100 was discarded.
        "4 claim a 10 id=4      => claim
         5 link 4 a 10 150      => stop chain-break",
        "4 claim a 10 id=4      => claim
         5 beat 4 a 10 150      => stop chain-break",
        "4 claim a 10 id=4      => claim
         5 message 4 a 10 150   => stop chain-break",
    ];
    check_each("17", before, &cases);
    let log = "
        0 setup 10              => repeat
        1 claim a 10 id=1       => claim
        2 beat 1 a 10 200       => quiet
        3 claim a 10 id=3       => claim
        4 link 3 a 10 150       => link
    ";
    check("17, the first link", fresh(), Start::LogStart, log);
}
