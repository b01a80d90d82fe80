//! Makes the subscriber's differing rows equal to the publisher's, while the stream runs.
//!
//! The rows may have changed since they were compared. So each batch gets new snapshots, with the
//! subscriber's table locked at their LSN, and is compared again. The consumer then applies later
//! transactions on top of the repaired rows.

use futures_util::{StreamExt, TryStreamExt, stream};
use walbraid_schemas::{Stop, quote};

use super::align::ServerPair;
use super::compare::{DifferenceKind, RowDifference};
use super::outcome::VerifyOutcome;
use super::plan::ComparisonPlan;
use super::recheck::{self, BATCH_ROWS};
use crate::servers::session::OrStop;

const PIPELINED_MAX: usize = 32;

pub(super) async fn run(pair: &ServerPair<'_>, table: &mut VerifyOutcome) -> Result<(), Stop> {
    let Some(plan) = &table.plan else {
        return Ok(());
    };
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
    publisher.batch_execute(&lock).await.or_stop("publisher")?;
    let Some(mut differences) = recheck::rows(pair, plan, batch).await? else {
        return Ok(0);
    };
    differences.sort_by_key(|one| one.kind);
    let mut repaired = 0;
    for group in differences.chunk_by(|one, other| one.kind == other.kind) {
        repaired += write(pair, plan, group).await?;
    }
    subscriber
        .batch_execute("COMMIT")
        .await
        .or_stop("subscriber")?;
    Ok(repaired)
}

/// Repairs differences of one kind. Columns that only the subscriber has keep their values.
async fn write(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    group: &[RowDifference],
) -> Result<u64, Stop> {
    const AT: &str = "WHERE tableoid = $1 AND ctid = $2::text::tid";
    let (publisher, subscriber) = (pair.publisher.main(), pair.subscriber.main());
    let ([source, target], kind) = (&plan.relations, group[0].kind);
    let columns = plan.columns.iter().filter(|column| {
        !column.is_generated && (kind == DifferenceKind::Missing || !column.is_identity)
    });
    let array = if kind == DifferenceKind::Missing {
        "$1"
    } else {
        "$3"
    };
    let (mut names, mut texts, mut values) = (Vec::new(), Vec::new(), Vec::new());
    for (number, column) in (1..).zip(columns) {
        names.push(column.sql());
        texts.push(column.text());
        values.push(format!(
            "({array}::text[])[{number}]::{}",
            column.target_type
        ));
    }
    let [names, texts, values] = [names, texts, values].map(|list| list.join(", "));
    let change = match kind {
        DifferenceKind::Extra => format!("DELETE FROM {target} {AT}"),
        DifferenceKind::Changed => format!("UPDATE {target} SET ({names}) = ROW({values}) {AT}"),
        DifferenceKind::Missing => format!(
            "INSERT INTO {} ({names}) OVERRIDING SYSTEM VALUE
             SELECT {values} FROM generate_series(1, $2::int8)",
            quote::qualified(&plan.name.schema, &plan.name.name)
        ),
    };
    if kind != DifferenceKind::Extra {
        // Values are read in the consumer's time zone. Extra rows come first, and need the hashes.
        let set = format!("SET LOCAL TimeZone = {}", pair.zone);
        subscriber.batch_execute(&set).await.or_stop("subscriber")?;
    }
    let change = subscriber.prepare(&change).await.or_stop("subscriber")?;
    let select = format!("SELECT ARRAY[{texts}]::text[] FROM {source} {AT}");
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
            let found = publisher
                .query_one(&select, &[&from.table, &from.ctid()])
                .await;
            values = found.or_stop("publisher")?.get(0);
        }
        let written = match (kind, row.count) {
            (DifferenceKind::Extra, 1) => {
                subscriber.execute(&change, &[&to.table, &to.ctid()]).await
            }
            (DifferenceKind::Extra, count) => {
                subscriber
                    .execute(&delete_copies, &[&row.row_hash, &count])
                    .await
            }
            (DifferenceKind::Changed, _) => {
                subscriber
                    .execute(&change, &[&to.table, &to.ctid(), &values])
                    .await
            }
            (DifferenceKind::Missing, count) => {
                subscriber.execute(&change, &[&values, &count]).await
            }
        };
        written.or_stop("subscriber")
    };
    let counts = stream::iter(group).map(repair).buffered(PIPELINED_MAX);
    Ok(counts.try_collect::<Vec<u64>>().await?.iter().sum())
}
