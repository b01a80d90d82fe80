//! Keeps a schema change from giving an untrusted role code that runs while rows are applied.
//!
//! That can happen in two ways. An expression of a trusted owner can call such a role's function.
//! Or the role can define a function or view that existing row code uses, perhaps only by name.

use walbraid_catalog::{CommandPlanner, TRUST_HINT, label_subject};
use walbraid_reader::error::Failure;
use walbraid_schemas::sandbox::PINNED_SEARCH_PATH;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::written_tables;
use walbraid_subscriber::row_code::{CodeSearch, has_called_routines, select_search_path};
use walbraid_subscriber::store::table_sync::filled;

use super::schema_change::ChangeApplier;

/// The search path under which row code finds the application's names.
pub(super) async fn read_row_path(
    session: &Session,
    trusted: &[String],
    expects_calls: bool,
) -> Result<String, Failure> {
    if !expects_calls && !has_called_routines(session).await? {
        return Ok(PINNED_SEARCH_PATH.to_owned());
    }
    let select = select_search_path(trusted, true);
    let row = session.query_typed_one(&select, &[]).await?;
    Ok(row.try_get("path")?)
}

impl ChangeApplier<'_> {
    /// Tells the planner which of the trusted owners' calls lead to an untrusted role's code.
    pub(super) async fn examine_calls(
        &mut self,
        planner: &mut CommandPlanner<'_>,
    ) -> Result<(), Failure> {
        let calls = planner.list_trusted_calls();
        if calls.is_empty() {
            return Ok(());
        }
        let mut trusted = self.trusted_roles.to_vec();
        let superusers = self.change.subjects.iter().filter(|one| one.is_superuser);
        trusted.extend(superusers.map(|one| one.owner.clone()));
        for function in calls {
            let search = CodeSearch {
                functions: std::slice::from_ref(function),
                ..CodeSearch::default()
            };
            let found = search.find_untrusted(self.session, &trusted).await?;
            if let Some(code) = found.into_iter().next() {
                planner.distrust_call(function, code.owner);
            }
        }
        self.row_path = read_row_path(self.session, self.trusted_roles, true).await?;
        Ok(())
    }

    /// Fails if the command has given row code to an untrusted owner. Nothing has run it yet.
    pub(super) async fn refuse_new_row_code(
        &self,
        planner: &CommandPlanner<'_>,
    ) -> Result<(), Failure> {
        let (session, stream) = (self.session, &self.context.config.stream);
        let subjects = planner.list_untrusted_code();
        if subjects.is_empty() || !has_called_routines(session).await? {
            return Ok(());
        }
        let mut relations = filled::list_relations(session, stream).await?;
        let (_, written) = written_tables(session, stream).await?.unwrap_or_default();
        relations.extend(written);
        let search = CodeSearch {
            relations: &relations,
            has_triggers: true,
            ..CodeSearch::default()
        };
        let found = search.find_untrusted(session, self.trusted_roles).await?;
        let reached = subjects.into_iter().find(|subject| {
            (found.iter()).any(|code| code.schema == subject.schema && code.name == subject.name)
        });
        let Some(subject) = reached else {
            return Ok(());
        };
        let message = format!(
            "{} is not replicated, because role {} is not in ddl.trusted_roles",
            label_subject(subject),
            subject.owner
        );
        let detail = "A constraint, index, default, domain or replica trigger uses it, so it would \
            run with the privileges of the apply role.";
        let stop = Stop::new(StopKind::SubscriberShape, message);
        Err(Failure::Definite(stop.detail(detail).hint(TRUST_HINT)))
    }
}
