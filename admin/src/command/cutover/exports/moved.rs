//! Creates, starts and removes the streams of one moved export.

use walbraid_schemas::{Lsn, Stop};

use super::ExportMove;
use super::handover::{hand_over, is_live, record_baseline};
use crate::command::clean_up::record_moved;
use crate::command::cutover::obstacle::CutoverObstacle;
use crate::command::cutover::reverse::publication::ReversePublication;
use crate::command::cutover::reverse::removal::{remove_ended, tear_down_when_idle};
use crate::command::cutover::writes::LateWrites;
use crate::command::cutover::{APPLICATION, CutoverProcedure};
use crate::command::setup::reversal;
use crate::command::teardown::report::TeardownReport;
use crate::operator::Operator;
use crate::operator::options::TeardownArgs;
use crate::servers::session::{self, Session};
use crate::stream::export::read_seal;

impl ExportMove {
    /// Whether an earlier command has sealed the export for this successor.
    pub(super) async fn is_decided(&self) -> Result<bool, Stop> {
        let seal = read_seal(&self.former).await?;
        let topic = seal.and_then(|seal| seal.successor_topic);
        Ok(topic.as_ref() == Some(&self.successor.producer.kafka.topic))
    }

    /// Writes the file first, so that `teardown` can remove whatever an interrupted cutover leaves.
    pub(super) async fn prepare(&self, cutover: &CutoverProcedure<'_>) -> Result<(), Stop> {
        if self.is_decided().await? {
            return Ok(());
        }
        let operator = cutover.operator;
        // The slot of a killed attempt has changes that the former export has exported since.
        Box::pin(self.remove_prepared(operator)).await?;
        self.file.create()?;
        if self.is_own {
            let new = session::primary(&self.successor, APPLICATION).await?;
            let publication = ReversePublication::of(&self.successor);
            Box::pin(publication.create(cutover.config, &cutover.publisher, &new)).await?;
        }
        operator.report(&format!("creating  the stream of {self} on the new server"));
        record_baseline(&self.successor).await?;
        reversal::prepare(&self.successor, cutover.options.timeout, operator).await
    }

    /// The position of the successor's slot. Fails if the slot has been lost.
    pub(in crate::command::cutover) async fn require_slot(
        &self,
        new: &Session,
    ) -> Result<Lsn, Stop> {
        reversal::require_slot(&self.successor, new, &self.to_string()).await
    }

    /// Seals the export, and lets the successor continue with the commits after `start`.
    pub(in crate::command::cutover) async fn finish(
        &self,
        start: Lsn,
        late: Option<&LateWrites>,
        operator: &'static dyn Operator,
    ) -> Result<Option<CutoverObstacle>, Stop> {
        self.file.complete()?;
        hand_over((&self.former, &self.successor), start, late).await?;
        let defect = Box::pin(reversal::finish_export(&self.successor, start, operator)).await?;
        for note in &self.file.notes {
            operator.report(&format!("note      {note}"));
        }
        let run = self.file.name_command("run");
        operator.report(&format!("moved     {self}; start it with `{run}`"));
        let hint = format!("`{}` shows the remedy.", self.file.name_command("status"));
        Ok(defect.map(|stop| self.describe_problem("cannot continue", &stop.hint(hint))))
    }

    /// Removes whatever [`Self::prepare`] has made, unless the export has been sealed for it.
    pub(in crate::command::cutover) async fn remove_prepared(
        &self,
        operator: &dyn Operator,
    ) -> Result<(), Stop> {
        if self.is_decided().await? || is_live(&self.successor).await? {
            return Ok(());
        }
        let mut report = TeardownReport::default();
        tear_down_when_idle(&self.successor, &TeardownArgs::of_reversal(), &mut report).await?;
        if self.file.remove() || !report.removed.is_empty() {
            operator.report(&format!(
                "removed   the preparations for the move of {self}"
            ));
        }
        Ok(())
    }

    /// Removes the sealed export's stream, unless that also has a subscriber.
    pub(in crate::command::cutover) async fn remove_former(&self, operator: &dyn Operator) {
        if !self.is_own && self.former.lone_export().is_some() {
            let recorded = self
                .record_path()
                .and_then(|path| record_moved(&self.forward_path, path));
            if let Err(stop) = recorded {
                let teardown = self.name_former_command("teardown");
                operator.report(&format!(
                    "note      {}. The clean-up also needs `{teardown}`.",
                    stop.message
                ));
            }
            let remedy = format!("run `{}`", self.name_former_command("teardown --yes"));
            remove_ended(
                &self.former,
                &TeardownArgs::of_reversal(),
                &remedy,
                operator,
            )
            .await;
        }
    }
}
