//! Refreshes the subscriber's materialized views, for `cutover` and `promote`.

use std::collections::HashMap;

use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::published::ForeignSchemas;
use crate::servers::session::{OrStop, Session};
use crate::servers::table_sync::copy_targets::list;

/// The views that are in scope or read a table in scope; unless `$2`, only populated ones. A view
/// reads more relations, directly or not, than any view that it reads, so their number gives the
/// dependency order.
const VIEWS: &str = "
WITH RECURSIVE reads (view, relation) AS (
    SELECT oid, oid FROM pg_class WHERE relkind = 'm' AND (relispopulated OR $2)
    UNION
    SELECT s.view, d.refobjid FROM reads s
    JOIN pg_rewrite r ON r.ev_class = s.relation AND r.ev_type = '1'
    JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
     AND d.refclassid = 'pg_class'::regclass)
SELECT n.nspname, c.relname, c.oid = ANY ($1)
FROM reads s JOIN pg_class c ON c.oid = s.view JOIN pg_namespace n ON n.oid = c.relnamespace
GROUP BY 1, 2, c.oid HAVING bool_or(s.relation = ANY ($1)) ORDER BY count(*), c.oid";

/// Whether the role may refresh the view, and the statement that allows it. MAINTAIN exists since
/// PostgreSQL 17. No role is advised to become a member of a superuser.
const TARGET: &str = "
SELECT has_schema_privilege(n.oid, 'USAGE')
       AND CASE WHEN current_setting('server_version_num')::int >= 170000
                THEN has_table_privilege(c.oid, 'MAINTAIN')
                ELSE pg_has_role(c.relowner, 'USAGE') END,
       CASE WHEN NOT has_schema_privilege(n.oid, 'USAGE')
            THEN format('GRANT USAGE ON SCHEMA %I TO %I', n.nspname, current_user)
            WHEN r.rolsuper THEN NULL
            WHEN current_setting('server_version_num')::int >= 160000
            THEN format('GRANT %I TO %I WITH INHERIT TRUE', r.rolname, current_user)
            ELSE format('GRANT %I TO %I', r.rolname, current_user) END
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_roles r ON r.oid = c.relowner
WHERE n.nspname = $1 AND c.relname = $2 AND c.relkind = 'm'";

/// The other materialized views that the open transaction has read, also through functions.
const READ_VIEWS: &str = "
SELECT DISTINCT n.nspname, c.relname FROM pg_locks l
JOIN pg_class c ON c.oid = l.relation JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE l.pid = pg_backend_pid() AND c.relkind = 'm' AND c.oid <> $1::text::regclass";

/// The relations in schemas `$1` that the open transaction has read, without extensions' members.
const READ_FOREIGN: &str = "
SELECT DISTINCT n.nspname, c.relname FROM pg_locks l
JOIN pg_class c ON c.oid = l.relation JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE l.pid = pg_backend_pid() AND l.mode IN ('AccessShareLock', 'RowShareLock')
  AND c.relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND n.nspname::text = ANY ($1::text[])
  AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass
                  AND d.objid = c.oid AND d.deptype = 'e')
ORDER BY 1, 2";

/// The remedy for a view whose function looks in a schema that is not the stream's.
const USE_OWN_SCHEMAS: &str = "Make the view's functions use this stream's schemas: give them a \
    BEGIN ATOMIC body on the publisher, which is translated, or change them on the subscriber.";

/// A view's rows can depend on the time zone and the search path, so those keep their defaults.
const SETTINGS: &[(&str, &str)] = &[
    ("client_encoding", "UTF8"),
    ("default_transaction_read_only", "off"),
    ("synchronous_commit", "on"),
    ("statement_timeout", "0"),
    ("lock_timeout", "10s"),
];

/// A materialized view, under the subscriber's name.
struct ListedView {
    schema: String,
    name: String,
    is_in_scope: bool,
    is_from_publisher: bool,
}

impl ListedView {
    fn sql(&self) -> String {
        quote::qualified(&self.schema, &self.name)
    }
}

/// The views to refresh, in dependency order.
pub(crate) struct ViewList {
    views: Vec<ListedView>,
    foreign_schemas: Vec<String>,
}

