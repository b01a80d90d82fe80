//! Gives each mapped table its conflict handling, and diverts the transactions to skip.

use std::sync::Arc;

use walbraid_apply::mapping::{Mapped, Target};
use walbraid_schemas::envelope::Part;

use super::RecordMapper;
use super::outlet::MapperOutlet;
use crate::config::Config;
use crate::conflicts::SkipRequest;
use crate::error::Failure;
use crate::subscriber::catalog::Session;
use crate::subscriber::target::set_handling;

/// Present if the subscriber's schema can hold conflicts.
pub(super) struct Detection {
    config: Arc<Config>,
    skips: Vec<SkipRequest>,
}

impl RecordMapper {
    /// Enables conflict handling for the next epoch.
    pub(crate) fn detect_conflicts(&mut self, config: Arc<Config>, skips: Vec<SkipRequest>) {
        if self
            .detection
            .replace(Detection { config, skips })
            .is_none()
        {
            self.known.forget();
        }
    }

    pub(super) async fn add_handling(
        &self,
        session: &Session,
        target: &Target,
    ) -> Result<(), Failure> {
        let (Some(Detection { config, .. }), Ok(mapped)) = (&self.detection, target) else {
            return Ok(());
        };
        if mapped.is_parking() || mapped.is_excluded() {
            return Ok(());
        }
        set_handling(session, config, &self.rules.options, mapped).await
    }

    /// The stream's name, if the part belongs to a transaction to skip.
    pub(super) fn skipped_in(&self, part: &Part) -> Option<String> {
        let Detection { config, skips } = self.detection.as_ref()?;
        skips
            .iter()
            .any(|skip| skip.covers(part))
            .then(|| config.stream.clone())
    }

    /// Replaces the part's targets by ones that store its changes.
    pub(super) async fn divert(
        &mut self,
        stream: &str,
        part: &Part,
        targets: &mut [Target],
        outlet: &MapperOutlet,
    ) -> Result<(), Failure> {
        if part.number == 0 {
            tracing::info!(
                stream,
                xid = part.xid,
                "skipping a transaction as requested"
            );
        }
        for (wanted, target) in part.tables.iter().zip(targets) {
            if !target.as_ref().is_ok_and(|mapped| mapped.is_excluded()) {
                let table = self.tables.get(wanted, &outlet.stop, &self.metrics).await?;
                *target = Ok(Arc::new(Mapped::skipped(&table, stream)));
            }
        }
        Ok(())
    }
}
