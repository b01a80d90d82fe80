//! Applies a schema change's policies, privileges, row-level security and comments.
//!
//! No role may read more on the subscriber than on the publisher. A restriction that cannot be
//! applied therefore stops the stream, while anything else is reported.

mod holders;
mod outdated;

use walbraid_catalog::{AccessHolders, AccessPlanner, CommandPlan, CommandPlanner};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use self::holders::read_holders;
use super::describe::describe_subjects;
use super::reports::DdlReport;
use super::schema_change::ChangeApplier;

/// The subscriber's state before the other steps of a command.
pub(super) struct AccessBaseline {
    holders: AccessHolders,
    /// The number of the transaction's reports.
    reports: usize,
}

impl ChangeApplier<'_> {
    pub(super) async fn prepare_access(
        &self,
        command: &CommandPlanner<'_>,
    ) -> Result<AccessBaseline, Failure> {
        let names = AccessPlanner::new(command).list_names();
        let mut holders = read_holders(self.session, names).await?;
        holders.retain(|one, _| {
            let name = TableName::new(one.schema.as_str(), one.name.as_str());
            !self.provisional.contains(&name)
        });
        let reports = self.reports.len();
        Ok(AccessBaseline { holders, reports })
    }

    pub(super) async fn apply_access(
        &mut self,
        command: &CommandPlanner<'_>,
        baseline: AccessBaseline,
    ) -> Result<(), Failure> {
        let session = self.session;
        let mut planner = AccessPlanner::new(command);
        planner.set_before(baseline.holders);
        let mut holders = read_holders(session, planner.list_names()).await?;
        let stale = planner.find_stale(&holders, |label| {
            let object = DdlReport::new("", label, "", self.commit_lsn).object;
            (self.reports[baseline.reports..].iter()).any(|one| one.object == object)
        });
        if command.has_policies() {
            let target = describe_subjects(session, self.change, &[]).await?;
            let plan = command.plan_policies(&target);
            self.run_plan(&plan.map_err(Failure::Definite)?).await?;
            holders = read_holders(session, planner.list_names()).await?;
        }
        self.close_outdated(stale).await?;
        self.restrict_access(&planner, &mut holders).await?;
        self.run_plan(&planner.plan_rest(&holders)).await
    }

    /// Runs the restrictions, updates `holders`, and checks that none is left.
    async fn restrict_access(
        &mut self,
        planner: &AccessPlanner<'_>,
        holders: &mut AccessHolders,
    ) -> Result<(), Failure> {
        let plan_for = |holders: &_| {
            planner
                .plan_restrictions(holders)
                .map_err(Failure::Definite)
        };
        let steps = Vec::from_iter(plan_for(holders)?.into_iter().map(|one| one.step));
        if steps.is_empty() {
            return Ok(());
        }
        let plan = CommandPlan {
            steps,
            ..CommandPlan::default()
        };
        self.run_plan(&plan).await?;
        *holders = read_holders(self.session, planner.list_names()).await?;
        for left in plan_for(holders)? {
            let (object, statement) = (&left.step.object, left.step.statements.concat());
            if left.hides_rows {
                return Err(refuse_restriction(&object.text, &statement));
            }
            let reason = "the apply role does not own it, or cannot act as the grantor";
            self.report(&object.to_aspect("the revocations on"), reason);
        }
        Ok(())
    }
}

fn refuse_restriction(object: &str, statement: &str) -> Failure {
    let message = format!("cannot restrict access to {object} as the publisher did");
    let stop = Stop::new(StopKind::SubscriberShape, message)
        .detail(format!(
            "A role would read rows that the publisher hides from it. Statement: {statement};"
        ))
        .hint(
            "Run the statement on the subscriber as the object's owner, or as the grantor of the \
             privilege. The apply role can restrict only its objects.",
        );
    Failure::Definite(stop)
}
