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

use walbraid_producer::inspect;
use walbraid_schemas::Stop;

use self::handover::await_export;
pub(super) use self::plan::ExportMove;
use super::obstacle::{CutoverObstacle, add_new};
use super::unreplicated::UnreplicatedData;
use super::{CutoverProcedure, exposure, is_clear, readers};
use crate::config::Config;
use crate::servers::copies::copy_targets::list;
use crate::servers::session::OrStop;
use crate::stream::export::{describe_marks, read_status};

const STREAM_STAYS: &str = "note      until you tear this stream down, a later write on the old \
    server reaches the new one, and is exported from there without its logical messages";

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

    /// Moves the exports of a cutover that neither switches nor reverses.
    pub(super) async fn move_exports(
        &self,
        unreplicated: &UnreplicatedData,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        if !self.moves.is_empty() {
            Box::pin(self.drain_and_move(unreplicated, found)).await?;
            if self.is_clear(found) {
                self.remove_former_exports().await;
                self.operator.report(STREAM_STAYS);
            }
        }
        Ok(())
    }

    /// Without a switch: checks for writes a last time, and moves the exports if there is none.
    pub(super) async fn drain_and_move(
        &self,
        unreplicated: &UnreplicatedData,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        let mut outcome = Box::pin(self.prepare_and_drain(unreplicated, found)).await;
        if !is_clear(found, &self.options.accepted, &outcome) {
            for one in &self.moves {
                outcome = outcome.and(Box::pin(one.remove_prepared(self.operator)).await);
            }
            return outcome;
        }
        for one in &self.moves {
            // Nothing was applied since the slot was created, and it stays there until the start.
            let start = one.require_slot(&self.subscriber).await?;
            found.extend(Box::pin(one.finish(start, None, self.operator)).await?);
        }
        Ok(())
    }

    async fn prepare_and_drain(
        &self,
        unreplicated: &UnreplicatedData,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        self.prepare_moves().await?;
        self.renew_moves(found).await;
        // A logical message is no write, but its export must have it.
        let end = (inspect::committed_lsn(&self.publisher).await).or_stop("publisher")?;
        let own = self.reverse.as_ref().map(|_| self.config);
        for former in self.moves.iter().map(|one| &one.former).chain(own) {
            await_export(former, &self.publisher, end, self.options.timeout).await?;
        }
        self.drain(found).await?;
        self.recheck_unreplicated(unreplicated, found).await
    }

    /// Names the exports that have left the old server although the cutover has failed.
    pub(super) async fn report_decided_moves(&self) {
        for one in &self.moves {
            let verb = match Box::pin(one.is_decided()).await {
                Ok(false) => continue,
                Ok(true) => "has",
                Err(_) => "may have",
            };
            self.operator.report(&format!(
                "warning   {one} {verb} left the old server already. A write there is then \
                 exported only while this stream applies it, and without its logical messages. \
                 Keep the applications stopped, finish the cutover, and run `{}`.",
                one.file.name_command("run")
            ));
        }
    }

    pub(super) async fn remove_former_exports(&self) {
        for one in &self.moves {
            Box::pin(one.remove_former(self.operator)).await;
        }
    }
}
