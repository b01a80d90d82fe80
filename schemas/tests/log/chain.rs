//! The chain under simulated producers: several of them, some zombies, with different options,
//! write one WAL into one lane with any interleaving, part sizes, late claims, crashes in the
//! middle of a run, and repeats. However a reader is restarted, it reads the same links, exactly
//! once and in order, or it stops by name.

use std::collections::HashSet;

use walbraid_schemas::chain::{Position, Reader, Start, Verdict};
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::{Body, Envelope, Heartbeat, Lsn, StopKind};

use crate::lane::{INCARNATION, Lane, Link, Move, Reading, read, read_once};
use crate::publisher::{Event, Publisher, VIEWS};
use crate::random::{Random, for_seeds};
use crate::writer::{Writer, record};

const CASES: u64 = 4000;
const STEPS_MAX: u64 = 250;

pub(crate) struct World {
    publisher: Publisher,
    writers: Vec<Writer>,
    pub(crate) lane: Lane,
    views: u64,
}

impl World {
    fn new(random: &mut Random) -> World {
        let publisher = Publisher::new();
        let mut lane = Lane::default();
        let mut first = record(0, NO_CLAIM, Body::Heartbeat(Heartbeat {}));
        first.end_lsn = publisher.start;
        first.previous_end_lsn = publisher.start;
        lane.append(first, random);
        let writers = (0..2 + random.index(3)).map(Writer::new).collect();
        let views = if random.chance(40) { 1 } else { VIEWS };
        World {
            publisher,
            writers,
            lane,
            views,
        }
    }

    pub(crate) fn simulate(random: &mut Random) -> World {
        let mut world = World::new(random);
        for _ in 0..random.below(STEPS_MAX) {
            world.step(random);
        }
        world.settle(random);
        world
    }

    fn step(&mut self, random: &mut Random) {
        let index = random.index(self.writers.len());
        let Some(writer) = self.writers.get_mut(index) else {
            return;
        };
        let publisher = &mut self.publisher;
        match random.below(100) {
            0..12 => publisher.grow(random),
            12..13 if random.chance(50) => publisher.fail_over(random),
            12..13 => publisher.crash(random),
            13..16 => writer.crash(publisher),
            16..17 => publisher.holder = None,
            17..26 => {
                let may = publisher.holder.is_none() || random.chance(20);
                if may && !writer.is_running() {
                    let view = if random.chance(70) {
                        0
                    } else {
                        random.below(self.views)
                    };
                    writer.start(publisher, view);
                }
            }
            26..56 => writer.deliver(&mut self.lane, random),
            56..66 => writer.receive(publisher),
            66..80 => {
                writer.write(publisher, random);
            }
            80..87 => writer.beat(publisher, random),
            87..88 => writer.notice(),
            _ => writer.confirm(publisher, &self.lane, random),
        }
    }

    /// One producer is left alone and works until everything is confirmed.
    fn settle(&mut self, random: &mut Random) {
        let index = random.index(self.writers.len());
        for (other, writer) in self.writers.iter_mut().enumerate() {
            if other != index || random.chance(50) {
                writer.crash(&mut self.publisher);
            }
        }
        let publisher = &mut self.publisher;
        let writer = &mut self.writers[index];
        let mut rounds = 0;
        loop {
            if publisher.holder != Some(index) || !writer.is_running() {
                let view = if writer.is_running() {
                    writer.view()
                } else {
                    random.below(self.views)
                };
                writer.crash(publisher);
                writer.start(publisher, view);
            }
            writer.deliver(&mut self.lane, random);
            writer.receive(publisher);
            if !writer.write(publisher, random) {
                writer.beat(publisher, random);
            }
            for _ in 0..4 {
                writer.deliver(&mut self.lane, random);
            }
            writer.confirm(publisher, &self.lane, random);
            if writer.is_done(publisher) {
                return;
            }
            rounds += 1;
            assert!(rounds < 10_000, "the last producer does not come to an end");
        }
    }

    pub(crate) fn start(&self) -> Position {
        Position::start(INCARNATION, self.publisher.start)
    }

    fn check(&self, reading: &Reading) {
        self.check_links(reading);
        self.check_moves(&reading.moves);
    }

    /// Each move of the covered LSN is what the WAL has there, in the view of the record.
    fn check_moves(&self, moves: &[Move]) {
        for step in moves {
            let mut seen = self.publisher.seen(step.view as u64, step.from, step.to);
            seen.retain(|event| event.rows > 0);
            let ends: Vec<Lsn> = seen.iter().map(|event| event.end).collect();
            let told = step.link.then_some(step.to);
            let told = told.filter(|end| self.publisher.has_rows(*end));
            let told: Vec<Lsn> = told.into_iter().collect();
            assert_eq!(ends, told, "{step:?}");
        }
    }

