//! Takes the subscriber's own views, routines, constraints and indexes out of a migration's way,
//! and creates them again.
//!
//! All of it happens in the migration's transaction. Invariants:
//!
//! - An object that was dropped comes back with its owner and exactly its privileges, or a report
//!   holds its definition.
//! - The rows of a materialized view are in the view or in a table that a report names.
//! - A statement that can run code runs as the object's owner, in a sandbox.
//!
//! If the apply role cannot act as the owner of a view or routine, it calls the administrator's
//! function, `local_views/run_step.sql`, which takes only an OID and uses the same sandbox.

mod blockers;
mod queries;

use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Client, Row};
use walbraid_reader::error::Failure;
use walbraid_schemas::sandbox::{RUN_IN_SANDBOX, SandboxRole, StatementSandbox};
use walbraid_schemas::sql::quote::literal;
use walbraid_schemas::{Lsn, Stop, StopKind};

pub use self::blockers::{BlockedStatement, may_be_blocked};
pub use self::queries::{DESCRIBE_ROUTINE, DESCRIBE_VIEW, RUN_STEP};
use self::queries::{PLAIN_INDEXES, RECHECKED_PARTS};
use crate::database::savepoint::{attempt, describe_confined};
use crate::materialized_views::{MaterializedView, RefreshManner};
use crate::store::reports::DdlReport;

/// The schema of the administrator's function.
pub const VIEWS_SCHEMA: &str = "walbraid_views";

const BLOCKING_VIEWS: &str = include_str!("local_views/blocking_views.sql");

/// The function's owner can make it run with the apply role's privileges, so it must be a role that
/// can get those anyway. A function from before 0.8.0 lacks the sandbox `$2`.
const FIND_FUNCTION: &str = "
SELECT strpos(prosrc, $2) > 0 AS has_sandbox
FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
JOIN pg_roles r ON r.oid = proowner
WHERE (nspname, proname, proargtypes::text) = ($1, 'run_step', '25 26')
    AND prosecdef AND nspowner = proowner
    AND (pg_has_role(proowner, current_user, 'MEMBER')
        OR rolcreaterole AND current_setting('server_version_num')::int < 160000)
    AND has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE')";

const TEMPORARY_HINT: &str = "End the session that has created this temporary view.";

const OUTDATED_FUNCTION: &str = "the function walbraid_views.run_step is outdated; have an \
    administrator run the subscriber's script of `walbraid init` again";

/// An object that is in a migration's way.
struct LiftedObject {
    /// Such as "view" or "index".
    kind: String,
    name: String,
    oid: u32,
    /// The statements that drop it.
    removal: String,
    /// The statements that create it with its owner, privileges and parts, but without rows.
    creation: String,
    /// The table that keeps the rows of a materialized view.
    rows_table: Option<String>,
    /// The GRANT that the apply role lacks to act as its owner.
    missing_membership: Option<String>,
    is_routine: bool,
    is_temporary: bool,
    sandbox: StatementSandbox,
    /// Only the administrator's function could create it, and that one would run code unconfined.
    stays_dropped: bool,
    /// It is a materialized view that is back, and refreshed.
    is_filled: bool,
    /// Why it has not been created again.
    obstacle: String,
}

impl LiftedObject {
    fn from_row(row: &Row, oid: u32, is_routine: bool) -> Result<Self, Failure> {
        let may_own: bool = row.try_get("may_own")?;
        let owner: Option<String> = row.try_get("owner")?;
        let operator_schemas: Vec<String> = row.try_get("operator_schemas")?;
        Ok(Self {
            kind: row.try_get("kind")?,
            is_routine,
            is_temporary: row.try_get("is_temporary")?,
            name: row.try_get("name")?,
            oid,
            removal: row.try_get("removal")?,
            creation: row.try_get("creation")?,
            rows_table: row.try_get("rows_table")?,
            missing_membership: (!may_own).then_some(row.try_get("membership")?),
            sandbox: StatementSandbox {
                role: owner.map(SandboxRole::Named).unwrap_or_default(),
                home: row.try_get("schema")?,
                operator_schemas: operator_schemas.into_iter().collect(),
                ..StatementSandbox::default()
            },
            stays_dropped: false,
            is_filled: false,
            obstacle: String::new(),
        })
    }

    /// The call of a step of [`RUN_STEP`], if the apply role cannot act as the owner.
    fn delegate(&self, step: &str) -> Option<String> {
        self.missing_membership.as_ref()?;
        let oid = self.oid;
        Some(format!(
            "SELECT {VIEWS_SCHEMA}.run_step('{step}'::text, {oid}::oid)"
        ))
    }

