//! Finds the writes that reach the old server after a switch, and marks their tables in the reverse
//! stream. Each `config` here is that stream's, so the old server is its subscriber.
//!
//! A slot keeps those writes until they are checked, also while no consumer runs. It moves only
//! after their marks are stored. If it is lost or stays unreadable, all tables are marked.

pub(crate) mod slot;

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_postgres::Row;
use tokio_postgres::types::{Oid, PgLsn};
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::database::extensions::omit_scheduler_tables;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::write_watches::{self, WatchRecord};

use crate::config::Config;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::table_sync::copy_targets;

const APPLICATION: &str = "walbraid write watch";

const FIRST_DELAY: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(10);
const ROUND_TIME_MAX: Duration = Duration::from_secs(3600);

/// After this time without a check, the stream's health is unknown.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(60);

/// A slot that has been unreadable for this long is replaced, so that it releases its WAL.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(300);

/// Lets one session use the slot at a time. The lock ends with the session.
const LOCK: &str = "SET synchronous_commit = on; BEGIN; SET LOCAL lock_timeout = 0;
    SELECT pg_advisory_lock(hashtext('walbraid'), hashtext('write watch')); COMMIT";

/// Selects each table of `$1` and then its ancestors.
const LINEAGES: &str = "
SELECT w.oid AS written, nspname::text, c.relname::text, EXISTS (
    SELECT FROM pg_depend WHERE (classid, objid, deptype) = (w.tableoid, w.oid, 'e')) AS is_member
FROM pg_class w, LATERAL (SELECT w.oid UNION SELECT relid::oid FROM pg_partition_ancestors(w.oid)) a
JOIN pg_class c ON c.oid = a.oid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE w.oid = ANY ($1) AND w.relkind IN ('r', 'p') ORDER BY w.oid, c.oid <> w.oid";

/// A subscription's rows have an origin like the stream's own, so the slot does not show them.
const SUBSCRIBED_TABLES: &str = "SELECT ARRAY(SELECT srrelid FROM pg_subscription_rel
    JOIN pg_subscription s ON s.oid = srsubid WHERE subenabled) AS relations";

const SUBSCRIBED: &str = "a subscription on the old server writes to it, although the clients were \
    switched away. Disable that subscription, and compare the rows with `walbraid verify`";
const WRITTEN: &str = "it took writes on the old server after the clients were switched away. \
    `walbraid verify` lists the rows. A repair discards those writes, so first repeat the ones \
    that you need on the new server";
const UNNAMED: &str = "a table that has since been renamed or dropped took writes on the old \
    server after the clients were switched away, and it may be this one";
const UNWATCHED: &str = "it may have taken writes on the old server, because the slot that \
    watches for them was lost or unreadable (`walbraid help obstacles late-writes`)";

/// Checks for writes regularly. Returns if the stream has no watch.
pub async fn monitor_writes(config: &Config) {
    sleep(FIRST_DELAY).await;
    loop {
        match timeout(ROUND_TIME_MAX, check_unless_fresh(config, INTERVAL / 2)).await {
            Ok(Ok(true)) => {}
            Ok(Ok(false)) => return,
            // `status` reports a check that is overdue.
            Ok(Err(stop)) => tracing::debug!("could not look for foreign writes: {stop}"),
            Err(_) => tracing::debug!("could not look for foreign writes: no answer"),
        }
        sleep(INTERVAL).await;
    }
}

/// Marks the tables of all foreign writes up to now, if the stream has a watch.
pub(crate) async fn check_writes(config: &Config) -> Result<(), Stop> {
    Box::pin(check_unless_fresh(config, Duration::ZERO))
        .await
        .map(drop)
}

/// Ends the watch, because the clients may write to the subscriber again.
pub(crate) async fn end_watch(config: &Config, subscriber: &Session) -> Result<(), Stop> {
    let stream = &config.stream;
    let is_recorded = write_watches::read(subscriber, stream).await?.is_some();
    if is_recorded || slot::exists(subscriber, stream).await? {
        let session = Box::pin(session::subscriber(config, APPLICATION)).await?;
        session.run(LOCK).await?;
        write_watches::set_slot(&session, stream, None).await?;
        slot::remove(&session, stream).await?;
    }
    Ok(())
}

/// Keeps a command's open transaction on the subscriber from counting as a foreign write.
pub(crate) async fn claim_writes(subscriber: &Session, stream: &str) -> Result<(), Stop> {
    if slot::exists(subscriber, stream).await? {
        write_watches::claim_transaction(subscriber).await?;
    }
    Ok(())
}

