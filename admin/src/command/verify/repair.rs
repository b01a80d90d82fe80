//! Makes the subscriber's differing rows equal to the publisher's, while the stream runs.
//!
//! The rows may have changed since they were compared. So each batch gets new snapshots, with the
//! subscriber's table locked at their LSN, and is compared again. The consumer then applies later
//! transactions on top of the repaired rows.

use futures_util::{StreamExt, TryStreamExt, stream};
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::config::{ConflictType, Resolution};

use super::align::ServerPair;
use super::compare::{DifferenceKind, RowDifference};
use super::outcome::VerifyOutcome;
use super::plan::{ComparedColumn, ComparisonPlan};
use super::recheck::{self, BATCH_ROWS};
use super::row_writer::{self, TextParameter};
use crate::schema::writers;
use crate::servers::session::OrStop;
use crate::servers::write_watch;

const PIPELINED_MAX: usize = 32;

/// Gives an error to each differing table whose extra rows may be another writer's.
pub(super) async fn refuse_shared(
    pair: &ServerPair<'_>,
    tables: &mut [VerifyOutcome],
) -> Result<(), Stop> {
    if pair.options.ignore_extra {
        return Ok(());
    }
    let name = |table: &VerifyOutcome| Some(table.plan.as_ref()?.name.clone());
    let differing = tables.iter().filter(|table| table.is_repairable());
    let differing = Vec::from_iter(differing.filter_map(name));
    let found = writers::find_shared(pair.config, Some(&pair.source), &pair.control, &differing);
    for shared in found.await? {
        let mut tables = tables.iter_mut();
        if let Some(table) = tables.find(|one| name(one).as_ref() == Some(&shared.0)) {
            table.error = Some(writers::refuse_shared("repair", &shared));
        }
    }
    Ok(())
}

pub(super) async fn run(pair: &ServerPair<'_>, table: &mut VerifyOutcome) -> Result<(), Stop> {
    let Some(plan) = &table.plan else {
        return Ok(());
    };
    refuse_unsafe(pair, plan)?;
    for batch in table.comparison.differences.chunks(BATCH_ROWS) {
        let repaired = repair_batch(pair, plan, batch).await;
        pair.end().await?;
        table.repaired += repaired.map_err(|mut stop| {
            stop.message = format!("cannot repair table {}: {}", table.name, stop.message);
            stop.hint
                .get_or_insert_with(|| "Copy the table again with walbraid resync.".to_owned());
            stop
        })?;
    }
    Ok(())
}

/// Fails if a repair would not write what the consumer writes, or would block later changes.
fn refuse_unsafe(pair: &ServerPair<'_>, plan: &ComparisonPlan) -> Result<(), Stop> {
    let name = &plan.name;
    if let Some(rule) = plan.rule.as_deref().map(quote::identifier) {
        let message = format!("cannot repair table {name}: it has a rule that fires: {rule}");
        let hint = "Use ALTER TABLE … ENABLE RULE, so that it fires for other sessions only.";
        return Err(Stop::new(StopKind::SubscriberShape, message).hint(hint));
    }
    let conflicts = &pair.config.consumer.replication.conflicts;
    let rules = conflicts.rules_for(&name.schema, &name.name);
    let keeps_local = |conflict: &ConflictType| {
        let chosen = rules.chosen(*conflict);
        conflict.is_other_origin()
            && matches!(chosen, Some(Resolution::KeepLocal | Resolution::Skip))
    };
    if rules.compares_times() || ConflictType::ALL.iter().any(keeps_local) {
        let message = format!("cannot repair table {name}: its conflict rules prefer local writes");
        return Err(Stop::new(StopKind::Usage, message)
            .detail("A repaired row is a local write, and could win over newer replicated changes.")
            .hint(
                "Copy the table again with walbraid resync, or update the rows on the publisher.",
            ));
    }
    Ok(())
}

