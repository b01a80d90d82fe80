//! Every type under every operation and identity, between versions of PostgreSQL.
//!
//! A pairing of versions has one pipeline, and for each identity tables with a column of every
//! type: a row is found only if all the types that it is found by are compared right. All rows move
//! from value to value, one at a time and a thousand in a transaction, where many become one
//! statement.
//!
//! The oldest, the default and the newest version take part; `bin/test values --all-versions` runs
//! all pairings.

use walbraid_tests::bed::Bed;
use walbraid_tests::soak;
use walbraid_tests::stack::Stack;

use crate::bases::{BASES, BUILT, Base, EXTENSIONS, OWN};
use crate::kind::quoted;

/// The version of the shared stack.
const SHARED: u32 = 18;
const OTHERS: [u32; 5] = [14, 19, 15, 16, 17];

/// Columns of an index, less the number of the row: PostgreSQL allows 32.
const KEY_COLUMNS: usize = 31;

const ROWS: usize = 8;

/// With so many changes in a transaction, those of a table are one statement.
const MANY: usize = 1_000;

/// What is published of a row that is updated or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Identity {
    Key,
    Index,
    FullWithKey,
    Full,
}

/// A table with a column for each of these types.
struct Table {
    name: String,
    identity: Identity,
    /// The first ones are what rows are found by.
    bases: Vec<&'static Base>,
    keys: usize,
}

impl Table {
    fn all() -> Vec<Self> {
        let all = BASES.iter().chain(BUILT);
        let (keys, others): (Vec<_>, Vec<_>) = all.clone().partition(|base| base.is_key);
        let mut tables = Vec::new();
        for identity in [Identity::Key, Identity::Index] {
            for (number, keys) in keys.chunks(KEY_COLUMNS).enumerate() {
                // What stands beside the key may keep changes out of one statement.
                let others = match identity {
                    Identity::Key => &[],
                    _ => others.as_slice(),
                };
                tables.push(Self {
                    name: format!("{identity:?}{number}").to_lowercase(),
                    identity,
                    bases: [keys, others].concat(),
                    keys: keys.len(),
                });
            }
        }
        for identity in [Identity::FullWithKey, Identity::Full] {
            tables.push(Self {
                name: format!("{identity:?}s").to_lowercase(),
                identity,
                bases: all.clone().collect(),
                keys: 0,
            });
        }
        tables
    }

    fn definition(&self) -> String {
        let name = &self.name;
        let column = |(place, base): (usize, &&Base)| {
            let not_null = if place < self.keys { " NOT NULL" } else { "" };
            format!(", c{place} {}{not_null}", base.name)
        };
        let columns: String = self.bases.iter().enumerate().map(column).collect();
        let keys: String = (0..self.keys).map(|place| format!(", c{place}")).collect();
        let identity = match self.identity {
            Identity::Key => format!("ALTER TABLE {name} ADD PRIMARY KEY (id{keys})"),
            Identity::Index => format!(
                "CREATE UNIQUE INDEX {name}_index ON {name} (id{keys});
                 ALTER TABLE {name} REPLICA IDENTITY USING INDEX {name}_index"
            ),
            Identity::FullWithKey => {
                format!("ALTER TABLE {name} ADD PRIMARY KEY (id), REPLICA IDENTITY FULL")
            }
            Identity::Full => format!("ALTER TABLE {name} REPLICA IDENTITY FULL"),
        };
        format!("CREATE TABLE {name} (id int NOT NULL, version int NOT NULL{columns}); {identity};")
    }

    /// The values of a row after so many moves.
    fn values(&self, row: usize, moves: usize) -> Vec<String> {
        let value = |(place, base): (usize, &&Base)| {
            let number = row + moves;
            if place >= self.keys && (number + place).is_multiple_of(5) {
                return "NULL".to_owned();
            }
            let value = base.values[number % base.values.len()];
            format!("{}::{}", quoted(value), base.cast)
        };
        self.bases.iter().enumerate().map(value).collect()
    }

    fn insert(&self) -> String {
        let row = |row| format!("({row}, 0, {})", self.values(row, 0).join(", "));
        let rows: Vec<String> = (0..ROWS).map(row).collect();
        format!("INSERT INTO {} VALUES {}", self.name, rows.join(", "))
    }