impl ViewList {
    /// The publisher's populated views.
    pub(super) async fn of_publisher(
        publisher: &Session,
        scope: &CutoverScope<'_>,
    ) -> Result<Self, Stop> {
        let rows = publisher
            .fetch_all(VIEWS, &[&scope.on_publisher, &false])
            .await?;
        Ok(Self::from_rows(&rows, Some(scope.map), &scope.foreign))
    }

    /// All of the subscriber's views. It is not known which were populated on the publisher.
    pub(crate) async fn of_subscriber(
        subscriber: &Session,
        scope: &[Oid],
        foreign: &ForeignSchemas,
    ) -> Result<Self, Stop> {
        let rows = subscriber.fetch_all(VIEWS, &[&scope, &true]).await?;
        Ok(Self::from_rows(&rows, None, foreign))
    }

    /// The publisher's rows come with the map that translates them.
    fn from_rows(rows: &[Row], map: Option<&SchemaMap>, foreign: &ForeignSchemas) -> Self {
        let views = rows.iter().map(|row| ListedView {
            schema: map.map_or_else(
                || row.get(0),
                |map| map.rename_schema(row.get(0)).into_owned(),
            ),
            name: row.get(1),
            is_in_scope: row.get(2),
            is_from_publisher: map.is_some(),
        });
        Self {
            views: views
                .filter(|view| !foreign.contains(&view.schema))
                .collect(),
            foreign_schemas: foreign.names().to_vec(),
        }
    }

    /// The schemas that a view must not read. The subscriber's own views may combine streams.
    fn list_forbidden_schemas(&self, map: &SchemaMap, view: &ListedView) -> &[String] {
        let is_in_target = map.find_source(&view.schema).is_some();
        if !map.is_empty() && (view.is_from_publisher || is_in_target) {
            &self.foreign_schemas
        } else {
            &[]
        }
    }

    /// Whether it has the view with this type and identity, as an event trigger gives them.
    pub(crate) fn includes(&self, object: &str) -> bool {
        let qualified = object.strip_prefix("materialized view ");
        self.views.iter().any(|view| {
            let name = qualified.and_then(|one| quote::strip_schema(one, &view.schema));
            // PostgreSQL quotes a name only if it must.
            name.is_some_and(|name| name == view.name || name == quote::identifier(&view.name))
        })
    }
}

/// The result of one REFRESH.
enum RefreshOutcome {
    /// It has read these other views.
    Done(Vec<String>),
    /// The reason, and whether that was a view without data.
    Refused(String, bool),
}

/// Returns the views that are missing or cannot be refreshed. A rehearsal checks only privileges.
pub(crate) async fn refresh(
    config: &Config,
    subscriber: &Session,
    views: ViewList,
    is_rehearsal: bool,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let (mut problems, mut due) = (Vec::new(), Vec::new());
    for view in &views.views {
        let (schema, name) = (view.schema.as_str(), view.name.as_str());
        if config.consumer.replication.excludes(schema, name) {
            continue;
        }
        let problem = match subscriber.fetch_optional(TARGET, &[&schema, &name]).await? {
            None if view.is_in_scope => {
                Some("does not exist on the subscriber. Run `walbraid schema apply`.".to_owned())
            }
            Some(target) if !target.get::<_, bool>(0) => Some(format!(
                "cannot be refreshed by this role. {}",
                match target.get::<_, Option<&str>>(1) {
                    Some(grant) => format!("On the subscriber, run: {grant};"),
                    None => "Refresh it as a superuser once writes have stopped.".to_owned(),
                }
            )),
            Some(_) if !is_rehearsal => {
                due.push(view);
                None
            }
            _ => None,
        };
        problems.extend(problem.map(|problem| (view, problem)));
    }
    for (view, outcome) in due.iter().zip(refresh_all(config, &views, &due).await?) {
        match outcome {
            RefreshOutcome::Done(_) => {
                operator.report(&format!(
                    "refreshed {}",
                    quote::readable(&view.schema, &view.name)
                ));
            }
            RefreshOutcome::Refused(problem, _) => problems.push((view, problem)),
        }
    }
    let describe = |(view, problem): (&ListedView, String)| {
        let name = quote::readable(&view.schema, &view.name);
        let text = format!("materialized view {name} {problem}");
        CutoverObstacle::new(ObstacleKind::MaterializedView, &name, text)
    };
    Ok(problems.into_iter().map(describe).collect())
}

