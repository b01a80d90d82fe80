//! Gives each mapped table its conflict handling, and diverts the transactions to skip.

use std::sync::Arc;

use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_apply::mapping::{Mapped, Target};
use walbraid_apply::resolution::{Handling, Resolution, Uniqueness};
use walbraid_schemas::envelope::Part;

use super::RecordMapper;
use super::outlet::Outlet;
use crate::config::{Config, OnMissing};
use crate::control::conflicts::Skip;
use crate::error::Failure;

/// pg_partition_tree would lock every partition.
const ARE_IMMEDIATE: &str = "
WITH RECURSIVE tree (oid) AS (
    SELECT $1 UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid)
SELECT bool_and(indimmediate) FROM pg_index
WHERE indrelid = ANY (ARRAY(SELECT oid FROM tree)) AND (indisunique OR indisexclusion)";

/// Present if the subscriber's schema can hold conflicts.
pub(super) struct Detection {
    config: Arc<Config>,
    skips: Vec<Skip>,
}

impl RecordMapper {
    /// Enables conflict handling for the next epoch.
    pub(crate) fn detect_conflicts(&mut self, config: Arc<Config>, skips: Vec<Skip>) {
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
        client: &Client,
        target: &Target,
    ) -> Result<(), Failure> {
        let (Some(Detection { config, .. }), Ok(mapped)) = (&self.detection, target) else {
            return Ok(());
        };
        if mapped.is_parking() || mapped.is_excluded() {
            return Ok(());
        }
        let (relation, settings) = (mapped.relation(), &self.rules.options.conflicts);
        let rows = client
            .query_typed(ARE_IMMEDIATE, &[(&relation.oid, Type::OID)])
            .await?;
        let are_immediate = rows.first().map(|row| row.try_get::<_, Option<bool>>(0));
        let uniqueness = match are_immediate.transpose()?.flatten() {
            None => Uniqueness::None,
            Some(true) => Uniqueness::Immediate,
            Some(false) => Uniqueness::Deferrable,
        };
        let on_missing = match config.apply.on_missing {
            OnMissing::Skip => Resolution::Skip,
            OnMissing::Error => Resolution::Error,
        };
        let rules = settings.rules_for(&relation.schema, &relation.name);
        let skew_ms = u64::try_from(settings.max_clock_skew.as_millis()).unwrap_or(u64::MAX);
        mapped.set_handling(Handling::new(
            &config.stream,
            rules,
            on_missing,
            skew_ms,
            uniqueness,
        ));
        Ok(())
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
        outlet: &Outlet,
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
