//! Claims identified by id: shifted offsets, duplicates, and claims that were never used.

use super::script::{at, check, check_each, fresh};
use crate::chain::{Start, claim_number};

const BEFORE: &str = "
    0 setup 10              => repeat
    1 claim a 10 id=1       => claim
    2 link 1 a 10 20        => link
";

#[test]
fn duplicates_shift_the_offsets() {
    let cases = [
        "3 link 1 a 10 20       => repeat
         4 claim a 20 id=2      => claim
         5 link 1 a 20 30       => void
         6 link 3 a 20 30       => link",
        "3 claim a 10 id=1      => repeat
         4 link 1 a 20 30       => link",
        // The number of the second claim is the offset of the first.
        "3 link 1 a 10 20       => repeat
         4 claim a 20 id=2      => claim
         5 claim a 20 id=3      => claim
         6 link 4 a 20 30       => link",
        "3 part 1 a 20 30 0 seq=2   => part
         4 part 1 a 20 30 1 seq=3   => part
         5 part 1 a 20 30 0 seq=2   => repeat
         6 part 1 a 20 30 2. seq=4  => link",
    ];
    check_each("18", BEFORE, &cases);
    let log = "
        2 link 1 a 10 20        => repeat
        3 claim a 10 id=1       => claim
        4 link 1 a 20 30        => link
    ";
    check("18, original not seen", at(20, 1, "a"), Start::Offset, log);
    let log = "
        7 setup 10              => repeat
        8 claim a 10 id=1       => claim
        9 link 1 a 10 20        => link
    ";
    check("18, a used topic", fresh(), Start::LogStart, log);
}

#[test]
fn a_producer_continues_in_a_mirror_with_lower_offsets() {
    assert_eq!((claim_number(501, 500), claim_number(1, 500)), (501, 502));
    let before = "
        0 link 500 a 10 20      => repeat
        1 claim a 20 id=2       => claim
    ";
    for case in [
        "2 link 502 a 20 30 seq=1   => link",
        "2 link 1 a 20 30 seq=1     => stop chain-break",
    ] {
        let log = format!("{before}{case}");
        check("18", at(20, 500, "a"), Start::LogStart, &log);
    }
}

#[test]
fn a_claim_ahead_of_the_topic_is_a_gap_only_if_it_is_used() {
    let cases = [
        "3 claim a 90 id=2      => claim
         4 notice 3 a           => notice
         5 claim a 20 id=3      => claim
         6 link 5 a 20 30       => link",
        "3 claim a 90 id=2      => claim
         4 link 3 a 20 100      => stop chain-break",
        "3 claim a 90 id=2      => claim
         4 beat 3 a 20 100      => stop chain-break",
        "4 link 3 a 20 30       => stop chain-break",
    ];
    check_each("11", BEFORE, &cases);
}