/// The catalog does not show what a function reads. So a view is refreshed again if it has read one
/// that was refreshed later. Only a cycle needs more passes than there are views.
async fn refresh_all(
    config: &Config,
    all: &ViewList,
    views: &[&ListedView],
) -> Result<Vec<RefreshOutcome>, Stop> {
    let (mut outcomes, mut attempted_at) = (Vec::new(), vec![0; views.len()]);
    let (mut clock, mut refreshed_at) = (0, HashMap::<String, usize>::new());
    for _ in 0..views.len() {
        let before = clock;
        for (index, view) in views.iter().enumerate() {
            let is_later = |name: &String| refreshed_at.get(name) > Some(&attempted_at[index]);
            let is_due = match outcomes.get(index) {
                None => true,
                Some(RefreshOutcome::Done(read)) => read.iter().any(is_later),
                Some(RefreshOutcome::Refused(_, lacks_data)) => {
                    *lacks_data && clock > attempted_at[index]
                }
            };
            if !is_due {
                continue;
            }
            let forbidden = all.list_forbidden_schemas(config.schema_map(), view);
            let outcome = execute(config, view, forbidden).await?;
            if matches!(outcome, RefreshOutcome::Done(_)) {
                clock += 1;
                refreshed_at.insert(view.sql(), clock);
            }
            attempted_at[index] = clock;
            match outcomes.get_mut(index) {
                Some(earlier) => *earlier = outcome,
                None => outcomes.push(outcome),
            }
        }
        if clock == before {
            break;
        }
    }
    Ok(outcomes)
}

/// Refreshes one view, unless the server refuses or the view reads a `forbidden` schema.
async fn execute(
    config: &Config,
    view: &ListedView,
    forbidden: &[String],
) -> Result<RefreshOutcome, Stop> {
    let connect = config.consumer.subscriber.connect.clone();
    let connect = connect.with_default_application_name("walbraid refresh");
    let session = Session::connect("subscriber", &connect, SETTINGS).await?;
    let name = view.sql();
    let refresh = format!("REFRESH MATERIALIZED VIEW {name}");
    let result = session
        .batch_execute(&format!("BEGIN; {refresh}; ANALYZE {name}"))
        .await;
    if let Some(error) = result.as_ref().err().and_then(|error| error.as_db_error()) {
        // Data exceptions and a function's own errors can quote row values.
        let reason = match error.code().code() {
            state if state.starts_with("22") || state.starts_with("P0") => {
                format!("SQLSTATE {state}")
            }
            _ => error.message().to_owned(),
        };
        let may_be_foreign = [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::UNDEFINED_TABLE];
        let problem = if !forbidden.is_empty() && may_be_foreign.contains(error.code()) {
            format!(
                "could not be refreshed: {reason}. Do not grant or create anything in a schema \
                 that is not this stream's ({}). {USE_OWN_SCHEMAS} If the cause is another, fix \
                 it, so that this succeeds on the subscriber: {refresh};",
                list(forbidden)
            )
        } else {
            format!(
                "could not be refreshed: {reason}. Fix the cause, so that this succeeds on the \
                 subscriber: {refresh};"
            )
        };
        let lacks_data = *error.code() == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
        return Ok(RefreshOutcome::Refused(problem, lacks_data));
    }
    result.or_stop("subscriber")?;
    if !forbidden.is_empty() {
        let foreign = session.fetch_all(READ_FOREIGN, &[&forbidden]).await?;
        if !foreign.is_empty() {
            session.run("ROLLBACK").await?;
            session.close().await?;
            let describe = |row: &Row| quote::readable(row.get(0), row.get(1));
            let problem = format!(
                "was not refreshed, because it reads data that is not this stream's: {}. \
                 {USE_OWN_SCHEMAS}",
                list(&Vec::from_iter(foreign.iter().map(describe)))
            );
            return Ok(RefreshOutcome::Refused(problem, false));
        }
    }
    let read = session.fetch_all(READ_VIEWS, &[&name]).await?;
    session.run("COMMIT").await?;
    session.close().await?;
    Ok(RefreshOutcome::Done(
        read.iter()
            .map(|row| quote::qualified(row.get(0), row.get(1)))
            .collect(),
    ))
}