    fn check_links(&self, reading: &Reading) {
        for link in &reading.links {
            let is_it = |event: &&Event| event.end == link.position.end_lsn;
            let event = self.publisher.wal.iter().find(is_it);
            let event = event.expect("a link that the WAL does not have");
            assert_eq!((event.commit, event.rows), (link.commit_lsn, link.rows));
        }
        let rising = |pair: &[Lsn]| pair[0] < pair[1];
        assert!(reading.ends().windows(2).all(rising), "a double");
    }
}

#[derive(Debug, Default)]
struct Seen {
    links: u64,
    voided: u64,
    nothing: u64,
    seeks: u64,
    views: u64,
    truncated_stops: u64,
    truncated_reads: u64,
    limit: u64,
    lost_stops: u64,
    lost_reads: u64,
}

impl Seen {
    /// The simulation is worth something only if it gets to the places that matter.
    fn check(&self) {
        if std::env::var_os("WALBRAID_SEED").is_some() {
            return;
        }
        let enough = self.links > CASES
            && self.voided > CASES / 10
            && self.nothing > CASES
            && self.seeks > CASES
            && self.views > CASES / 20
            && self.truncated_reads > CASES / 10
            && self.truncated_stops > CASES / 10
            && self.lost_stops > CASES / 10
            && self.lost_reads > CASES / 10
            && self.limit < CASES / 100;
        assert!(enough, "{self:?}");
    }
}

#[test]
fn any_producers_read_as_the_same_links() {
    let mut seen = Seen::default();
    for_seeds(CASES, |random, _| {
        let world = World::simulate(random);
        let whole = read(&world.lane, 0, world.start(), 0, random);
        assert_eq!(whole.stop, None);
        assert_eq!(whole.seeks, 0);
        assert!(
            whole.covered >= world.publisher.wal_end,
            "the reader does not get to the end"
        );
        world.check(&whole);
        if world.views == 1 {
            let mut all = world
                .publisher
                .seen(0, world.publisher.start, world.publisher.wal_end);
            all.retain(|event| event.rows > 0);
            assert_eq!(all.len(), with_rows(&whole.links).len(), "a hole");
        }
        seen.links += whole.links.len() as u64;
        seen.voided += whole.voided;
        seen.nothing += whole.nothing;
        let hashes = whole.links.iter().map(|link| link.position.options_hash);
        seen.views += u64::from(hashes.collect::<HashSet<_>>().len() > 1);

        for _ in 0..8 {
            restart(&world, &whole, random, &mut seen);
        }
        for _ in 0..4 {
            truncate(&world, &whole, random, &mut seen);
        }
        for _ in 0..4 {
            lose(&world, &whole, random, &mut seen);
        }
    });
    seen.check();
}

/// Gives every claim an id and a generation, as a real producer does.
fn identify_claims(lane: &mut Lane, random: &mut Random) {
    let mut generation = 0;
    for (offset, record) in &mut lane.records {
        if let Body::Claim(claim) = &mut record.body {
            generation += i64::from(random.chance(80));
            claim.generation = generation;
            claim.id = (*offset as u128 + 1).to_be_bytes();
        }
    }
}

/// Copies a lane at least once, as a mirror does that restarts from an earlier offset.
fn mirror(lane: &Lane, random: &mut Random) -> Lane {
    let mut copy = Lane::default();
    let mut next = 0;
    while let Some((_, record)) = lane.records.get(next) {
        copy.append(record.clone(), random);
        next += 1;
        if random.chance(4) {
            next = next.saturating_sub(1 + random.index(8));
        }
    }
    copy
}

#[test]
fn claims_with_ids_lose_nothing_in_the_topic_or_in_its_mirror() {
    for_seeds(CASES, |random, _| {
        let mut world = World::simulate(random);
        identify_claims(&mut world.lane, random);
        let whole = read(&world.lane, 0, world.start(), 0, random);
        for lane in [&world.lane, &mirror(&world.lane, random)] {
            for _ in 0..6 {
                let (taken, position, _) = some_position(&world, &whole, random);
                let offset = random.below(lane.end() as u64) as i64;
                let (mut again, seek_back) = read_once(lane, offset, position, Start::Offset);
                if seek_back || again.waiting {
                    again = read_once(lane, 0, position, Start::LogStart).0;
                }
                assert_eq!(again.stop, None, "{position:?} from offset {offset}");
                assert!(again.covered >= world.publisher.wal_end, "{again:?}");
                world.check(&again);
                if world.views == 1 {
                    assert_eq!(with_rows(&again.links), with_rows(&whole.links[taken..]));
                }
            }
        }
    });
}

/// Where the links end that every producer with the same options has.
fn with_rows(links: &[Link]) -> Vec<Lsn> {
    let with_rows = links.iter().filter(|link| link.rows > 0);
    with_rows.map(|link| link.position.end_lsn).collect()
}

