//! The shapes: their SQL, their sizes and their thresholds.
//!
//! A file in `sql/` creates tables, with the same rows each time. After [`STEP_HEADING`], it has
//! the PL/pgSQL of transaction `i`, which runs from `first` to `last`. That may use the integers
//! `a`, `b` and `c`, and `pick(n)`, which draws from 1 to n.

const STEP_HEADING: &str = "-- Transaction i:";
const SHARED_SCHEMA: &str = "
    CREATE TABLE marker (n int PRIMARY KEY);
    CREATE FUNCTION pick(n int) RETURNS int LANGUAGE sql RETURN 1 + floor(random() * n)::int;";

/// The preparation that a shape needs besides its SQL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShapeKind {
    Ordinary,
    /// Published with `publish_via_partition_root`.
    ViaRoot,
    /// The registry knows every table before the first round.
    ManyTables,
    /// The contenders have applied a backlog, and are paused while the next one is written.
    Running,
    /// A checkpoint precedes the backlog, so its WAL is mostly page images.
    AfterCheckpoint,
    /// The subscriber's statistics are those of a nearly empty table.
    StaleQueue,
    /// A round uses up the table's rows.
    Shrinking,
    /// The backlog begins with the WAL of a VACUUM in another database.
    BehindVacuum,
    /// Runs on servers that have the extension.
    Pgvector,
    /// Has no backlog, and is compared with pg_dump and pg_restore.
    FirstCopy,
}

#[derive(Clone, Copy)]
pub(super) enum CostMeasure {
    Wall,
    SubscriberCpu,
}

/// Limits for the median of native's cost over walbraid's.
#[derive(Clone, Copy)]
pub(super) struct RatioThreshold {
    pub(super) measure: CostMeasure,
    pub(super) floor: f64,
    pub(super) target: f64,
}

pub(crate) struct ShapeWorkload {
    pub(crate) name: &'static str,
    pub(super) kind: ShapeKind,
    pub(super) threshold: Option<RatioThreshold>,
    pub(super) transactions: u32,
    scripts: Vec<&'static str>,
}

macro_rules! sql {
    ($($file:literal),+) => {
        vec![$(include_str!(concat!("sql/", $file, ".sql"))),+]
    };
}

pub(crate) fn list_workloads() -> Vec<ShapeWorkload> {
    use CostMeasure::{SubscriberCpu, Wall};
    let shape = ShapeWorkload::new;
    vec![
        shape("plain", 100_000, sql!("plain")).with_threshold(Wall, 1.5, 2.0),
        shape("tpcc", 50_000, sql!("tpcc")).with_threshold(Wall, 1.4, 2.0),
        shape("tables", 10_000, sql!("tables"))
            .with_kind(ShapeKind::ManyTables)
            .with_threshold(Wall, 0.75, 1.0),
        shape("tables_warm", 10_000, sql!("tables"))
            .with_kind(ShapeKind::Running)
            .with_threshold(SubscriberCpu, 1.0, 1.4),
        shape("large", 200_000, sql!("large"))
            .with_kind(ShapeKind::AfterCheckpoint)
            .with_threshold(Wall, 1.1, 1.6),
        shape("unique", 100_000, sql!("plain", "unique")),
        shape(
            "leaves",
            100_000,
            sql!("plain", "partitions", "partition_insert"),
        ),
        shape(
            "root",
            100_000,
            sql!("plain", "partitions", "partition_insert"),
        )
        .with_kind(ShapeKind::ViaRoot),
        shape(
            "root_updates",
            45_000,
            sql!("partitions", "partition_updates"),
        )
        .with_kind(ShapeKind::ViaRoot)
        .with_threshold(Wall, 0.9, 1.3),
        shape("check", 100_000, sql!("plain", "check")).with_threshold(Wall, 0.9, 1.3),
        shape("wide", 35_000, sql!("wide")).with_threshold(SubscriberCpu, 1.0, 1.3),
        shape("jsonb", 10_000, sql!("jsonb")).with_threshold(SubscriberCpu, 1.0, 1.3),
        shape("vectors", 10_000, sql!("vectors")).with_threshold(SubscriberCpu, 1.0, 1.3),
        shape("pgvector", 10_000, sql!("pgvector"))
            .with_kind(ShapeKind::Pgvector)
            .with_threshold(SubscriberCpu, 1.0, 1.3),
        shape("uuid_key", 100_000, sql!("uuid_key")),
        shape("text_key", 100_000, sql!("text_key")),
        shape("full", 100_000, sql!("plain", "full")),
        shape("links", 80_000, sql!("links")).with_threshold(Wall, 0.9, 1.3),
        shape("keyless", 4_000, sql!("keyless"))
            .with_kind(ShapeKind::Shrinking)
            .with_threshold(SubscriberCpu, 0.7, 1.2),
        shape("queue", 1_000, sql!("queue"))
            .with_kind(ShapeKind::StaleQueue)
            .with_threshold(SubscriberCpu, 0.7, 1.2),
        shape("queue_long", 70_000, sql!("queue"))
            .with_kind(ShapeKind::StaleQueue)
            .with_threshold(SubscriberCpu, 0.7, 1.2),
        shape("backfill", 1, sql!("backfill")),
        shape("behind_vacuum", 1, sql!("large_insert"))
            .with_kind(ShapeKind::BehindVacuum)
            .with_threshold(Wall, 1.2, 1.5),
        shape("copy", 0, sql!("copy"))
            .with_kind(ShapeKind::FirstCopy)
            .with_threshold(Wall, 1.0, 1.3),
    ]
}

