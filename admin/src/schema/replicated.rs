//! Keeps `schema apply` out of the way of the schema changes that the stream replicates.
//!
//! A schema change that is still on its way would find its objects in a later state. One that is
//! applied after the publisher was described would look like a difference, and be undone.

use std::time::Duration;

use tokio_postgres::types::PgLsn;
use walbraid_consumer::ddl::DdlReport;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::control::schema;

use crate::config::Config;
use crate::servers::ddl::catch_up::{DDL_SCHEMA_VERSION, SettledComparison, read_last_change};
use crate::servers::ddl::reports;
use crate::servers::schema::{SchemaComparer, SchemaComparison};
use crate::servers::session::Session;

/// The state of DDL replication at the time of the first comparison.
pub(super) struct ReplicatedDdl {
    /// The reports of commands that the publisher's description includes.
    pub(super) reports: Vec<DdlReport>,
    /// Whether the stream was caught up, and its last schema change. `None` without replicated DDL.
    stream: Option<(bool, Option<PgLsn>)>,
}

impl ReplicatedDdl {
    /// Makes the first comparison. If DDL is replicated, a running stream must catch up first.
    pub(super) async fn compare(
        config: &Config,
        servers: &mut SchemaComparer,
        is_set_up: bool,
        timeout: Duration,
    ) -> Result<(SchemaComparison, Self), Stop> {
        let is_supported = schema::version(&servers.subscriber).await? >= Some(DDL_SCHEMA_VERSION);
        if !(config.consumer_options.replicates_ddl && is_set_up && is_supported) {
            let (reports, stream) = (reports::read(config, &servers.subscriber).await?, None);
            return Ok((servers.compare(config).await?, Self { reports, stream }));
        }
        let Some(settled) = SettledComparison::make(config, servers, timeout).await? else {
            let seconds = timeout.as_secs_f64();
            let message = format!("the stream did not catch up within {seconds} s");
            return Err(Stop::new(StopKind::WaitTimedOut, message)
                .detail("Schema changes may still be on their way, so nothing was changed.")
                .hint("Repeat the command once `walbraid wait` returns, or raise --timeout."));
        };
        let mut reports = reports::read(config, &servers.subscriber).await?;
        // Reports of later changes are not settled by this comparison.
        let now = read_last_change(config, &servers.subscriber).await?;
        if now != settled.last_change {
            reports.retain(|one| Some(PgLsn::from(one.commit_lsn.0)) <= settled.last_change);
        }
        let stream = Some((settled.is_caught_up, settled.last_change));
        Ok((settled.comparison, Self { reports, stream }))
    }

    /// Whether schema changes may still be on their way.
    pub(super) fn may_be_pending(&self) -> bool {
        matches!(self.stream, Some((false, _)))
    }

    pub(super) fn warn_of_pending(&self) {
        if self.may_be_pending() {
            tracing::warn!(
                event = "stream_not_running",
                hint = "If you can, start the stream first. If it stops at one of them later, \
                        pass over that transaction with `walbraid skip`.",
                "the stream is not running, so schema changes may still be on their way; they \
                 will find their objects in the publisher's latest state"
            );
        }
    }

    /// Fails if the consumer has applied a schema change since the first comparison.
    pub(super) async fn refuse_overtaken(
        &self,
        config: &Config,
        subscriber: &Session,
    ) -> Result<(), Stop> {
        match self.stream {
            Some((_, known)) if read_last_change(config, subscriber).await? != known => {
                let message = "the consumer applied a schema change while this command ran";
                Err(Stop::new(StopKind::SubscriberShape, message)
                    .detail("The remaining statements could undo it, so they were not run.")
                    .hint("Repeat the command."))
            }
            _ => Ok(()),
        }
    }
}
