//! Compares the search with a linear scan of generated lanes.

use std::cell::Cell;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::RecordKind::{EarlierPart, Heartbeat, LinkEnd};
use super::*;

const INCARNATION: Incarnation = Incarnation([7; 16]);
const START: u64 = 1_000;

/// The kind, predecessor and end of a record.
type Entry = (RecordKind, u64, u64);

/// A lane by offset. `None` is a claim, a notice or a foreign record.
struct TestLane(Vec<Option<ChainRecord>>);

impl TestLane {
    fn new() -> Self {
        let mut lane = Self(Vec::new());
        lane.write(NO_CLAIM, (LinkEnd, START, START));
        lane
    }

    fn claim(&mut self) -> i64 {
        self.0.push(None);
        self.0.len() as i64 - 1
    }

    fn write(&mut self, claim_offset: i64, (kind, previous, end): Entry) {
        self.0.push(Some(ChainRecord {
            offset: self.0.len() as i64,
            claim_offset,
            previous_end_lsn: Lsn(previous),
            end_lsn: Lsn(end),
            kind,
            commit: None,
        }));
    }

    fn records(&self, range: Range<i64>) -> impl Iterator<Item = &ChainRecord> {
        self.0[range.start as usize..range.end as usize]
            .iter()
            .flatten()
    }

    /// The result of the search from offset `first`, and how many records it read.
    async fn search(&self, first: i64, limit: u64) -> (Option<Position>, i64) {
        let count = Cell::new(0);
        let read = |range: Range<i64>| {
            assert!(first <= range.start && range.start < range.end, "{range:?}");
            count.set(count.get() + range.end - range.start);
            std::future::ready(Ok(Vec::from_iter(self.records(range).copied())))
        };
        let found = search_lane(INCARNATION, Lsn(limit), first..self.0.len() as i64, read).await;
        let position = found.unwrap().map(|start| start.position);
        (position, count.get())
    }
}

/// The records of one producer that never fails.
fn generate_entries(random: &mut StdRng) -> Vec<Entry> {
    let (mut entries, mut previous, mut lsn) = (Vec::new(), START, START);
    for _ in 0..random.random_range(1..600) {
        let most = if random.random_bool(0.02) { 700 } else { 3 };
        for _ in 0..random.random_range(0..most) {
            lsn += random.random_range(0..3_u64);
            entries.push((Heartbeat, previous, lsn));
        }
        let parts = if random.random_bool(0.02) { 400 } else { 2 };
        for _ in 0..random.random_range(0..parts) {
            entries.push((EarlierPart, previous, 0));
        }
        lsn += random.random_range(1..9_u64);
        entries.push((LinkEnd, previous, lsn));
        previous = lsn;
    }
    entries.push((Heartbeat, previous, lsn + 5));
    entries
}

/// Writes the entries with producers that repeat each other, and go on as zombies.
fn generate_lane(random: &mut StdRng, entries: &[Entry]) -> TestLane {
    let mut lane = TestLane::new();
    let (mut claim, mut next) = (lane.claim(), 0_usize);
    let mut zombies: Vec<(i64, usize)> = Vec::new();
    while next < entries.len() {
        lane.write(claim, entries[next]);
        next += 1;
        match random.random_range(0..1_500_u32) {
            0..2 => {
                zombies.push((claim, next));
                claim = lane.claim();
                next = next.saturating_sub(random.random_range(0..400));
            }
            2..5 if !zombies.is_empty() => {
                let chosen = random.random_range(0..zombies.len());
                let (old_claim, from) = zombies.swap_remove(chosen);
                for entry in entries[from..].iter().take(random.random_range(0..500)) {
                    lane.write(old_claim, *entry);
                }
            }
            5..25 => lane.0.extend(vec![None; random.random_range(1..6)]),
            _ => {}
        }
    }
    lane
}

