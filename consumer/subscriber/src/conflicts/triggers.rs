//! Creates the triggers that record local deletes, and restores them.
//!
//! A stream tracks the tables that it receives. A two-way stream also tracks those that the
//! subscriber publishes, so a new table need not wait for the incoming stream. A table gets its
//! triggers from the first of these:
//!
//! 1. the event trigger, in the transaction that creates or publishes it;
//! 2. the consumer, when it applies the table's creation or maps its first change;
//! 3. the [`TriggerWatcher`], within seconds.
//!
//! None of them has to be in time: a change that could undo an untracked delete marks its table.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use crate::config::{ConflictType, ReplicationSettings, Rules};
use serde_json::{Value, json};
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::Table;
use walbraid_schemas::error::Stop;
use walbraid_wire::Sql;

use crate::database::encoding::legible;
use crate::marks;

/// The watcher rests so many times as long as its look at the catalog took.
const REST_FACTOR: u32 = 400;

const REST_MAX: Duration = Duration::from_secs(10);

/// Changes whenever a table's triggers may have to. The age of a row, less that of a fixed xid,
/// is a number that stands for its xmin. That does not hold for the rows of the system catalogs,
/// whose age is constant.
const CATALOG_VERSION: &str = "
SELECT concat_ws(' ', count(*), sum(age - (SELECT age('3'::xid))::int8), (
    SELECT string_agg(xmin::text, ' ') FROM walbraid.inventories WHERE stream = $1))
FROM (
    SELECT age(xmin) FROM pg_class
    WHERE oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
    UNION ALL SELECT age(xmin) FROM pg_index
    WHERE indrelid >= 16384 AND (indisprimary OR indisreplident)
    UNION ALL SELECT age(xmin) FROM pg_trigger WHERE NOT tgisinternal
    UNION ALL SELECT age(xmin) FROM pg_publication
    UNION ALL SELECT age(xmin) FROM pg_publication_rel) versions";

/// Every table, with a number that changes with its definition, its partitions' and the
/// publications.
const TABLE_VERSIONS: &str = "
WITH own AS (
    SELECT relation, sum(hashtext(writer::text)) AS version FROM (
        SELECT oid, xmin FROM pg_class WHERE relkind IN ('r', 'p')
        UNION ALL SELECT indrelid, xmin FROM pg_index WHERE indisprimary OR indisreplident
        UNION ALL SELECT tgrelid, xmin FROM pg_trigger WHERE NOT tgisinternal
        UNION ALL SELECT prrelid, xmin FROM pg_publication_rel) rows (relation, writer)
    GROUP BY 1)
SELECT c.oid, nspname::text, relname::text, (
    SELECT coalesce(sum(hashtext(xmin::text)), 0) FROM pg_publication) + CASE relkind
        WHEN 'p' THEN sum(version) OVER (PARTITION BY coalesce(pg_partition_root(c.oid), c.oid))
        ELSE version END::int8
FROM own JOIN pg_class c ON c.oid = relation JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't'";

/// Records the tracked tables that were renamed or dropped.
const FOLLOW_NAMES: &str = "
SELECT walbraid.follow_name(relation) FROM walbraid.tracking_starts
WHERE coalesce(name <> (pg_identify_object('pg_class'::regclass, relation, 0)).identity, true)";

/// A table whose triggers are missing, disabled or outdated.
pub(crate) struct UntrackedTable {
    oid: u32,
    /// Its name, as in SQL.
    pub(crate) name: String,
    /// The SQL that repairs the triggers.
    repair: String,
}

/// Finds the tables that need triggers. It inspects only those that changed since its last look.
#[derive(Default)]
pub(super) struct TriggerWatcher {
    /// For each table that needed nothing: its version, and whether the stream had it.
    inspected: HashMap<u32, (i64, bool)>,
    /// The transaction snapshot and the catalog's version when no table needed anything.
    settled: Option<(String, String)>,
    rests_until: Option<Instant>,
}

impl TriggerWatcher {
    /// Registers a stream that tracks deletes, and creates its triggers.
    pub(super) async fn start(
        sql: &Sql,
        stream: &str,
        replication: &ReplicationSettings,
    ) -> Result<Self, Failure> {
        register(sql, stream, replication).await?;
        let mut watcher = Self::default();
        watcher.repair(sql, stream, replication, &[]).await?;
        Ok(watcher)
    }