impl ShapeWorkload {
    /// The workload of `steady` and `restart`, which choose their numbers of transactions.
    pub(crate) fn ledger() -> Self {
        Self::new("ledger", 0, sql!("ledger"))
    }

    fn new(name: &'static str, transactions: u32, scripts: Vec<&'static str>) -> Self {
        Self {
            name,
            kind: ShapeKind::Ordinary,
            threshold: None,
            transactions,
            scripts,
        }
    }

    fn with_kind(self, kind: ShapeKind) -> Self {
        Self { kind, ..self }
    }

    fn with_threshold(mut self, measure: CostMeasure, floor: f64, target: f64) -> Self {
        self.threshold = Some(RatioThreshold {
            measure,
            floor,
            target,
        });
        self
    }

    /// Whether the time until the first row is part of the work that is compared.
    pub(super) fn includes_start(&self) -> bool {
        matches!(
            self.kind,
            ShapeKind::ManyTables | ShapeKind::Running | ShapeKind::FirstCopy
        )
    }

    /// Whether all rounds can use the same databases.
    pub(super) fn is_repeatable(&self) -> bool {
        !matches!(
            self.kind,
            ShapeKind::Shrinking | ShapeKind::BehindVacuum | ShapeKind::FirstCopy
        )
    }

    pub(crate) fn build_schema(&self) -> String {
        let tables = String::from_iter(self.scripts.iter().map(|script| split_script(script).0));
        format!("{SHARED_SCHEMA}\n{tables}")
    }

    /// One statement that commits all transactions of a round.
    pub(crate) fn build_backlog(&self, round: u32) -> String {
        let earlier_rounds = if self.is_repeatable() { round } else { 0 };
        let first = earlier_rounds * self.transactions + 1;
        self.build_transactions(first, self.transactions, None)
    }

    /// One statement that commits `count` transactions, at most `per_second` of them a second.
    pub(super) fn build_transactions(
        &self,
        first: u32,
        count: u32,
        per_second: Option<u32>,
    ) -> String {
        let last = first + count - 1;
        let step = String::from_iter(self.scripts.iter().map(|script| split_script(script).1));
        let is_paced = per_second.is_some();
        let pause = per_second.map(|rate| {
            format!("PERFORM pg_sleep_until(began + (i - first + 1) * interval '1 s' / {rate});")
        });
        let pause = pause.unwrap_or_default();
        // A foreign key's check keeps its first plan, and a scan would soon limit the rate.
        let may_scan = !is_paced;
        format!(
            "DO $$ #variable_conflict use_variable
             DECLARE a int; b int; c int; first int := {first}; last int := {last};
                 began timestamptz := clock_timestamp();
             BEGIN
                 SET synchronous_commit = {is_paced};
                 SET enable_seqscan = {may_scan};
                 PERFORM setseed(1.0 / first);
                 FOR i IN first..last LOOP {step} COMMIT; {pause} END LOOP;
             END $$"
        )
    }
}

/// The schema and the transaction of a file.
fn split_script(script: &str) -> (&str, &str) {
    script.split_once(STEP_HEADING).unwrap_or((script, ""))
}
