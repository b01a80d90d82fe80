//! Gives the subscriber's tables planner statistics, before an application depends on them.

use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;
use walbraid_subscriber::database::statistics::{analyze, choose_prefix, find_unanalyzed};
use walbraid_subscriber::marks::published_tables;

use crate::config::Config;
use crate::operator::Operator;
use crate::servers::session::{OrStop, Session};
use crate::text::count_of;

const OIDS: &str = "
SELECT c.oid FROM unnest($1::text[], $2::text[]) AS t (schema, name)
JOIN pg_namespace n ON n.nspname = t.schema::name
JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name::name";

/// Analyzes those of the tables, their partitions and their parents that have rows but no
/// statistics. Prints the statement for the ones that it cannot analyze, also in a rehearsal.
pub(crate) async fn collect(
    subscriber: &Session,
    tables: &[Oid],
    is_rehearsal: bool,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    let tables = find_unanalyzed(subscriber, tables).await;
    let (mut analyzed, mut left, mut failure) = (0, Vec::new(), None);
    for table in tables.or_stop("subscriber")? {
        if !table.is_permitted {
            left.push(table.name);
        } else if !is_rehearsal {
            match analyze(subscriber, &table).await.or_stop("subscriber")? {
                None => analyzed += 1,
                Some(state) => {
                    failure = Some(format!("ANALYZE failed with SQLSTATE {state}"));
                    left.push(table.name);
                }
            }
        }
    }
    if analyzed > 0 {
        operator.report(&format!("analyzed  {}", count_of(analyzed, "table")));
    }
    if !left.is_empty() {
        let prefix = choose_prefix(subscriber);
        operator.report(&format!(
            "warning   no statistics for {}, because {}. As their owner on the subscriber, run: \
             ANALYZE {prefix}{};",
            count_of(left.len(), "table"),
            failure
                .as_deref()
                .unwrap_or("this role may not analyze them"),
            left.join(&format!(", {prefix}"))
        ));
    }
    Ok(())
}

/// Like [`collect`], for the tables that the command of `setup --copy` has filled.
pub(crate) async fn collect_copied(
    subscriber: &Session,
    config: &Config,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    let tables = published_tables(subscriber, &config.stream).await?;
    let mut tables = tables.unwrap_or_default();
    tables.retain(|one| !config.consumer.replication.excludes(&one.schema, &one.name));
    let pairs = tables.into_iter().map(|one| (one.schema, one.name));
    let (schemas, names): (Vec<_>, Vec<_>) = pairs.unzip();
    let rows = subscriber.fetch_all(OIDS, &[&schemas, &names]).await?;
    let oids: Vec<Oid> = rows.iter().map(|row| row.get(0)).collect();
    collect(subscriber, &oids, false, operator).await
}