/// Where a reader may stand: at the start, or behind any link.
fn some_position(world: &World, whole: &Reading, random: &mut Random) -> (usize, Position, i64) {
    let taken = random.index(whole.links.len() + 1);
    match taken.checked_sub(1).and_then(|last| whole.links.get(last)) {
        Some(link) => (taken, link.position, link.offset),
        None => (0, world.start(), 0),
    }
}

fn restart(world: &World, whole: &Reading, random: &mut Random, seen: &mut Seen) {
    let (taken, position, _) = some_position(world, whole, random);
    let offset = random.below(world.lane.end() as u64 + 1) as i64;
    let again = read(&world.lane, 0, position, offset, random);
    seen.seeks += again.seeks;
    assert_eq!(
        again.stop, None,
        "restart at {position:?} from offset {offset}"
    );
    if again.waiting {
        assert_eq!(again.links.len(), 0);
        return;
    }
    assert_eq!(
        again.links,
        whole.links[taken..],
        "restart at {position:?} from offset {offset}"
    );
    assert_eq!(again.covered, whole.covered);
}

/// Retention removes the log's head.
fn truncate(world: &World, whole: &Reading, random: &mut Random, seen: &mut Seen) {
    let (taken, position, reached) = some_position(world, whole, random);
    let head = random.below(world.lane.end() as u64) as i64;
    let offset = head + random.below((world.lane.end() - head) as u64) as i64;
    let again = read(&world.lane, head, position, offset, random);
    seen.seeks += again.seeks;
    let context = || format!("{position:?}, head {head}, from offset {offset}: {again:?}");
    if head <= reached {
        assert_eq!(again.stop, None, "{}", context());
        assert!(
            again.waiting || again.links == whole.links[taken..],
            "{}",
            context()
        );
        return;
    }
    // A link whose first copy was removed may be taken from a later copy.
    let same = with_rows(&whole.links[taken..]).starts_with(&with_rows(&again.links));
    match &again.stop {
        Some(stop) => {
            assert!(matches!(
                stop.kind,
                StopKind::LogTruncated | StopKind::ChainBreak
            ));
            seen.truncated_stops += 1;
        }
        None => seen.truncated_reads += 1,
    }
    // The first move goes over what was removed, which may be of several views.
    world.check_links(&again);
    world.check_moves(again.moves.get(1..).unwrap_or_default());
    if same && (again.stop.is_some() || again.waiting || again.covered == whole.covered) {
        return;
    }
    // Hazard 10's known limit: what was removed was covered in one view and is read in another.
    let view = |(_, record): &(i64, Envelope)| record.options_hash;
    let views: HashSet<i64> = world.lane.from(1).iter().map(view).collect();
    assert!(views.len() > 1, "{}", context());
    seen.limit += 1;
}

/// Kafka loses a record, or the newest ones that a reader had not read.
fn lose(world: &World, whole: &Reading, random: &mut Random, seen: &mut Seen) {
    let mut lane = world.lane.clone();
    let first = 1 + random.index(lane.records.len() - 1);
    let count = 1 + random.index(3);
    lane.records
        .drain(first..(first + count).min(lane.records.len()));
    let (_, position, _) = some_position(world, whole, random);
    let reading = read(&lane, 0, world.start(), 0, random);
    world.check(&reading);
    match &reading.stop {
        Some(stop) => {
            assert_eq!(stop.kind, StopKind::ChainBreak, "{stop}");
            seen.lost_stops += 1;
        }
        None => seen.lost_reads += 1,
    }
    let again = read(
        &lane,
        0,
        position,
        random.below(lane.end() as u64) as i64,
        random,
    );
    world.check(&again);
}

#[test]
fn garbage_does_not_break_the_reader() {
    for_seeds(CASES, |random, _| {
        let mut world = World::new(random);
        for _ in 0..40 {
            world.step(random);
        }
        let start = if random.chance(50) {
            Start::Offset
        } else {
            Start::LogStart
        };
        let mut position = world.start();
        position.claim_offset = random.below(4) as i64 - 1;
        let mut reader = Reader::new(position, start);
        let mut last = position.end_lsn;
        for (offset, mut record) in world.lane.records {
            let small = |random: &mut Random| random.below(12) as i64 - 1;
            match random.below(12) {
                0 => record.claim_offset = small(random),
                1 => record.end_lsn = Lsn(0x100 + random.below(100)),
                2 => record.previous_end_lsn = Lsn(0x100 + random.below(100)),
                3 => record.options_hash = small(random),
                4 => record.incarnation.0[0] = random.below(2) as u8,
                5 => {
                    if let Body::Part(part) = &mut record.body {
                        part.number = random.below(3) as u32;
                        part.last = random.chance(50);
                    }
                }
                _ => {}
            }
            if let Verdict::Link(position) = reader.offer(offset, &record).verdict {
                assert!(position.end_lsn > last);
                last = position.end_lsn;
            }
        }
    });
}
