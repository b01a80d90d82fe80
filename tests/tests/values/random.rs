//! Random schemas, random values and random statements arrive as they left.
//!
//! A round is a schema of its own with types, tables and a dozen transactions; a batch of rounds is
//! written by several sessions side by side, compared, changed on both sides, written and compared
//! again. All batches share one stream. A round is made by its seed: `WALBRAID_SEED=n
//! WALBRAID_ROUNDS=1` makes that one again; `WALBRAID_ROUNDS=n` makes more.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::oracle;
use walbraid_tests::session::Session;
use walbraid_tests::soak;

use crate::bases::EXTENSIONS;
use crate::kind::Kind;
use crate::names::{Names, quoted};
use crate::table::Table;
use crate::work::{Ending, Step};

const BATCH: u64 = 50;
const SESSIONS: usize = 4;
const STEPS: u32 = 12;
/// Characters of a schema's name before its seed.
const STEM: usize = 12;

const COLLATION: &str = "CREATE COLLATION public.insensitive (provider = icu, \
    locale = 'und-u-ks-level2', deterministic = false)";

/// What one seed makes.
struct Round {
    random: StdRng,
    schema: String,
    own: Vec<Kind>,
    tables: Vec<Table>,
}

/// How many statements the publisher took, and how many it refused.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    taken: u64,
    refused: u64,
}

impl Round {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let stem = Names::default().unquoted(&mut random);
        let stem: String = stem.chars().take(STEM).collect();
        let schema = quoted(&format!("{stem}{seed}"));
        let mut names = Names::of(&schema);
        let mut own = Vec::new();
        for _ in 0..random.random_range(0..5) {
            let kind = Kind::own(&mut random, &mut names, &own);
            own.push(kind);
        }
        let tables = (0..random.random_range(1..3))
            .map(|_| Table::random(&mut random, &mut names, &with_multiranges(&own)))
            .collect();
        Self {
            random,
            schema,
            own,
            tables,
        }
    }

    /// What makes it on both sides; types in another order where one does not need the other.
    fn definitions(&mut self) -> (String, String) {
        let random = &mut self.random;
        let ours: Vec<String> = self.own.iter().map(Kind::definition).collect();
        let mut theirs = ours.clone();
        let is_free = |kind: &Kind| matches!(kind, Kind::Enum(..) | Kind::OwnRange(..));
        if self.own.iter().all(is_free) {
            theirs.shuffle(random);
        } else {
            let first = format!("CREATE TYPE {}.\" first\" AS ENUM ('a')", self.schema);
            theirs.insert(0, first);
        }
        let mut tables = (Vec::new(), Vec::new());
        for table in &mut self.tables {
            tables.0.push(table.on_publisher(random));
            tables.1.push(table.on_subscriber(random));
        }
        tables.1.shuffle(random);
        let schema = format!("CREATE SCHEMA {}", self.schema);
        let join = |parts: Vec<String>, tables: Vec<String>| {
            let parts = std::iter::once(schema.clone()).chain(parts).chain(tables);
            parts.collect::<Vec<_>>().join(";")
        };
        (join(ours, tables.0), join(theirs, tables.1))
    }

    async fn write(&mut self, publisher: &Session) -> Tally {
        let mut tally = Tally::default();
        for _ in 0..self.random.random_range(STEPS / 2..STEPS) {
            let step = Step::random(&mut self.random, &self.tables);
            run(publisher, &step, &mut tally).await;
        }
        tally
    }

    fn change(&mut self) -> (String, String) {
        let own = with_multiranges(&self.own);
        let mut changes = (String::new(), String::new());
        for table in &mut self.tables {
            let (ours, theirs) = table.change(&mut self.random, &own);
            changes.0 += &(ours + ";");
            changes.1 += &(theirs + ";");
        }
        changes
    }
}

fn with_multiranges(own: &[Kind]) -> Vec<Kind> {
    let multiranges = own.iter().filter_map(|kind| match kind {
        Kind::OwnRange(range, multirange) => {
            Some(Kind::OwnMultirange(range.clone(), multirange.clone()))
        }
        _ => None,
    });
    own.iter().cloned().chain(multiranges).collect()
}

async fn run(publisher: &Session, step: &Step, tally: &mut Tally) {
    match step {
        Step::Alone(sql) => {
            count(publisher.batch_execute(sql).await, sql, tally);
        }
        Step::Together(statements, ending) => {
            publisher.run("BEGIN").await;
            for statement in statements {
                let sql = &statement.sql;
                let Some(savepoint) = statement.savepoint else {
                    if !count(publisher.batch_execute(sql).await, sql, tally) {
                        break;
                    }
                    continue;
                };
                let end = match savepoint {
                    Ending::Kept => "RELEASE s",
                    Ending::Undone => "ROLLBACK TO s",
                };
                let whole = format!("SAVEPOINT s; {sql}; {end}");
                if !count(publisher.batch_execute(&whole).await, sql, tally) {
                    publisher.run("ROLLBACK TO s").await;
                }
            }
            publisher
                .run(match ending {
                    Ending::Kept => "COMMIT",
                    Ending::Undone => "ROLLBACK",
                })
                .await;
        }
    }
}

