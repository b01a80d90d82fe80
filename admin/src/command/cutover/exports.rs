//! The exports that continue on the new server: those of `--move-export`, and the stream's own
//! with `--reverse`.
//!
//! 1. The successor's file, slot and topics are created. Its state makes an exporter wait, and its
//!    topic has no first record. An abandoned attempt removes all this.
//! 2. Once the former export has passed the last write, it is sealed and its state is handed over.
//!    This precedes the reverse stream's first change, which it would export a second time.
//! 3. The successor's topic gets its first record, and the former export's stream is removed.
//!
//! Every step can be repeated. After the seal, a move can only be finished.

mod fitness;
pub(super) mod handover;
mod moved;
mod plan;

use walbraid_schemas::Stop;

pub(super) use self::plan::ExportMove;
use super::obstacle::{CutoverObstacle, add_new};
use super::{CutoverProcedure, exposure, readers};
use crate::config::Config;
use crate::servers::table_sync::copy_targets::list;
use crate::stream::export::{describe_marks, read_status};

const LSN_RESTARTS: &str = "note      events get the new server's source.lsn, which can be lower. \
    A sink that orders by it would keep old rows, so order by the Kafka offset";

impl CutoverProcedure<'_> {
    /// Finds the readers that stay behind, and the values that a continuing export would reveal.
    pub(super) async fn examine_readers(&self) -> Result<Vec<CutoverObstacle>, Stop> {
        let is_reversed = self.reverse.is_some();
        let mut continuing = Vec::from_iter(self.moves.iter().map(|one| &one.former));
        let finding =
            readers::find_obstacles(self.config, &self.publisher, is_reversed, &continuing);
        let mut found = Box::pin(finding).await?;
        for one in self.moves.iter().filter(|one| !one.is_own) {
            self.report_marks(&one.former).await;
        }
        self.report_marks(self.config).await;
        continuing.extend(is_reversed.then_some(self.config));
        if continuing.iter().any(|one| one.export.is_some()) {
            self.operator.report(LSN_RESTARTS);
        }
        for former in continuing {
            let finding = exposure::find_obstacles(former, &self.publisher, &self.subscriber);
            found.extend(Box::pin(finding).await?);
        }
        Ok(found)
    }

    /// Warns of an export's marks. Other checks report a state that cannot be read.
    async fn report_marks(&self, former: &Config) {
        if let Some(export) = &former.export
            && let Ok(Some(status)) = read_status(export).await
        {
            let marked = Vec::from_iter(describe_marks(&status).map(|(table, _)| table));
            if !marked.is_empty() {
                self.operator.report(&format!(
                    "warning   the events of {} may be incomplete. The status of export \"{}\" \
                     shows the remedy.",
                    list(&marked),
                    export.events.topic_prefix
                ));
            }
        }
    }

    /// Finds what would keep an export from moving. Changes nothing.
    pub(super) async fn rehearse_moves(&self, found: &mut Vec<CutoverObstacle>) {
        for one in &self.moves {
            match Box::pin(one.rehearse(self)).await {
                Ok(()) => self
                    .operator
                    .report(&format!("checked   the move of {one}")),
                Err(stop) => found.push(one.describe_problem("cannot move", &stop)),
            }
        }
    }

    /// Creates the successors. [`Self::renew_moves`] must follow.
    pub(super) async fn prepare_moves(&self) -> Result<(), Stop> {
        for one in &self.moves {
            Box::pin(one.prepare(self)).await?;
        }
        Ok(())
    }

    /// Checks the prepared successors, and follows the migrations so far. The caller must rule out
    /// later ones.
    pub(super) async fn renew_moves(&self, found: &mut Vec<CutoverObstacle>) {
        for one in &self.moves {
            if let Err(stop) = Box::pin(one.renew(self)).await {
                add_new(found, vec![one.describe_problem("cannot move", &stop)]);
            }
        }
    }
}
