//! Has the capture compare the catalog with its shadow, whenever the catalog has changed.
//!
//! The capture emits what it finds as reports, which reach the subscribers like any schema change.
//! Each batch of objects is one short transaction, and no connection is held between audits.

use std::time::Duration;

use walbraid_wire::{Error, Sql};

use super::may_call;
use crate::config::Publisher;
use crate::source::connect;
use crate::source::poll_monitor::{PollFailure, PollMonitor};

const AUDIT_TIME_MAX: Duration = Duration::from_secs(240);

/// How long audits may fail before that is logged as a warning.
const FAILING_TIME_MAX: Duration = Duration::from_secs(300);

/// An audit skips an object that a migration has locked, and is repeated if it found a difference.
const COMPLETION_ATTEMPTS_MAX: u32 = 20;
const COMPLETION_PAUSE: Duration = Duration::from_millis(50);

/// The audit gives way to a migration that holds a row of the shadow.
const SETTINGS: &str =
    "SET default_transaction_isolation = 'repeatable read'; SET lock_timeout = 50";

/// Audits one batch. The audit has a transaction id only if it has changed the shadow.
const AUDIT_BATCH: &str = "
SELECT last, has_skipped OR pg_current_xact_id_if_assigned() IS NOT NULL AS needs_repetition
FROM walbraid_ddl.audit($1)";

/// Builds the query for [`read_catalog_version`]. The omitted catalogs hold data, not definitions.
const VERSION_QUERY: &str = "
SELECT format(
    'SELECT row(%s, (SELECT sum(hashtextextended(rolname, oid::int8)) FROM pg_roles))::text',
    string_agg(format('(SELECT sum(hashtextextended(xmin::text, 0)) FROM %s)', oid::regclass), ', '
        ORDER BY oid))
FROM pg_class
WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND NOT relisshared
    AND has_table_privilege(oid, 'SELECT') AND NOT starts_with(relname, 'pg_largeobject')
    AND relname NOT IN ('pg_statistic', 'pg_statistic_ext_data', 'pg_subscription_rel')";

/// A value that changes with every definition in the session's database. It locks only catalogs.
pub async fn read_catalog_version(sql: &Sql) -> Result<String, Error> {
    let query: String = sql.query_one(VERSION_QUERY, &[]).await?.try_get(0)?;
    Ok(sql.query_one(&query, &[]).await?.try_get(0)?)
}

/// Audits the catalog at this interval, until the future is dropped.
pub(crate) async fn audit_repeatedly(settings: Publisher, interval: Duration) {
    let mut monitor = PollMonitor::new(AUDIT_TIME_MAX, FAILING_TIME_MAX);
    let mut audited = None;
    loop {
        tokio::time::sleep(interval).await;
        let auditing = audit_catalog(&settings, audited.take());
        match monitor.run(auditing).await {
            Ok(version) => audited = version,
            Err(PollFailure {
                error,
                needs_warning,
            }) => {
                tracing::debug!(error, "could not audit the publisher's catalog");
                if needs_warning {
                    tracing::warn!(
                        event = "catalog_not_audited",
                        error,
                        "cannot look for schema changes that fired no event trigger; retrying"
                    );
                }
            }
        }
    }
}

/// Audits the whole catalog now. A new capture's shadow lacks the commands that ran beside its
/// installation. What this has to leave out, a producer's audit reports later.
pub async fn complete_shadow(settings: &Publisher) {
    for _ in 0..COMPLETION_ATTEMPTS_MAX {
        if let Ok(Some(_)) = audit_catalog(settings, None).await {
            return;
        }
        tokio::time::sleep(COMPLETION_PAUSE).await;
    }
}

/// Returns the version of the catalog if all of it has been audited and equals the shadow.
///
/// An audit that finds a difference proves nothing. It stores the object as its snapshot shows it,
/// although a migration may have dropped the object since. Only the next audit removes those rows.
async fn audit_catalog(
    settings: &Publisher,
    audited: Option<String>,
) -> Result<Option<String>, Error> {
    let sql = connect::sql(settings).await?;
    sql.batch_execute(SETTINGS).await?;
    // The capture of an earlier release has no audit.
    let mut version = None;
    if may_call(&sql, "audit").await? {
        version = Some(read_catalog_version(&sql).await?);
    }
    let mut next = (version.is_some() && version != audited).then_some(0_u32);
    while let Some(after) = next {
        let row = sql.query_one(AUDIT_BATCH, &[&after]).await?;
        next = row.try_get("last")?;
        if row.try_get("needs_repetition")? {
            version = None;
        }
    }
    sql.close().await?;
    Ok(version)
}