#[tokio::test]
async fn the_search_agrees_with_a_linear_scan() {
    let seeds = match std::env::var("WALBRAID_SEED") {
        Ok(seed) => vec![seed.parse::<u64>().unwrap()],
        Err(_) => Vec::from_iter(0..150),
    };
    for seed in seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let entries = generate_entries(&mut random);
        let lane = generate_lane(&mut random, &entries);
        let (end, last_lsn) = (lane.0.len() as i64, entries[entries.len() - 1].2);
        for round in 0..20 {
            let is_truncated = round % 3 == 0;
            let first = i64::from(is_truncated) * random.random_range(0..=end);
            let limit = random.random_range(START - 5..last_lsn + 5);
            let context = format!("WALBRAID_SEED={seed}, first offset {first}, limit {limit}");
            let mut scan = LastLinkSearch::new(Lsn(limit));
            lane.records(first..end).for_each(|one| scan.see(one));
            let scanned = scan.position(INCARNATION).map(|one| one.end_lsn);
            let (found, _) = lane.search(first, limit).await;
            // After a truncation, a late copy can be the only record that spans the limit.
            if found.is_none() && is_truncated && lane.has_gap_at(first, limit) {
                continue;
            }
            assert_eq!(found.map(|one| one.end_lsn), scanned, "{context}");
            let Some(found) = found else {
                assert!(is_truncated || !(START..=last_lsn).contains(&limit));
                continue;
            };
            let links = entries.iter().filter(|one| one.0 == LinkEnd);
            let last_link = links.map(|one| one.2).filter(|lsn| *lsn <= limit).max();
            assert_eq!(found.end_lsn.0, last_link.unwrap_or(START), "{context}");
            let copies = lane.records(first..end);
            let mut copies =
                copies.filter(|one| one.kind == LinkEnd && one.end_lsn == found.end_lsn);
            assert!(
                copies.any(|one| one.claim_offset == found.claim_offset)
                    || is_truncated && found.claim_offset == NO_CLAIM,
                "{context}"
            );
        }
    }
}

impl TestLane {
    /// Whether a record that follows a link above `limit` precedes all that span it.
    fn has_gap_at(&self, first: i64, limit: u64) -> bool {
        self.records(first..self.0.len() as i64)
            .take_while(|one| !(one.previous_end_lsn.0..=one.end_lsn.0).contains(&limit))
            .any(|one| one.previous_end_lsn.0 > limit)
    }
}

#[tokio::test]
async fn the_search_reads_few_records_of_a_long_lane() {
    const RECORDS: u64 = 200_000;
    let link = START + 1;
    for kind in [LinkEnd, Heartbeat, EarlierPart] {
        let mut lane = TestLane::new();
        let claim = lane.claim();
        lane.write(claim, (LinkEnd, START, link));
        for lsn in link..link + RECORDS {
            let entry = match kind {
                LinkEnd => (kind, lsn, lsn + 1),
                Heartbeat => (kind, link, lsn + 1),
                EarlierPart => (kind, link, 0),
            };
            lane.write(claim, entry);
        }
        if kind == EarlierPart {
            lane.write(claim, (LinkEnd, link, link + RECORDS));
        }
        let limit = link + RECORDS / 3;
        let (found, records) = lane.search(0, limit).await;
        let expected = Lsn(if kind == LinkEnd { limit } else { link });
        let found = found.map(|one| (one.end_lsn, one.claim_offset));
        assert_eq!(found, Some((expected, claim)), "{kind:?}");
        assert!(records < 1_000, "{kind:?}: {records} records");
    }
}

#[tokio::test]
async fn a_link_that_a_later_producer_does_not_send_still_counts() {
    let mut lane = TestLane::new();
    let earlier = lane.claim();
    lane.write(earlier, (LinkEnd, START, 1_100));
    lane.write(earlier, (LinkEnd, 1_100, 1_200));
    let later = lane.claim();
    for end in 1_101..3_000 {
        lane.write(later, (Heartbeat, 1_100, end));
    }
    let (found, _) = lane.search(0, 1_210).await;
    let found = found.map(|one| (one.end_lsn, one.claim_offset));
    assert_eq!(found, Some((Lsn(1_200), earlier)));
}
