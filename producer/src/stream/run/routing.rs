//! Passes events through the router, and keeps the router's keys current.
//!
//! pgoutput describes a table again after any DDL on it, including a new index or foreign key. The
//! catalog is then checked before the next change.

mod recovery;

use std::collections::HashSet;

use walbraid_decode::route::{KEYS_MAX_DEFAULT, Router};
use walbraid_decode::{Event, Relation};
use walbraid_schemas::envelope::lanes::{Layout, Rules};
use walbraid_schemas::{LinkKind, Lsn, TableRef};

use self::recovery::{HistoryRecovery, RoutingPlan};
use super::ReplicationLoop;
use crate::claim::plan::ClaimPlan;
use crate::claim::steps::ClaimSteps;
use crate::error::ProducerFailure;
use crate::source::keys::KeyCatalog;

/// The routing state of one claim.
pub(crate) struct RoutingState {
    router: Router,
    /// May replace `router` and `catalog` before the first event.
    recovery: Option<HistoryRecovery>,
    rules: Rules,
    catalog: KeyCatalog,
    /// Shapes that wait for the catalog.
    shapes: Vec<(Relation, TableRef)>,
    tables: HashSet<u32>,
    is_stale: bool,
    commit_lsn: Lsn,
}

impl RoutingState {
    /// Prepares routing before the lanes are claimed.
    pub(crate) fn plan(steps: &ClaimSteps<'_>, plan: Option<&ClaimPlan>) -> Option<RoutingPlan> {
        plan.map(|plan| RoutingPlan::new(steps, plan))
    }

    fn new(layout: Layout, rules: Rules, last_link_lsn: Lsn) -> Self {
        Self {
            router: Router::new(layout, rules.clone(), last_link_lsn, KEYS_MAX_DEFAULT),
            recovery: None,
            rules,
            catalog: KeyCatalog::default(),
            shapes: Vec::new(),
            tables: HashSet::new(),
            is_stale: true,
            commit_lsn: Lsn::INVALID,
        }
    }

    /// Notes that a table may have been described again.
    pub(super) fn described(&mut self) {
        self.is_stale = true;
    }

    pub(super) fn register(&mut self, relation: &Relation, reference: TableRef) {
        let table = &relation.table;
        if !self.tables.insert(relation.oid) {
            self.catalog.invalidate();
        } else if let Some(key) = self.rules.key_of(&table.schema, &table.name)
            && table.columns.iter().all(|column| column.name != key)
        {
            let name = relation.qualified_name();
            tracing::info!(
                event = "routing_key_missing",
                "table {name} has no published column \"{key}\"; routing it by table"
            );
        }
        self.shapes.push((relation.clone(), reference));
        self.described();
    }
}

impl ReplicationLoop<'_> {
    /// Encodes an event and writes the parts that it completes.
    pub(super) async fn write(&mut self, event: Event<'_>) -> Result<(), ProducerFailure> {
        let Some(routing) = &mut self.routing else {
            self.encoder.push(event, &mut self.parts)?;
            for mut part in self.parts.drain(..) {
                if self.ddl.is_in_link {
                    part.part.kind = LinkKind::Ddl;
                }
                self.lane.part(part, None).await?;
            }
            return Ok(());
        };
        if let Some(recovery) = routing.recovery.take() {
            let finishing = Box::pin(self.shutdown.run_until_cancelled(recovery.finish()));
            if let Some(recovered) = finishing.await.ok_or(ProducerFailure::Shutdown)? {
                (routing.router, routing.catalog) = recovered;
            }
        }
        match &event {
            Event::Begin(begin) => routing.commit_lsn = begin.commit_lsn,
            Event::Change(_) if routing.is_stale => {
                let reading = Box::pin(routing.catalog.refresh(self.publisher, routing.commit_lsn));
                let reading = tokio::time::timeout(self.loop_config.silence, reading);
                let read = self.shutdown.run_until_cancelled(reading).await;
                let lost = Err(walbraid_wire::Error::Closed { source: None });
                let keys = read.ok_or(ProducerFailure::Shutdown)?.unwrap_or(lost);
                if let Some(keys) = keys? {
                    routing.router.set_catalog(keys);
                }
                for (relation, table) in routing.shapes.drain(..) {
                    routing.router.register(&relation, table);
                }
                routing.is_stale = false;
            }
            _ => {}
        }
        routing.router.push(&event);
        self.encoder.push(event, &mut self.parts)?;
        if routing.router.lane().is_some() {
            for mut part in self.parts.drain(..) {
                let info = routing.router.describe(&part);
                if self.ddl.is_in_link {
                    part.part.kind = LinkKind::Ddl;
                }
                self.lane.part(part, Some(info)).await?;
            }
        }
        Ok(())
    }
}