/// Returns whether the stream has a watch. Another consumer's check counts for `freshness`.
async fn check_unless_fresh(config: &Config, freshness: Duration) -> Result<bool, Stop> {
    let stream = &config.stream;
    let session = Box::pin(session::subscriber(config, APPLICATION)).await?;
    if write_watches::read(&session, stream).await?.is_none() {
        return Ok(false);
    }
    session.run(LOCK).await?;
    // A switch back ends the watch before its clients write, so the position must be read first.
    let end = session.fetch_one("SELECT pg_current_wal_flush_lsn() AS lsn", &[]);
    let end: PgLsn = end.await?.get("lsn");
    let Some(watch) = write_watches::read(&session, stream).await? else {
        return Ok(false);
    };
    if watch.age < freshness {
        return Ok(true);
    }
    let mut outcome = mark_writes(config, &session, &watch, end).await;
    let is_stuck = watch.error.is_some() && watch.age > FAILURE_TIME_MAX;
    if outcome.is_err() && (is_stuck || !slot::is_valid(&session, &watch).await?) {
        outcome = replace_slot(config, &session).await;
    }
    if let Err(stop) = &mut outcome {
        write_watches::record_error(&session, stream, &stop.message).await?;
        stop.message = format!("cannot look for writes to the old server: {}", stop.message);
    }
    outcome.map(|()| true)
}

async fn mark_writes(
    config: &Config,
    session: &Session,
    watch: &WatchRecord,
    end: PgLsn,
) -> Result<(), Stop> {
    let subscribed = session.fetch_one(SUBSCRIBED_TABLES, &[]).await?;
    let subscribed: Vec<Option<Oid>> = subscribed.get("relations");
    mark_relations(config, session, &subscribed, SUBSCRIBED).await?;
    loop {
        let found = write_watches::find_writes(session, watch, end).await?;
        mark_relations(config, session, &found.relations, WRITTEN).await?;
        let is_complete = found.end_lsn >= end;
        write_watches::record_check(session, &config.stream, found.end_lsn, is_complete).await?;
        slot::advance(session, watch, found.end_lsn).await?;
        if is_complete {
            return Ok(());
        }
    }
}

/// `None` stands for an unknown table, and marks all of them.
async fn mark_relations(
    config: &Config,
    session: &Session,
    relations: &[Option<Oid>],
    reason: &str,
) -> Result<(), Stop> {
    if relations.is_empty() {
        return Ok(());
    }
    let published = list_published(config, session).await?;
    let tables = name_tables(session, relations, &published).await?;
    mark_tables(config, session, &tables, reason).await?;
    if relations.contains(&None) {
        mark_tables(config, session, &published, UNNAMED).await?;
    }
    Ok(())
}

/// The marks come first, so that an interruption cannot hide the gap.
async fn replace_slot(config: &Config, session: &Session) -> Result<(), Stop> {
    let tables = list_published(config, session).await?;
    mark_tables(config, session, &tables, UNWATCHED).await?;
    slot::remove(session, &config.stream).await?;
    let slot = slot::create(session, &config.stream, None).await?;
    session.run("BEGIN").await?;
    write_watches::set_slot(session, &config.stream, Some(&slot)).await?;
    write_watches::begin(session, &config.stream).await?;
    session.run("COMMIT").await
}

/// Needs the publisher only if the subscriber has no list.
async fn list_published(config: &Config, session: &Session) -> Result<BTreeSet<TableName>, Stop> {
    if let Some(tables) = marks::published_tables(session, &config.stream).await? {
        let tables = omit_scheduler_tables(session, tables).await;
        return Ok(BTreeSet::from_iter(tables.or_stop("subscriber")?));
    }
    let publisher = Box::pin(session::primary(config, APPLICATION)).await?;
    Ok(BTreeSet::from_iter(
        copy_targets::replicated(config, &publisher).await?,
    ))
}

/// The names under which the tables are published. An extension's unpublished table, such as a
/// scheduler's log, is left out.
async fn name_tables(
    session: &Session,
    relations: &[Option<Oid>],
    published: &BTreeSet<TableName>,
) -> Result<BTreeSet<TableName>, Stop> {
    let rows = session.fetch_all(LINEAGES, &[&relations]).await?;
    let read_id = |row: &Row| row.get::<_, Oid>("written");
    let read_name =
        |row: &Row| TableName::new(row.get::<_, &str>("nspname"), row.get::<_, &str>("relname"));
    let mut tables = BTreeSet::new();
    for lineage in rows.chunk_by(|one, other| read_id(one) == read_id(other)) {
        let target = lineage
            .iter()
            .map(read_name)
            .find(|name| published.contains(name));
        let own = lineage
            .first()
            .filter(|row| !row.get::<_, bool>("is_member"));
        tables.extend(target.or(own.map(read_name)));
    }
    Ok(tables)
}

/// Marks tables of the old server for late writes.
pub(crate) async fn mark_tables(
    config: &Config,
    session: &Session,
    tables: impl IntoIterator<Item = &TableName>,
    reason: &str,
) -> Result<(), Stop> {
    for table in tables {
        let mark = Mark::with_cause(table.clone(), MarkCause::LateWrites, reason);
        marks::insert(session, &config.stream, &mark).await?;
    }
    Ok(())
}
