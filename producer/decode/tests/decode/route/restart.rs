//! Routers that are rebuilt from the records of their predecessors.

use std::collections::HashSet;

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use walbraid_decode::route::{LaneTail, ReplaySummary};
use walbraid_schemas::{Body, Envelope, Incarnation};

use super::*;

const LANES: u32 = 4;

/// The state that a restarted producer finds, apart from the records.
struct Restart {
    /// The number of links up to the confirmed LSN.
    confirmed: u64,
    /// The number of links that earlier producers may have written.
    written: u64,
    catalog: HashMap<u32, TableKeys>,
    unknown_table: Option<i64>,
    keys_max: usize,
}

impl Restart {
    fn after(links: u64) -> Self {
        Self {
            confirmed: links,
            written: links,
            catalog: catalog(),
            unknown_table: None,
            keys_max: 1_000,
        }
    }
}

impl Stream {
    /// Replaces the router with one that has replayed the records for which `is_read` holds.
    fn restart(&mut self, restart: Restart, is_read: impl Fn(usize) -> bool) -> ReplaySummary {
        let confirmed_lsn = Lsn(restart.confirmed * 10 + 5);
        let mut router = router(confirmed_lsn, restart.keys_max);
        router.set_catalog(restart.catalog);
        let mut tails = Vec::new();
        for lane in 0..LANES {
            let own = self.records.iter().enumerate();
            let own: Vec<_> = own.filter(|(_, one)| one.info.lane == lane).collect();
            let last_link_lsn = |limit: Lsn| {
                let ends = own.iter().map(|(_, one)| one.link.end_lsn);
                ends.filter(|end| *end <= limit).fold(Lsn(5), Lsn::max)
            };
            let mut tail = LaneTail::new(lane, layout(), last_link_lsn(confirmed_lsn));
            for (_, record) in own.iter().filter(|(index, _)| is_read(*index)) {
                let envelope = Envelope {
                    incarnation: Incarnation([1; 16]),
                    timeline: 1,
                    claim_offset: record.claim,
                    options_hash: 1,
                    seq: 1,
                    end_lsn: record.link.end_lsn,
                    previous_end_lsn: last_link_lsn(record.link.part.commit_lsn),
                    body: Body::Part(record.link.part.clone()),
                };
                tail.push(envelope, record.info.clone());
            }
            tails.push(tail);
        }
        let tables = self.relations.iter().map(|one| {
            let definition = (one.oid, one.table.clone());
            (i64::from(one.shape), definition)
        });
        let tables = tables.filter(|(fingerprint, _)| Some(*fingerprint) != restart.unknown_table);
        let summary = router.replay(tails, tables.collect(), Lsn(restart.written * 10 + 5));
        for relation in &self.relations {
            router.register(relation, reference(relation));
        }
        (self.router, self.links, self.claim) = (router, restart.confirmed, self.claim + 1);
        summary
    }

    /// Restarts with all records, and returns each lane's base as a number of links.
    fn bases_after(&mut self, restart: Restart) -> Vec<u64> {
        let summary = self.restart(restart, |_| true);
        summary.bases.iter().map(|lsn| lsn.0 / 10).collect()
    }
}

#[test]
fn a_restarted_router_waits_only_for_conflicts_and_for_unread_links() {
    let mut stream = Stream::new(100);
    stream.check("insert user 1 1 5", &[]);
    stream.check("insert user 0 2 6", &[]);
    stream.check("insert user 1 3 7", &[]);
    let summary = stream.restart(Restart::after(3), |record| record > 0);
    assert_eq!(summary.links, 2);
    assert_eq!(summary.bases, [5, 15, 5, 5].map(Lsn));
    let first = stream.link(None, "insert user 2 4 8");
    let base = first.after.iter().map(|one| (one.lane, one.lsn, one.cause));
    assert_eq!(Vec::from_iter(base), [(1, Lsn(15), Cause::Forgotten)]);
    stream.check("insert user 2 5 9", &[]);
    stream.check("update user 2 2 7", &[(2, Cause::Row), (3, Cause::Unique)]);
    assert_eq!(stream.last.floor_lsn, Lsn(5));
}