    /// Each row takes other values, and with them another identity.
    fn change(&self, moves: usize) -> Vec<String> {
        let update = |row| {
            let values = self.values(row, moves).into_iter().enumerate();
            let assign = |(place, value)| format!("c{place} = {value}");
            let assign: Vec<String> = values.map(assign).collect();
            format!(
                "UPDATE {} SET {} WHERE id = {row}",
                self.name,
                assign.join(", ")
            )
        };
        (0..ROWS).map(update).collect()
    }

    /// Adds so many copies of the first rows.
    fn multiply(&self, rows: usize) -> String {
        let columns: String = (0..self.bases.len())
            .map(|place| format!(", c{place}"))
            .collect();
        format!(
            "INSERT INTO {name} SELECT id + {ROWS} * i, 0{columns}
             FROM {name}, generate_series(1, {rows}) i WHERE id < {ROWS} ORDER BY i LIMIT {rows}",
            name = self.name
        )
    }
}

async fn check(bed: &Bed, pairing: &str) {
    let began = std::time::Instant::now();
    let tables = Table::all();
    let definitions: String = tables.iter().map(Table::definition).collect();
    bed.both(&format!("{EXTENSIONS}; {OWN}; {definitions}"))
        .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    for table in &tables {
        publisher.run(&table.insert()).await;
        for moves in 1..3 {
            for sql in table.change(moves) {
                publisher.run(&sql).await;
            }
            let name = &table.name;
            let touch = format!("UPDATE {name} SET version = version + 1 WHERE id % 3 > 0");
            publisher.run(&touch).await;
        }
    }
    pipeline.catch_up_equal(bed).await;
    let rows = MANY.div_ceil(tables.len());
    let multiply = tables.iter().map(|table| table.multiply(rows));
    publisher.run(&multiply.collect::<Vec<_>>().join(";")).await;
    for change in [
        "UPDATE {t} SET version = version + 1;",
        "UPDATE {t} SET id = -id WHERE id % 9 = 1;",
        "DELETE FROM {t} WHERE id >= 0;",
    ] {
        // All of them in one transaction.
        let changes = tables
            .iter()
            .map(|table| change.replace("{t}", &table.name));
        publisher.run(&changes.collect::<String>()).await;
    }
    pipeline.finish_equal(bed).await;
    eprintln!("{pairing} in {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_type_under_every_operation_and_identity_between_versions() {
    let all = std::env::var_os("WALBRAID_ALL_VERSIONS").is_some();
    let others = if all { &OTHERS[..] } else { &OTHERS[..2] };
    let shared = Stack::shared().await;
    let mut stacks = Vec::new();
    for &version in others {
        stacks.push(Stack::own(version, version).await);
    }
    let versions = others
        .iter()
        .copied()
        .zip(&stacks)
        .chain([(SHARED, &shared)]);
    for (from, publisher) in versions.clone() {
        for (to, subscriber) in versions.clone() {
            // Outside a soak, each version is the publisher once and the subscriber once.
            let is_wanted = soak::count(
                [(14, SHARED), (SHARED, 19), (19, 14)].contains(&(from, to)),
                from == SHARED || to == SHARED,
            );
            if !all && !is_wanted {
                continue;
            }
            let bed = Bed::on(shared.between(publisher, subscriber)).await.bare();
            check(&bed, &format!("{from} to {to}")).await;
        }
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_type_is_copied_and_then_found_by_updates() {
        let (bed, tables) = (Bed::new().await.bare(), Table::all());
        let definitions: String = tables.iter().map(Table::definition).collect();
        bed.both(&format!("{EXTENSIONS}; {OWN}; {definitions}"))
            .await;
        let publisher = bed.publisher().await;
        for table in &tables {
            publisher.run(&table.insert()).await;
        }
        let mut pipeline = bed
            .pipeline_with(bed.config().text("snapshot", "mode", "initial"))
            .await;
        pipeline.catch_up_equal(&bed).await;
        pipeline.succeed(&["resync", "--all", "--yes"]).await;
        pipeline.catch_up_equal(&bed).await;
        for table in &tables {
            publisher.run(&table.change(1).join(";")).await;
        }
        pipeline.finish_equal(&bed).await;
    }
}
