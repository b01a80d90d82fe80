//! Closes the views and routines that a command has left different from the publisher's.
//!
//! Such an object may show rows that the publisher now hides. Its definition gives way to one that
//! raises an error, so no role reads through it, and neither does any view, function or policy.

use walbraid_catalog::{CatalogAddress, ObjectLabel};
use walbraid_reader::error::Failure;
use walbraid_schemas::sandbox::{SandboxRole, StatementSandbox};
use walbraid_subscriber::database::savepoint::attempt;
use walbraid_subscriber::store::reports::DdlReport;

use super::refuse_restriction;
use crate::ddl::schema_change::ChangeApplier;

const DESCRIBE_CLOSING: &str = include_str!("outdated.sql");

impl ChangeApplier<'_> {
    /// Closes and reports the objects, each of which has its label and address.
    pub(super) async fn close_outdated(
        &mut self,
        outdated: Vec<(ObjectLabel, CatalogAddress)>,
    ) -> Result<(), Failure> {
        for (label, (class, oid, _)) in outdated {
            let error = format!("walbraid has closed the outdated {label}; see walbraid status");
            let row = (self.session)
                .query_one(DESCRIBE_CLOSING, &[&class, &oid, &error])
                .await?;
            let (statement, former): (&str, &str) =
                (row.try_get("closing")?, row.try_get("former")?);
            let owner: Option<String> = row.try_get("confined_owner")?;
            let sandbox = StatementSandbox {
                role: owner.map(SandboxRole::Named).unwrap_or_default(),
                home: row.try_get("schema")?,
                ..StatementSandbox::default()
            };
            if attempt(self.session, &sandbox.wrap(statement))
                .await?
                .is_some()
            {
                return Err(refuse_restriction(&label.text, statement));
            }
            let reason =
                format!("the subscriber's is outdated, and using it is now an error\n{former}");
            let report = DdlReport::of_stale(&label.text, &reason, self.commit_lsn);
            self.reports.push(report.with_name(label.name.as_ref()));
        }
        Ok(())
    }
}