    /// Creates it again. Returns the obstacle, if there is one.
    async fn create(
        &mut self,
        client: &Client,
        trusted: &[String],
    ) -> Result<Option<String>, Failure> {
        if self.stays_dropped {
            return Ok(Some(OUTDATED_FUNCTION.to_owned()));
        }
        self.sandbox.trusted_roles = trusted.to_vec();
        let creation = self.delegate("create");
        let creation = creation.unwrap_or_else(|| self.sandbox.wrap(&self.creation));
        client.batch_execute("SAVEPOINT creation").await?;
        let mut refusal = attempt(client, &creation).await?;
        self.is_filled = false;
        if refusal.is_none()
            && self.rows_table.is_some()
            && self.missing_membership.is_none()
            && let Some(view) = MaterializedView::find(client, &self.name).await?
            && view.find_obstacle(client, trusted).await?.is_none()
        {
            refusal = attempt(client, &view.refresh_sql(RefreshManner::default())).await?;
            self.is_filled = true;
        }
        let undo = refusal.as_ref().map_or("", |_| "ROLLBACK TO creation;");
        client
            .batch_execute(&format!("{undo} RELEASE creation"))
            .await?;
        Ok(refusal.map(|refusal| describe_confined(&refusal)))
    }

    /// Saving the rows of a materialized view is a query, which can run code.
    fn remove(&self) -> String {
        let step = if self.is_routine {
            "drop routine"
        } else {
            "drop"
        };
        self.delegate(step)
            .unwrap_or_else(|| match self.rows_table {
                Some(_) => self.sandbox.wrap(&self.removal),
                None => self.removal.clone(),
            })
    }

    fn refresh(&self) -> String {
        format!("REFRESH MATERIALIZED VIEW {}", self.name)
    }

    fn create_and_fill(&self) -> String {
        match self.rows_table {
            Some(_) => format!("{};\n{}", self.creation, self.refresh()),
            None => self.creation.clone(),
        }
    }

    fn refuse_owner(&self) -> Option<Stop> {
        let grant = self.missing_membership.as_ref()?;
        let message = format!(
            "{} {} is in the way of a migration, and the apply role may not drop it",
            self.kind, self.name
        );
        let hint = match self.is_temporary {
            true => TEMPORARY_HINT.to_owned(),
            false => format!("Have an administrator run this on the subscriber: {grant};"),
        };
        Some(Stop::new(StopKind::SubscriberShape, message).hint(hint))
    }

    /// Drops the saved rows if the view has them all again. Returns whether it did.
    async fn drop_saved_rows(&self, client: &Client, table: &str) -> Result<bool, Failure> {
        if !self.is_filled {
            return Ok(false);
        }
        let select = |name| format!("SELECT format('%s', ROW(t.*)) COLLATE \"C\" FROM {name} t");
        let (saved, present) = (select(table), select(&self.name));
        let block = format!(
            "BEGIN IF EXISTS ({saved} EXCEPT ALL {present}) THEN RAISE no_data_found; END IF;
             DROP TABLE {table}; END"
        );
        let drop = self.sandbox.wrap(&format!("DO {}", literal(&block)));
        Ok(attempt(client, &drop).await?.is_none())
    }

    /// The report of a view that is still dropped.
    fn report_definition(&self, commit_lsn: Lsn) -> DdlReport {
        let rows = (self.rows_table.as_ref()).map(|name| format!("; table {name} has its rows"));
        let reason = format!("{}{}", self.obstacle, rows.unwrap_or_default());
        let object = format!("local {} {}", self.kind, self.name);
        let sql = self.create_and_fill();
        DdlReport::of_set_aside(&object, self.oid, &reason, &sql, commit_lsn)
    }

    /// The report of a view that is back without its former rows.
    fn report_rows(&self, commit_lsn: Lsn) -> Option<DdlReport> {
        let table = self.rows_table.as_ref()?;
        let (sql, next) = if self.is_filled {
            (
                format!("DROP TABLE {table}"),
                "The view was refreshed. If they can go, run",
            )
        } else {
            (self.refresh(), "To fill the view, run as its owner")
        };
        let reason = format!("table {table} has the former rows. {next}: {sql};");
        let object = format!("the content of local view {}", self.name);
        Some(DdlReport::of_set_aside(
            &object, self.oid, &reason, &sql, commit_lsn,
        ))
    }
}

/// The views that one transaction has dropped.
#[derive(Default)]
pub struct LiftedViews {
    /// Those that it has not yet created again, in the order of creation.
    views: Vec<LiftedObject>,
    /// The materialized views that are back, and whose former rows stay in a table.
    replaced: Vec<LiftedObject>,
}

/// Whether the error can be that of an index which lacks a function, an operator or a cast.
pub fn may_be_misfit(refusal: &DbError) -> bool {
    let codes = [
        SqlState::UNDEFINED_FUNCTION,
        SqlState::AMBIGUOUS_FUNCTION,
        SqlState::UNDEFINED_OBJECT,
        SqlState::DATATYPE_MISMATCH,
        SqlState::CANNOT_COERCE,
        SqlState::INVALID_OBJECT_DEFINITION,
    ];
    codes.contains(refusal.code())
}