    /// Repairs the triggers if the catalog has changed. `snapshot` is a recent transaction's.
    pub(super) async fn check(
        &mut self,
        sql: &Sql,
        stream: &str,
        replication: &ReplicationSettings,
        snapshot: String,
    ) -> Result<(), Failure> {
        if self.rests_until.is_some_and(|end| Instant::now() < end) {
            return Ok(());
        }
        if self.settled.as_ref().is_some_and(|one| one.0 == snapshot) {
            return Ok(());
        }
        let started = Instant::now();
        let version: String = sql.query_one(CATALOG_VERSION, &[&stream]).await?.get(0);
        self.rests_until = Some(started + REST_MAX.min(started.elapsed() * REST_FACTOR));
        if self.settled.take().is_none_or(|one| one.1 != version) {
            self.repair(sql, stream, replication, &[]).await?;
            sql.batch_execute(FOLLOW_NAMES).await?;
        }
        self.settled = Some((snapshot, version));
        Ok(())
    }

    /// Returns the number of tables that it repaired. It continues after a table that fails.
    async fn repair(
        &mut self,
        sql: &Sql,
        stream: &str,
        replication: &ReplicationSettings,
        published: &[&Table],
    ) -> Result<usize, Failure> {
        let untracked = self.find(sql, stream, replication, published).await?;
        let mut first_failure = None;
        for table in &untracked {
            match sql
                .batch_execute(&table.repair)
                .await
                .map_err(Failure::from)
            {
                Ok(()) => {}
                Err(Failure::Definite(stop)) => {
                    let name = &table.name;
                    let message = format!("cannot track deletes on table {name}: {}", stop.message);
                    let hint = "Run `walbraid setup` as the table's owner, or grant this role the \
                                TRIGGER privilege on the table.";
                    let stop = Stop::new(stop.kind, message).hint(hint);
                    first_failure.get_or_insert(Failure::Definite(stop));
                }
                Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => {
                    first_failure.get_or_insert(Failure::Transient(busy));
                }
                Err(other) => return Err(other),
            }
        }
        first_failure.map_or(Ok(untracked.len()), Err)
    }

    /// `published` are tables of the stream that its stored inventory may lack.
    async fn find(
        &mut self,
        sql: &Sql,
        stream: &str,
        replication: &ReplicationSettings,
        published: &[&Table],
    ) -> Result<Vec<UntrackedTable>, Failure> {
        let stored = marks::published_tables(sql, stream).await?;
        let stored = stored
            .iter()
            .flatten()
            .map(|one| (&*one.schema, &*one.name));
        let received: HashSet<(&str, &str)> = stored
            .chain(published.iter().map(|one| (&*one.schema, &*one.name)))
            .collect();
        let (mut versions, mut oids, mut are_received) = (HashMap::new(), Vec::new(), Vec::new());
        for row in sql.query(TABLE_VERSIONS, &[]).await? {
            let (oid, schema, name): (u32, &str, &str) = (row.get(0), row.get(1), row.get(2));
            let version = (row.try_get(3)?, received.contains(&(schema, name)));
            let is_candidate = version.1 || replication.is_two_way();
            if is_candidate
                && self.inspected.get(&oid) != Some(&version)
                && replication.tracks_deletes(schema, name)
            {
                oids.push(oid);
                are_received.push(version.1);
            }
            versions.insert(oid, version);
        }
        let is_sent = "has_table_privilege(oid, 'TRIGGER') \
                       AND true IN (SELECT walbraid.publications_of(oid))";
        let select = format!(
            "SELECT oid, oid::regclass::text, repair
             FROM (SELECT oid FROM unnest($1::oid[], $2::boolean[]) t (oid, is_received)
                   WHERE is_received OR {is_sent} OFFSET 0) t, walbraid.missing_triggers(oid) repair
             WHERE repair IS NOT NULL AND EXISTS (SELECT FROM pg_class c WHERE c.oid = t.oid)"
        );
        let rows = sql.query(&select, &[&oids, &are_received]).await?;
        let untracked = Vec::from_iter(rows.iter().map(|row| UntrackedTable {
            oid: row.get(0),
            name: row.get(1),
            repair: row.get(2),
        }));
        for table in &untracked {
            versions.remove(&table.oid);
        }
        self.inspected = versions;
        Ok(untracked)
    }
}

/// The stream's tables, and those of `published`, that lack working triggers.
pub(crate) async fn untracked_tables(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
    published: &[&Table],
) -> Result<Vec<UntrackedTable>, Failure> {
    let mut watcher = TriggerWatcher::default();
    watcher.find(sql, stream, replication, published).await
}