/// Counts a statement, which may be refused for its values and for nothing else.
fn count(result: Result<(), Error>, sql: &str, tally: &mut Tally) -> bool {
    let Err(error) = result else {
        tally.taken += 1;
        return true;
    };
    tally.refused += 1;
    let code = error.code().map_or("", SqlState::code);
    // Values, constraints, and what is too large for an index.
    let is_allowed = ["22", "23", "54"].contains(&&code[..2.min(code.len())]);
    assert!(is_allowed, "{sql}\n{error:?}");
    false
}

/// Writes all rounds, several at a time.
async fn write(bed: &Bed, rounds: Vec<Round>) -> (Vec<Round>, Tally) {
    let waiting = Arc::new(Mutex::new(VecDeque::from(rounds)));
    let mut sessions = JoinSet::new();
    for _ in 0..SESSIONS {
        let (waiting, publisher) = (Arc::clone(&waiting), bed.publisher().await);
        sessions.spawn(async move {
            let (mut done, mut all) = (Vec::new(), Tally::default());
            loop {
                let next = waiting.lock().unwrap().pop_front();
                let Some(mut round) = next else {
                    return (done, all);
                };
                let tally = round.write(&publisher).await;
                all.taken += tally.taken;
                all.refused += tally.refused;
                done.push(round);
            }
        });
    }
    let (mut done, mut all) = (Vec::new(), Tally::default());
    while let Some(ended) = sessions.join_next().await {
        let (rounds, tally) = ended.unwrap();
        done.extend(rounds);
        all.taken += tally.taken;
        all.refused += tally.refused;
    }
    (done, all)
}

async fn compare(bed: &Bed, pipeline: &Pipeline) {
    pipeline.catch_up().await;
    let (publisher, subscriber) = bed.sessions().await;
    let found = oracle::differences(&publisher, &subscriber, walbraid_tests::bed::PUBLICATION);
    let found = found.await;
    assert!(
        found.is_empty(),
        "the sides differ; each schema's name ends with its seed:\n{}",
        found.join("\n")
    );
}

fn setting(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(
        value
            .parse()
            .unwrap_or_else(|_| panic!("{name} is no number: {value}")),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn random_schemas_with_random_values_and_statements() {
    let first = setting("WALBRAID_SEED").unwrap_or_else(|| u64::from(rand::random::<u32>()));
    let rounds = setting("WALBRAID_ROUNDS").unwrap_or(soak::count(50, 500));
    eprintln!("{rounds} rounds from seed {first} on");
    // Each side gets its own DDL, and a copy of a new table would hide what the stream applies.
    let bed = Bed::new().await.without(&["ddl.mode", "snapshot.mode"]);
    bed.both(&format!("{EXTENSIONS}; {COLLATION}")).await;
    let mut pipeline = bed.pipeline().await;
    // A table is marked until the subscriber has repeated the DDL.
    pipeline.consumer().expect_event("table_out_of_sync");
    let (publisher, subscriber) = bed.sessions().await;
    let mut tally = Tally::default();
    let began = std::time::Instant::now();
    for start in (first..first + rounds).step_by(BATCH as usize) {
        let seeds = start..(start + BATCH).min(first + rounds);
        let mut batch: Vec<Round> = seeds.map(Round::new).collect();
        for round in &mut batch {
            let (ours, theirs) = round.definitions();
            subscriber.run(&theirs).await;
            publisher.run(&ours).await;
        }
        for is_last in [false, true] {
            let (done, written) = write(&bed, batch).await;
            batch = done;
            tally.taken += written.taken;
            tally.refused += written.refused;
            compare(&bed, &pipeline).await;
            let changing = batch.iter_mut().filter(|_| !is_last);
            for round in changing {
                let (ours, theirs) = round.change();
                subscriber.run(&theirs).await;
                publisher.run(&ours).await;
            }
        }
        for round in &batch {
            let drop = format!("DROP SCHEMA {} CASCADE", round.schema);
            publisher.run(&drop).await;
            subscriber.run(&drop).await;
        }
        eprintln!(
            "{:?} rounds up to seed {}: {tally:?}",
            began.elapsed(),
            start + BATCH - 1
        );
    }
    assert_eq!(pipeline.consumer().count_in_log("the scrub found"), 0);
    assert!(tally.taken > 2 * tally.refused, "{tally:?}");
    pipeline.terminate().await;
}
