//! Finds out whether something decodes the subscriber's own changes, which forbids folding.
//!
//! The answer holds for the whole database: a slot does not name its publications, some plugins
//! need none, and a table can join one at any time. An outdated answer costs only a rerun, because
//! each folded transaction evaluates the condition again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::config::ReplicationSettings;
use tokio_postgres::Client;
use walbraid_reader::error::Failure;
use walbraid_schemas::sql::quote::literal;
use walbraid_wire::Sql;

use super::session::Session;

/// Longer than the interval of the mapper's check, so that mapping a table needs no query.
const AGE_MAX: Duration = Duration::from_secs(2);

/// Whether the database had a reader when a session last looked.
#[derive(Clone, Debug)]
pub struct ReaderState {
    /// The SQL condition that holds if it has one.
    pub(crate) condition: Arc<str>,
    /// The condition's value.
    pub has_reader: bool,
    read_at: Instant,
}

impl ReaderState {
    /// Reads the state, and keeps it with the session.
    pub async fn read(
        session: &Session,
        replication: &ReplicationSettings,
    ) -> Result<Self, Failure> {
        *session.reader_state.lock().await = None;
        Self::read_cached(session, replication).await
    }

    /// The state that the session has kept, or a new one if that is old.
    pub(crate) async fn read_cached(
        session: &Session,
        replication: &ReplicationSettings,
    ) -> Result<Self, Failure> {
        let mut kept = session.reader_state.lock().await;
        if let Some(state) = kept.as_ref()
            && state.read_at.elapsed() < AGE_MAX
        {
            return Ok(state.clone());
        }
        let condition = build_condition(&replication.conflicts.feedback_slots);
        let select = format!("SELECT WHERE {condition}");
        let statement = Sql::prepare_once(session, &select).await?;
        let rows = Client::query(session, &statement, &[]).await?;
        let state = Self {
            condition: condition.into(),
            has_reader: !rows.is_empty(),
            read_at: Instant::now(),
        };
        *kept = Some(state.clone());
        Ok(state)
    }
}

/// The slots of two-way peers, write watches and table copies ignore the applied changes. A logical
/// slot on a standby shows only as the `catalog_xmin` of that standby's physical slot.
fn build_condition(feedback_slots: &[String]) -> String {
    let peers = Vec::from_iter(feedback_slots.iter().map(|slot| literal(slot))).join(", ");
    format!(
        "EXISTS (SELECT FROM pg_catalog.pg_replication_slots WHERE CASE slot_type
            WHEN 'physical' THEN catalog_xmin IS NOT NULL
                AND EXISTS (SELECT FROM pg_catalog.pg_publication)
            ELSE database = pg_catalog.current_database()
                AND slot_name::text <> ALL (ARRAY[{peers}]::text[])
                AND NOT (plugin = 'test_decoding' AND slot_name ~ '^walbraid_watch_')
                AND NOT (temporary AND slot_name ~ '^walbraid_copy_') END)"
    )
}