/// Starts or continues to track deletes, if the options ask for it. Returns the number of tables
/// that got triggers.
pub async fn track_deletes(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
) -> Result<usize, Failure> {
    track_deletes_of(sql, stream, replication, &[]).await
}

/// Like [`track_deletes`], and also for `published` tables of which the consumer has not heard yet.
pub async fn track_deletes_of(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
    published: &[&Table],
) -> Result<usize, Failure> {
    if !replication.conflicts.any(Rules::tracks_deletes) {
        return Ok(0);
    }
    register(sql, stream, replication).await?;
    let mut watcher = TriggerWatcher::default();
    watcher.repair(sql, stream, replication, published).await
}

async fn register(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
) -> Result<(), Failure> {
    let settings = &replication.conflicts;
    let upsert = "
        INSERT INTO walbraid.tracking_writer (stream, feedback_slots, max_retention)
        VALUES ($1, $2, $3::float8 * interval '1 s') ON CONFLICT (stream) DO UPDATE
        SET feedback_slots = excluded.feedback_slots, max_retention = excluded.max_retention";
    let seconds = settings.max_retention.as_secs_f64();
    sql.execute(upsert, &[&stream, &settings.feedback_slots, &seconds])
        .await?;
    let scope = replication
        .is_two_way()
        .then(|| scope(sql, replication).to_string());
    let update = "UPDATE walbraid.tracking_writer SET scope = $2::text::jsonb WHERE stream = $1";
    sql.execute(update, &[&stream, &scope]).await?;
    sql.batch_execute("SELECT walbraid.watch_commands()")
        .await?;
    Ok(())
}

/// The value of `walbraid.tracking.scope`.
fn scope(sql: &Sql, replication: &ReplicationSettings) -> Value {
    let settings = &replication.conflicts;
    let overrides = settings.tables.iter().filter_map(|(pattern, rules)| {
        let has_a_say = rules.track_deletes.is_some()
            || rules.converges.is_some()
            || rules.chosen(ConflictType::UpdateDeleted).is_some();
        has_a_say.then(|| {
            (
                pattern,
                settings.rules.overridden_by(rules).tracks_deletes(),
            )
        })
    });
    let excluded = replication.exclude_tables.iter().map(|one| (one, false));
    let mut scope = vec![json!(["%", "%", settings.rules.tracks_deletes()])];
    for (pattern, is_tracked) in overrides.chain(excluded) {
        let [schema, table] = pattern.to_like();
        // The server refuses a character that its encoding lacks. The watcher applies that rule.
        let fits = |like: &String| legible(sql.server_encoding(), like.clone()) == *like;
        if fits(&schema) && fits(&table) {
            scope.push(json!([schema, table, is_tracked]));
        }
    }
    Value::from(scope)
}

/// Gives a table its triggers before the stream first writes to it. While it has never had a row,
/// no delete can have been missed. A failure is left for the watcher to report.
pub async fn track_before_use(
    sql: &Sql,
    replication: &ReplicationSettings,
    table: &Table,
) -> Result<(), Failure> {
    if !replication.tracks_deletes(&table.schema, &table.name) {
        return Ok(());
    }
    let select = "
        SELECT walbraid.missing_triggers(c.oid)
        FROM pg_class c WHERE relname = $2 AND relkind IN ('r', 'p')
            AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1)";
    let repaired = async {
        let row = sql.query_opt(select, &[&table.schema, &table.name]).await?;
        match row.and_then(|row| row.get::<_, Option<String>>(0)) {
            Some(repair) => sql.batch_execute(&repair).await,
            None => Ok(()),
        }
    };
    match repaired.await {
        Err(error) if error.as_db_error().is_none() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Does what the event trigger would for a transaction that has applied schema changes.
pub async fn track_changed_tables(
    sql: &Sql,
    replication: &ReplicationSettings,
) -> Result<(), Failure> {
    if replication.conflicts.any(Rules::tracks_deletes) {
        // The transaction holds a lock on each table that it has changed.
        let track = "
            WITH locked AS (SELECT DISTINCT relation FROM pg_locks WHERE pid = pg_backend_pid())
            SELECT walbraid.track_changed_tables(ARRAY(
                SELECT oid FROM pg_class
                WHERE oid = ANY (ARRAY(TABLE locked)) AND walbraid.is_own_write(xmin)
                UNION SELECT indrelid FROM pg_index
                WHERE indrelid = ANY (ARRAY(TABLE locked)) AND walbraid.is_own_write(xmin)
            ), false)";
        sql.batch_execute(track).await?;
    }
    Ok(())
}