#[test]
fn what_the_records_leave_uncertain_is_waited_for() {
    let after = |changes: &str| {
        let mut stream = Stream::new(100);
        for changes in ["insert plain 0 1 -", changes, "insert plain 2 2 -"] {
            stream.link(None, changes);
        }
        stream
    };
    let large = format!("insert price 1 {} -", "9".repeat(20_000));
    for (changes, bases) in [
        ("insert user 1 1 1", [0, 0, 0, 0]),
        ("insert mark 1 - -; truncate user", [2, 2, 2, 2]),
        ("insert mark 1 - -; walbraid.ddl mark", [2, 2, 2, 2]),
        ("insert weight 1 1.5 -", [0, 2, 0, 0]),
        (&large, [0, 2, 0, 0]),
    ] {
        assert_eq!(after(changes).bases_after(Restart::after(3)), bases);
    }
    let (mut unknown_schema, mut dropped_key) = (Restart::after(3), Restart::after(3));
    unknown_schema.unknown_table = Some(5);
    dropped_key.catalog.remove(&5);
    for restart in [unknown_schema, dropped_key] {
        assert_eq!(
            after("insert user 1 1 1").bases_after(restart),
            [0, 2, 0, 0]
        );
    }

    // A stored link that lacks a dependency, below and above the confirmed LSN.
    for confirmed in [3, 1] {
        let mut stream = after("update plain 1 1 -");
        stream.records[1].info.after.clear();
        let mut restart = Restart::after(3);
        restart.confirmed = confirmed;
        assert_eq!(stream.bases_after(restart), [1, 0, 0, 0]);
    }

    // A table changes after the records were written.
    let mut stream = after("insert user 1 1 1");
    stream.bases_after(Restart::after(3));
    stream.relations.reverse();
    assert!(stream.link(None, "update plain 3 9 -").barrier);
}

#[test]
fn keys_that_change_after_the_replay_make_a_barrier_also_for_an_unregistered_table() {
    let mut stream = Stream::new(100);
    stream.check("insert user 1 1 1", &[]);
    let user = stream.relations.remove(5);
    let mut router = router(Lsn(15), 100);
    router.set_catalog(catalog());
    router.replay(Vec::new(), [(5, (5, user.table.clone()))].into(), Lsn(15));
    router.set_catalog([(5, TableKeys::default())].into());
    router.register(&user, reference(&user));
    (stream.router, stream.relations) = (router, vec![user]);
    assert!(stream.link(None, "insert user 0 2 2").barrier);
}

#[test]
fn binary_keys_are_restored_to_the_text_that_the_publisher_sends() {
    let mut stream = Stream::new(100);
    stream.check("insert blob 0 \\x00ff1a -", &[]);
    stream.check("insert flag 1 t -", &[]);
    stream.check("insert plain 2 -7 -", &[]);
    assert_eq!(stream.bases_after(Restart::after(3)), [0; 4]);
    stream.check("update blob 3 \\x00ff1a -", &[(1, Cause::Row)]);
    stream.check("update flag 3 t -", &[(2, Cause::Row)]);
    stream.check("update plain 3 -7 -", &[(3, Cause::Row)]);
    stream.check("update blob 0 \\x00ff1b -; update flag 0 f -", &[]);
}

enum Step {
    Transaction(String),
    Prepare(String, String),
    /// The gid, and the changes of its PREPARE.
    CommitPrepared(String, String),
}

/// The oracle: a link must follow every earlier one that `provides` something that it `needs`.
#[derive(Default)]
struct Effects {
    needs: HashSet<String>,
    provides: HashSet<String>,
}