impl LiftedViews {
    /// Drops the views and routines that are in the statement's way, and those that use them.
    /// Returns false if there is none, or if another kind of object needs one.
    pub async fn lift(
        &mut self,
        client: &Client,
        statement: BlockedStatement<'_>,
    ) -> Result<bool, Failure> {
        let (blockers, mut views) = (statement.list_blockers(client).await?, Vec::new());
        for row in client.query(BLOCKING_VIEWS, &[&blockers]).await? {
            let (oid, is_routine): (u32, bool) = (row.try_get("oid")?, row.try_get("is_routine")?);
            let select = if is_routine {
                DESCRIBE_ROUTINE.as_str()
            } else {
                DESCRIBE_VIEW.as_str()
            };
            if let Some(row) = client.query_opt(select, &[&oid]).await? {
                views.push(LiftedObject::from_row(&row, oid, is_routine)?);
            }
        }
        if views.is_empty() {
            return Ok(false);
        }
        let lacking = views.iter().find_map(LiftedObject::refuse_owner);
        if let Some(stop) = &lacking {
            let function = client
                .query_opt(FIND_FUNCTION, &[&VIEWS_SCHEMA, &*RUN_IN_SANDBOX])
                .await?
                .ok_or_else(|| Failure::Definite(stop.clone()))?;
            let has_sandbox: bool = function.try_get("has_sandbox")?;
            for view in &mut views {
                view.stays_dropped = !has_sandbox && view.missing_membership.is_some();
            }
        }
        let removals = Vec::from_iter(views.iter().rev().map(LiftedObject::remove));
        if let Some(refusal) = attempt(client, &removals.join("; ")).await? {
            let lacking = lacking.filter(|_| *refusal.code() == SqlState::INSUFFICIENT_PRIVILEGE);
            return lacking.map_or(Ok(false), |stop| Err(Failure::Definite(stop)));
        }
        // The session of a temporary view can create it again, and nobody else can.
        for view in views.extract_if(.., |view| view.is_temporary) {
            let name = view.name;
            tracing::info!(
                event = "temporary_view_dropped",
                "dropped temporary view {name}"
            );
        }
        // A view that was dropped earlier may read one of these.
        self.views.splice(..0, views);
        Ok(true)
    }

    /// Drops the other tables' constraints and indexes whose expressions PostgreSQL would evaluate
    /// as the apply role when the column's type changes. Without a column, the table loses a
    /// partition. The names are quoted.
    pub async fn lift_rechecked(
        &mut self,
        client: &Client,
        table: &str,
        column: Option<&str>,
    ) -> Result<(), Failure> {
        for row in client
            .query(RECHECKED_PARTS.as_str(), &[&table, &column])
            .await?
        {
            let part = LiftedObject::from_row(&row, row.try_get("oid")?, false)?;
            if let Some(stop) = part.refuse_owner() {
                return Err(Failure::Definite(stop));
            }
            client.batch_execute(&part.removal).await?;
            self.views.push(part);
        }
        Ok(())
    }

    /// Drops an index that does not fit the new type of a column, which is why all `statements` of
    /// that change fail. Returns false if there is none. The names are quoted.
    ///
    /// The server's error names no index. So they are dropped on trial, until the errors change. An
    /// index of the publisher is never the one, because the publisher has made the same change.
    pub async fn lift_index(
        &mut self,
        client: &Client,
        table: &str,
        column: &str,
        statements: &[String],
    ) -> Result<bool, Failure> {
        let rows = client
            .query(PLAIN_INDEXES.as_str(), &[&table, &column])
            .await?;
        if rows.is_empty() {
            return Ok(false);
        }
        client.batch_execute("SAVEPOINT indexes").await?;
        let errors = list_errors(client, statements).await?;
        let mut misfit = None;
        for row in &rows {
            let index = LiftedObject::from_row(row, row.try_get("oid")?, false)?;
            if attempt(client, &index.removal).await?.is_none()
                && list_errors(client, statements).await? != errors
            {
                misfit = Some(index);
                break;
            }
        }
        client
            .batch_execute("ROLLBACK TO indexes; RELEASE indexes")
            .await?;
        let Some(index) = misfit else {
            return Ok(false);
        };
        client.batch_execute(&index.removal).await?;
        self.views.push(index);
        Ok(true)
    }

    /// Creates the objects that fit the present schema. The others may fit after a later change.
    pub async fn restore(&mut self, client: &Client, trusted: &[String]) -> Result<(), Failure> {
        for mut view in std::mem::take(&mut self.views) {
            if let Some(obstacle) = view.create(client, trusted).await? {
                view.obstacle = obstacle;
                self.views.push(view);
            } else if let Some(table) = &view.rows_table
                && !view.drop_saved_rows(client, table).await?
            {
                self.replaced.push(view);
            }
        }
        Ok(())
    }

    /// The reports of what has not come back. They must be stored before the commit.
    pub fn set_aside(self, commit_lsn: Lsn) -> Vec<DdlReport> {
        let definitions = (self.views.iter()).map(|view| view.report_definition(commit_lsn));
        let rows = (self.replaced.iter()).filter_map(|view| view.report_rows(commit_lsn));
        definitions.chain(rows).collect()
    }
}

/// The messages of the statements, up to the first one that works.
async fn list_errors(client: &Client, statements: &[String]) -> Result<Vec<String>, Failure> {
    let mut messages = Vec::new();
    for sql in statements {
        match attempt(client, sql).await? {
            Some(refusal) => messages.push(refusal.message().to_owned()),
            None => break,
        }
    }
    Ok(messages)
}
