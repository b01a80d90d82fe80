//! Follows the publisher's refreshes of materialized views.
//!
//! A quick refresh runs in the publisher's transaction, so it reads the same rows. Any other
//! becomes a report, and the loader runs it beside the stream, on the rows of that moment. A view
//! whose refresh fails is left unpopulated, so that nobody reads its former rows.

use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::ddl::SchemaChange;
use walbraid_subscriber::database::savepoint::attempt;
use walbraid_subscriber::materialized_views::requests::{find_view, forget_failures, refresh};
use walbraid_subscriber::materialized_views::{MaterializedView, RefreshManner};
use walbraid_subscriber::store::reports::{DdlReport, clear_reports, read_reports};

use super::schema_change::ChangeApplier;

/// The longest that one refresh holds up the rows.
const LIMIT_TIME: &str = "SAVEPOINT refresh; SET LOCAL statement_timeout = 1000";

/// The views that a command has filled, as requests.
fn list_filled(change: &SchemaChange, commit_lsn: Lsn) -> Vec<DdlReport> {
    let created = change.subjects.iter().filter(|subject| {
        let is_populated =
            (subject.objects.iter()).all(|one| !one.notes.contains_key("unpopulated"));
        subject.kind == "MATERIALIZED VIEW" && subject.is_new && is_populated
    });
    Vec::from_iter(created.map(|view| DdlReport::of_refresh(&view.schema, &view.name, commit_lsn)))
}

impl ChangeApplier<'_> {
    /// Repeats or requests the command's refreshes.
    pub(super) async fn follow_refreshes(&mut self) -> Result<(), Failure> {
        let (session, change) = (self.session, self.change);
        let stream = &self.context.config.stream;
        let mut requests = list_filled(change, self.commit_lsn);
        for command in &change.reports {
            let request = DdlReport::of_command(&change.tag, command, self.commit_lsn);
            if !request.is_refresh() {
                continue;
            }
            self.reports.retain(|one| !one.is_failure_of(&request));
            if !command.is_unpopulated {
                requests.push(request);
            } else if let Some(view) = find_view(session, &request).await? {
                let is_replaced =
                    |one: &DdlReport| one.is_refresh() && one.subject() == request.subject();
                self.reports.retain(|one| !is_replaced(one));
                let mut stored = read_reports(session, stream).await?;
                stored.retain(|one| is_replaced(one) || one.is_failure_of(&request));
                attempt(session, &view.close_sql()).await?;
                clear_reports(session, stream, &stored).await?;
            }
        }
        for request in requests {
            if let Some(view) = find_view(session, &request).await?
                && !self.refresh_at_once(&view, &request).await?
            {
                self.reports.push(request);
            }
        }
        Ok(())
    }

    /// Returns false if the refresh must wait for copies or other views, or takes too long.
    async fn refresh_at_once(
        &mut self,
        view: &MaterializedView,
        request: &DdlReport,
    ) -> Result<bool, Failure> {
        let (session, stream) = (self.session, &self.context.config.stream);
        let stored = read_reports(session, stream).await?;
        let mut reports = stored.iter().chain(self.reports.iter());
        if self.copies.has_unready() || reports.any(DdlReport::is_refresh) {
            return Ok(false);
        }
        let manner = RefreshManner {
            zone: Some(&self.change.zone),
            is_concurrent: false,
        };
        session.batch_execute(LIMIT_TIME).await?;
        match refresh(session, view, request, manner, self.trusted_roles).await {
            Ok(failure) => {
                let end = "SET LOCAL statement_timeout = 0; RELEASE refresh";
                session.batch_execute(end).await?;
                forget_failures(session, stream, request).await?;
                self.reports.extend(failure);
                Ok(true)
            }
            // If the session is lost, this fails too.
            Err(Failure::Transient(_)) => {
                let undo = "ROLLBACK TO refresh; RELEASE refresh";
                session.batch_execute(undo).await?;
                Ok(false)
            }
            Err(failure) => Err(failure),
        }
    }
}