impl Effects {
    fn of(step: &Step) -> Self {
        let mut effects = Self::default();
        let (Step::Transaction(changes) | Step::CommitPrepared(_, changes)) = step else {
            return effects;
        };
        let Self { needs, provides } = &mut effects;
        needs.insert("truncate".into());
        provides.insert("anything".into());
        for change in changes.split("; ") {
            let [verb, table, tenant, id, other] = change.split(' ').collect::<Vec<_>>()[..] else {
                needs.insert("anything".into());
                provides.insert("truncate".into());
                continue;
            };
            let (family, is_parent) = match table {
                "plain" | "child" => ("plain".to_owned(), table == "plain"),
                "owned" | "item" => (format!("owned {tenant}"), table == "owned"),
                _ => (table.to_owned(), false),
            };
            let mut written = vec![format!("row {table} {family} {id}")];
            if table == "user" && verb != "delete" {
                written.push(format!("unique {other}"));
            }
            needs.extend(written.clone());
            provides.extend(written);
            match (is_parent, verb) {
                (true, "insert") => provides.insert(format!("parent {family} {id}")),
                (true, "delete") => needs.insert(format!("unlink {family}")),
                (false, "update" | "delete") => provides.insert(format!("unlink {family}")),
                _ => false,
            };
            if !is_parent && verb != "delete" {
                needs.insert(format!("parent {family} {other}"));
            }
        }
        effects
    }
}

struct Simulation {
    random: TestRng,
    stream: Stream,
    steps: Vec<Step>,
    /// From this step on, `user.other` is unique.
    unique_from: Option<usize>,
}

