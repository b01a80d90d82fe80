//! A migration that runs on the publisher during the load, and reaches the subscriber as DDL.

use tokio_postgres::error::SqlState;
use walbraid_admin::config::Config;
use walbraid_admin::servers::session::{self, OrStop};
use walbraid_schemas::{Stop, StopKind};

use crate::report::output::{block, line};

const STATEMENTS: [&str; 3] = [
    "ALTER TABLE customer ADD COLUMN tier text NOT NULL DEFAULT 'standard'",
    "CREATE INDEX customer_tier ON customer (tier)",
    "ALTER TABLE customer RENAME since TO joined_on",
];

/// Like a careful migration tool, it retries instead of keeping the shoppers waiting.
const SETTINGS: &str = "SET search_path = walbraid_demo; SET lock_timeout = 100";
const ATTEMPTS_MAX: usize = 100;

const IS_APPLIED: &str = "
SELECT to_regclass('walbraid_demo.customer_tier') IS NOT NULL AND count(*) = 2 FROM pg_attribute
WHERE attrelid = 'walbraid_demo.customer'::regclass AND attname IN ('tier', 'joined_on')";

/// Whether the demo can install the DDL capture, and its teardown would remove it.
pub(super) async fn is_possible(config: &Config) -> Result<bool, Stop> {
    let select = "
        SELECT current_setting('is_superuser')::bool AND NOT EXISTS (
            SELECT FROM pg_replication_slots
            WHERE database = current_database() AND slot_name <> $1)";
    let publisher = session::publisher(config, "walbraid demo").await?;
    let slot = &config.producer.publisher.slot;
    let row = publisher.fetch_one(select, &[slot]).await?;
    let is_possible: bool = row.get(0);
    if !is_possible {
        line("no migration: it needs a superuser, and a publisher database without other slots");
    }
    Ok(is_possible)
}

/// Runs the statements in one transaction, on the publisher only.
pub(super) async fn run(config: &Config) -> Result<(), Stop> {
    line("        migration, on the publisher only:");
    for statement in STATEMENTS {
        line(format_args!("          {statement}"));
    }
    let publisher = session::publisher(config, "walbraid demo").await?;
    let (script, mut attempts) = (format!("{SETTINGS}; {}", STATEMENTS.join("; ")), 1);
    loop {
        match publisher.batch_execute(&script).await {
            Err(error)
                if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE)
                    && attempts < ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            outcome => return outcome.or_stop("publisher"),
        }
    }
}

/// Fails unless the drained subscriber has the migration.
pub(super) async fn confirm(config: &Config) -> Result<(), Stop> {
    let subscriber = session::subscriber(config, "walbraid demo").await?;
    let row = subscriber.fetch_one(IS_APPLIED, &[]).await?;
    if !row.get::<_, bool>(0) {
        let message = "the migration did not reach the subscriber";
        return Err(Stop::new(StopKind::Internal, message));
    }
    block("migration      replicated under load: a new column, an index and a rename");
    Ok(())
}
