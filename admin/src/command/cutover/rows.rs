//! Compares the rows for a cutover.
//!
//! A rehearsal and a switch read every table, because the applications still run. A plain cutover
//! must not keep them stopped for that. It relies on recent results for the tables that it cannot
//! compare again quickly.

use std::time::SystemTime;

use serde_json::{Value, json};
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind, Table};

use super::obstacle::{CutoverObstacle, describe_refusal};
use super::{CutoverProcedure, gate, unfinished};
use crate::command::verify::outcome::VerifyReport;
use crate::command::verify::{self, RequiredTables, UnequalTable, VerifySummary};
use crate::operator::options::diagnosis::{ObstacleKind, VerifyArgs};
use crate::text::count_of;
use crate::text::time::rfc3339;

const NOTHING_COMPARED: &str = "no table was compared. Check the tables with `walbraid verify \
    --table`.";

/// The comparison on which a verdict rests.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum RowEvidence {
    /// This command has not come that far.
    #[default]
    Unknown,
    /// `--no-verify` was given.
    Declined,
    /// No table could be compared.
    Missing,
    /// This command has read the tables.
    Fresh,
    /// Some tables were last compared at this time.
    Earlier(SystemTime),
}

impl RowEvidence {
    fn of(summary: &VerifySummary) -> Self {
        match summary.earlier_time {
            Some(time) => Self::Earlier(time),
            None if summary.postponed > 0 => Self::Unknown,
            None if summary.compared == 0 => Self::Missing,
            None => Self::Fresh,
        }
    }

    /// The sentence that qualifies a positive verdict.
    pub fn describe(self) -> Option<String> {
        match self {
            Self::Unknown | Self::Fresh => None,
            Self::Declined => Some("The rows were NOT compared (--no-verify).".to_owned()),
            Self::Missing => Some("The rows were NOT compared.".to_owned()),
            Self::Earlier(time) => Some(format!(
                "The largest tables were last compared at {}.",
                rfc3339(time)
            )),
        }
    }

    /// The names are stable.
    pub fn to_json(self) -> Value {
        let time = match self {
            Self::Earlier(time) => Some(rfc3339(time)),
            _ => None,
        };
        let is_compared = matches!(self, Self::Fresh | Self::Earlier(_));
        json!({
            "compared": (self != Self::Unknown).then_some(is_compared),
            "earlier_result": time,
        })
    }
}

/// The findings of [`CutoverProcedure::compare_rows`].
#[derive(Default)]
pub(super) struct RowFindings {
    pub(super) evidence: RowEvidence,
    pub(super) obstacles: Vec<CutoverObstacle>,
    pub(super) has_cleared_marks: bool,
}

impl CutoverProcedure<'_> {
    /// If an obstacle in `found` refuses the cutover whatever the result, this takes little time.
    pub(super) async fn compare_rows(
        &self,
        found: &[CutoverObstacle],
    ) -> Result<RowFindings, Stop> {
        use ObstacleKind::{Pending, Rows};
        let operator = self.operator;
        let mut findings = RowFindings::default();
        if !self.options.compares_rows() {
            operator.report("skipped   the comparison of rows (--no-verify)");
            findings.evidence = RowEvidence::Declined;
            return Ok(findings);
        }
        if found.iter().any(|one| one.kind == Pending) {
            operator.report("skipped   the comparison of rows, until the pending work is done");
            return Ok(findings);
        }
        let is_refused = found
            .iter()
            .any(|one| !one.is_about_rows() && !one.is_waived(&self.options.accepted));
        let required = if is_refused {
            RequiredTables::None
        } else if self.expects_writes() {
            RequiredTables::All
        } else {
            RequiredTables::Unproven
        };
        let options = VerifyArgs::with_timeout(self.options.timeout);
        let show = |report: &VerifyReport<'_>| (self.show_rows)(report, &options);
        // The comparison clears only the marks that exist before it. `prepare` reports a failure.
        gate::check_watch(self.config).await;
        let comparison = verify::compare_tables(self.config, &options, required, operator, &show);
        let summary = match Box::pin(comparison).await {
            Err(stop) if is_refused => {
                operator.report(&format!(
                    "skipped   the comparison of rows: {}",
                    stop.message
                ));
                return Ok(findings);
            }
            Err(stop) if stop.kind == StopKind::Publication => {
                let text = format!("no table was compared: {}", describe_refusal(stop));
                findings.obstacles = vec![CutoverObstacle::new(Rows, "", text)];
                findings.evidence = RowEvidence::Missing;
                return Ok(findings);
            }
            summary => summary?,
        };
        let postponed = count_of(summary.postponed, "table");
        if let Some(time) = summary.earlier_time.map(rfc3339) {
            operator.report(&format!(
                "equal     at {time}, and not read again: {postponed}"
            ));
        } else if summary.postponed > 0 {
            operator.report(&format!(
                "skipped   the comparison of {postponed}, until no other obstacle is left"
            ));
        }
        findings.evidence = RowEvidence::of(&summary);
        findings.has_cleared_marks = summary.has_cleared_marks;
        findings.obstacles = self.list_unmirrored();
        // `prepare` reports the gaps.
        let unequal = summary.unequal.into_iter();
        let unequal = unequal.filter(|one| one.is_different || !one.is_gap);
        findings.obstacles.extend(unequal.map(describe_unequal));
        if findings.evidence == RowEvidence::Missing && findings.obstacles.is_empty() {
            let obstacle = CutoverObstacle::new(Rows, "", NOTHING_COMPARED);
            findings.obstacles.push(obstacle);
        }
        Ok(findings)
    }

    /// The tables that the comparison skips.
    fn list_unmirrored(&self) -> Vec<CutoverObstacle> {
        let mut found = Vec::new();
        for published in self.tables.iter().filter(|table| !table.is_mirrored()) {
            let Table { schema, name, .. } = published.table();
            if !self.config.consumer.replication.excludes(schema, name) {
                let name = quote::readable(schema, name);
                let text = format!(
                    "table {name} was not compared, because its publication omits INSERT, UPDATE \
                     or DELETE. Check it with `walbraid verify --table`."
                );
                found.push(CutoverObstacle::new(ObstacleKind::Rows, name, text));
            }
        }
        found
    }
}

fn describe_unequal(table: UnequalTable) -> CutoverObstacle {
    let name = table.name;
    let text = match table.error.filter(|_| !table.is_gap) {
        Some(stop) => format!("table {name} was not compared: {}", describe_refusal(stop)),
        None if table.is_as_intended => format!(
            "table {name} has all published rows, but also further ones on the subscriber. Accept \
             this if they are another writer's, or are kept on purpose."
        ),
        None => unfinished::describe_difference(&name),
    };
    CutoverObstacle::new(ObstacleKind::Rows, name, text)
}