impl Simulation {
    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u32() as usize % limit
    }

    fn random_change(&mut self) -> String {
        let (tenant, id, other) = (self.below(4), self.below(5), self.below(5));
        let verb = ["insert", "update", "update", "delete"][self.below(4)];
        let table = ["plain", "child", "owned", "item", "user", "price"][self.below(6)];
        match self.below(100) {
            0 => "truncate user".into(),
            1 | 2 => format!("{verb} weight {tenant} {id} -"),
            // Two of these make a run of parts, and the longer one is split into fragments.
            3 | 4 => {
                let id = "9".repeat([7_000, 14_000][id % 2]);
                format!("insert price {tenant} {id} -; delete price {tenant} {id} -")
            }
            _ if verb == "delete" => format!("delete {table} {tenant} {id} -"),
            _ => format!("{verb} {table} {tenant} {id} {other}"),
        }
    }

    fn add_step(&mut self) {
        let changes: Vec<_> = (0..=self.below(2)).map(|_| self.random_change()).collect();
        let (changes, is_prepared, gid) = (changes.join("; "), self.below(25) == 0, self.below(2));
        let step = match self.steps.last() {
            Some(Step::Prepare(gid, changes)) => Step::CommitPrepared(gid.clone(), changes.clone()),
            _ if is_prepared => Step::Prepare(gid.to_string(), changes),
            _ => Step::Transaction(changes),
        };
        self.steps.push(step);
    }

    /// Writes the next link, which is a repeat after a crash.
    fn write_link(&mut self) {
        if self.stream.links as usize == self.steps.len() {
            self.add_step();
        }
        match &self.steps[self.stream.links as usize] {
            Step::Transaction(changes) => self.stream.link(None, changes),
            Step::Prepare(gid, changes) => self.stream.link(Some(gid), changes),
            Step::CommitPrepared(gid, _) => self.stream.commit_prepared(gid),
        };
    }

    fn catalog(&self) -> HashMap<u32, TableKeys> {
        let mut catalog = catalog();
        if self.unique_from.is_none() {
            catalog.insert(5, TableKeys::default());
        }
        catalog
    }

    /// Loses the end of each lane above `confirmed`, then restarts with a part of the records.
    fn restart(&mut self, confirmed: u64) {
        let records = self.stream.records.len();
        let kept: Vec<_> = (0..LANES)
            .map(|_| records - self.below(records.min(8)))
            .collect();
        let (mut index, claim) = (0, self.stream.claim);
        self.stream.records.retain(|record| {
            index += 1;
            let is_confirmed = record.link.part.commit_lsn <= Lsn(confirmed * 10);
            is_confirmed || record.claim != claim || index <= kept[record.info.lane as usize]
        });
        if confirmed as usize == self.steps.len() && self.below(3) == 0 {
            self.unique_from.get_or_insert(self.steps.len());
        }
        let restart = Restart {
            confirmed,
            written: self.steps.len() as u64,
            catalog: self.catalog(),
            unknown_table: Some(self.below(30) as i64),
            keys_max: [8, 1_000, 1_000][self.below(3)],
        };
        let starts: Vec<_> = (0..LANES)
            .map(|_| self.below(records) * self.below(2))
            .collect();
        let gap = self.below(records * 3);
        let lanes: Vec<_> = self
            .stream
            .records
            .iter()
            .map(|one| one.info.lane)
            .collect();
        let is_read = |index: usize| index != gap && index >= starts[lanes[index] as usize];
        self.stream.restart(restart, is_read);
    }

    /// Checks the first whole copy of each link, which is the one that readers accept. Returns the
    /// number of links that may overtake one that an earlier claim has written.
    fn check(&self, seed: u8) -> usize {
        let effects: Vec<_> = self.steps.iter().map(Effects::of).collect();
        let (mut accepted, mut overtaking) = (Vec::<(&StoredRecord, u128)>::new(), 0);
        for (index, later) in effects.iter().enumerate() {
            let commit_lsn = Lsn(index as u64 * 10 + 10);
            let mut records = self.stream.records.iter();
            let record = records.find(|one| one.link.end_lsn == Lsn(commit_lsn.0 + 5));
            let (record, mut preceding) = (record.unwrap(), 0_u128);
            let info = &record.info;
            let mut waits = info.after.iter().map(|one| one.lsn).chain([info.floor_lsn]);
            assert!(waits.all(|lsn| lsn <= commit_lsn), "seed {seed}");
            for (at, (earlier, its_preceding)) in accepted.iter().enumerate() {
                let (lane, lsn) = (earlier.info.lane, earlier.link.part.commit_lsn);
                let is_named = info
                    .after
                    .iter()
                    .any(|one| one.lane == lane && lsn < one.lsn);
                if lane == info.lane || lsn < info.floor_lsn || is_named {
                    preceding |= its_preceding | 1 << at;
                }
            }
            let has_unique = self.unique_from.is_some_and(|from| index >= from);
            let unordered: Vec<_> = (0..index).filter(|at| preceding & 1 << at == 0).collect();
            for &at in &unordered {
                let mut shared = effects[at].provides.intersection(&later.needs);
                let conflict = shared.find(|one| has_unique || !one.starts_with("unique"));
                assert_eq!(conflict, None, "seed {seed}: step {index} after {at}");
            }
            let is_older = |at: &usize| accepted[*at].0.claim < record.claim;
            overtaking += usize::from(unordered.iter().any(is_older));
            accepted.push((record, preceding));
        }
        overtaking
    }
}

#[test]
fn a_router_that_is_rebuilt_at_any_point_gives_sufficient_dependencies() {
    let mut overtaking = 0;
    for seed in 0..100 {
        let mut simulation = Simulation {
            random: TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]),
            stream: Stream::new(1_000),
            steps: Vec::new(),
            unique_from: None,
        };
        let mut router = router(Lsn(5), 1_000);
        router.set_catalog(simulation.catalog());
        for relation in &simulation.stream.relations {
            router.register(relation, reference(relation));
        }
        simulation.stream.router = router;
        let mut confirmed = 0;
        while simulation.stream.links < 48 {
            simulation.write_link();
            if simulation.below(8) == 0 {
                let unconfirmed = (simulation.below(2) * simulation.below(8)) as u64;
                confirmed = confirmed.max(simulation.stream.links.saturating_sub(unconfirmed));
                simulation.restart(confirmed);
            }
        }
        overtaking += simulation.check(seed);
    }
    assert!(overtaking > 250, "only {overtaking} links overtake");
}