async fn repair_batch(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    batch: &[RowDifference],
) -> Result<u64, Stop> {
    let (publisher, subscriber) = (pair.publisher.main(), pair.subscriber.main());
    pair.align(Some(&plan.relations[1])).await?;
    pair.meter.show(&format!("repairing {}", plan.name));
    // The publisher's lock keeps a rewrite from hiding rows after the check below.
    let lock = format!(
        "LOCK {} IN ACCESS SHARE MODE; SAVEPOINT chunk",
        plan.relations[0]
    );
    publisher.run(&lock).await?;
    let Some(mut differences) = recheck::rows(pair, plan, batch).await? else {
        return Ok(0);
    };
    differences.sort_by_key(|one| one.kind);
    let mut repaired = 0;
    for group in differences.chunk_by(|one, other| one.kind == other.kind) {
        repaired += write(pair, plan, group).await?;
    }
    check_generated(pair, plan, batch).await?;
    write_watch::claim_writes(subscriber, &pair.config.stream).await?;
    subscriber.run("COMMIT").await?;
    Ok(repaired)
}

/// Fails if written rows still differ in a table that generates published columns.
async fn check_generated(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    batch: &[RowDifference],
) -> Result<(), Stop> {
    let generated = plan.columns.iter().filter(|column| column.is_generated);
    let generated = Vec::from_iter(generated.map(ComparedColumn::sql));
    // Narrowed values differ in any case, and the report explains them.
    if generated.is_empty() || plan.columns.iter().any(|column| column.is_narrowed.get()) {
        return Ok(());
    }
    // The comparison rolls back to the latest savepoint.
    let keep = "SET LOCAL TimeZone = 'UTC'; SAVEPOINT chunk";
    pair.subscriber.main().run(keep).await?;
    let remaining = recheck::rows(pair, plan, batch).await?;
    if remaining.is_none_or(|rows| rows.is_empty()) {
        return Ok(());
    }
    let message = format!(
        "the subscriber generates a different value than was published: {}",
        generated.join(", ")
    );
    Err(Stop::new(StopKind::SubscriberShape, message).hint(
        "Make it an ordinary column on the subscriber, or give it the publisher's expression.",
    ))
}

/// Repairs differences of one kind.
async fn write(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    group: &[RowDifference],
) -> Result<u64, Stop> {
    let (publisher, subscriber) = (pair.publisher.main(), pair.subscriber.main());
    let ([source, target], kind) = (&plan.relations, group[0].kind);
    if kind != DifferenceKind::Extra {
        // Values are read in the consumer's time zone. Extra rows come first, and need the hashes.
        let set = format!("SET LOCAL TimeZone = {}", pair.zone);
        subscriber.run(&set).await?;
    }
    let (change, types) = row_writer::statement(plan, kind);
    let change = subscriber.prepare_typed(&change, &types).await;
    let change = change.or_stop("subscriber")?;
    let texts = Vec::from_iter(row_writer::written(plan).map(ComparedColumn::text)).join(", ");
    let select =
        format!("SELECT ARRAY[{texts}]::text[] FROM {source} WHERE tableoid = $1 AND ctid = $2");
    let select = publisher.prepare(&select).await.or_stop("publisher")?;
    let delete_copies = format!(
        "DELETE FROM {target} WHERE (tableoid, ctid) IN (
             SELECT tableoid, ctid FROM {target} WHERE {} = $1 LIMIT $2)",
        plan.row_hash(1)
    );
    let repair = async |row: &RowDifference| {
        let [from, to] = row.places;
        let mut values: Vec<Option<String>> = Vec::new();
        if kind != DifferenceKind::Extra {
            let ctid = TextParameter(Some(from.ctid()));
            let found = publisher.query_one(&select, &[&from.table, &ctid]).await;
            values = found.or_stop("publisher")?.get(0);
        } else if row.count > 1 {
            let deleted = subscriber
                .execute(&delete_copies, &[&row.row_hash, &row.count])
                .await;
            return deleted.or_stop("subscriber");
        }
        match kind {
            DifferenceKind::Missing => values.push(Some(row.count.to_string())),
            _ => values.extend([to.table.to_string(), to.ctid()].map(Some)),
        }
        let values = values.into_iter().map(TextParameter);
        let written = subscriber.execute_raw(&change, values).await;
        written.or_stop("subscriber")
    };
    let counts = stream::iter(group).map(repair).buffered(PIPELINED_MAX);
    Ok(counts.try_collect::<Vec<u64>>().await?.iter().sum())
}
