//! The state of the standby of `publisher.standby_url`, in each form of a report.

use indicatif::HumanBytes;
use serde_json::{Value, json};
use walbraid_producer::inspect;
use walbraid_producer::source::standby_server;
use walbraid_schemas::Stop;
use walbraid_schemas::error::Reason;
use walbraid_schemas::error::finding::{Finding, Standing};
use walbraid_wire::STANDBY_SERVER;

use crate::config::Config;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::startup::refusal::PATIENCE;

/// Queries the standby for a few seconds at most.
pub(super) async fn ask_promptly<T>(
    query: impl Future<Output = Result<T, Stop>>,
) -> Result<T, Stop> {
    let hint = "Check the standby and \"publisher.standby_url\".";
    super::limit_query(STANDBY_SERVER, hint, query).await
}

/// The standby that serves the copies, and perhaps the slot.
#[derive(Default)]
pub struct StandbyReport {
    pub(super) has_slot: bool,
    /// The WAL that it has not replayed. `None` if it cannot be used at all.
    pub(super) replay_lag_bytes: Option<u64>,
    /// The errors and the warnings.
    pub(super) findings: Vec<Finding>,
}

impl StandbyReport {
    /// `None` without a standby, or if the primary does not answer. Another part reports that.
    pub(super) async fn read(config: &Config) -> Option<Self> {
        let connect = &config.producer.publisher.connect;
        connect.standby()?;
        let primary = tokio::time::timeout(PATIENCE, session::primary(config, "walbraid status"));
        let primary = primary.await.ok()?.ok()?;
        let mut report = Self {
            has_slot: connect.slot_standby().is_some(),
            ..Self::default()
        };
        let examined = ask_promptly(report.examine(config, &primary)).await;
        if let Err(stop) = examined {
            (report.findings).push(Finding::error("standby: connection", stop));
        }
        Some(report)
    }

    async fn examine(&mut self, config: &Config, primary: &Session) -> Result<(), Stop> {
        // If the slot is on an unreachable standby, this error has the hint for a lost one.
        primary.slot_server().await?;
        let Some(standby) = primary.standby().await? else {
            return Ok(());
        };
        let (end, _) = inspect::wal_position(primary).await.or_stop("publisher")?;
        let replayed = standby_server::read_replay_lsn(standby).await;
        let replayed = replayed.or_stop(standby.server())?;
        self.replay_lag_bytes = Some(end.0.saturating_sub(replayed.0));
        self.findings = standby_server::standby_findings(primary, &config.producer.publisher).await;
        (self.findings).retain(|finding| !matches!(finding.standing, Standing::Good(_)));
        Ok(())
    }

    /// For example "serves the copies, 16 B of WAL not replayed".
    pub fn describe(&self) -> String {
        let duty = match self.has_slot {
            true => "serves the copies and the slot",
            false => "serves the copies",
        };
        match self.replay_lag_bytes {
            Some(bytes) => format!("{duty}, {} of WAL not replayed", HumanBytes(bytes)),
            None => format!("{duty}, but is unavailable"),
        }
    }

    /// The errors, each of which makes the stream unhealthy.
    pub(super) fn list_errors(&self) -> Vec<Reason> {
        let stops = self.findings.iter().filter_map(Finding::stop);
        Vec::from_iter(stops.map(Reason::from))
    }

    /// The warnings, such as a paused replay.
    pub fn list_warnings(&self) -> Vec<Reason> {
        let warnings = self.findings.iter().filter(|one| one.stop().is_none());
        Vec::from_iter(warnings.map(super::describe_finding))
    }

    /// Blames this standby if it has not replayed most of the slot's backlog.
    pub(super) fn explain_lag(&self, backlog_bytes: u64) -> Option<Reason> {
        let is_cause = |bytes: &u64| self.has_slot && *bytes > backlog_bytes / 2;
        let size = HumanBytes(self.replay_lag_bytes.filter(is_cause)?);
        Some(Reason {
            hint: Some("Check the standby's replay and its connection to the primary.".to_owned()),
            ..Reason::of(format!("the standby has not replayed {size} of WAL"))
        })
    }

    /// The names are stable.
    pub(super) fn to_json(&self) -> Value {
        json!({
            "has_slot": self.has_slot,
            "replay_lag_bytes": self.replay_lag_bytes,
            "problems": Vec::from_iter(self.findings.iter().map(|one| one.parts().0)),
        })
    }
}
