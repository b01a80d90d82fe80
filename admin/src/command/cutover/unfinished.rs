//! Finds unfinished work on the subscriber: deferred statements, invalid indexes and marks.

use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_consumer::table_sync::{self, Deferred};
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::marks::Mark;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use crate::config::Config;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::session::Session;
use crate::servers::subscriber::marks;

const INVALID_INDEXES: &str = "
SELECT n.nspname, c.relname, c.relkind = 'I'
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE NOT i.indisvalid AND i.indrelid = ANY ($1) ORDER BY 1, 2";

pub(super) async fn obstacles(
    config: &Config,
    subscriber: &Session,
    scope: &CutoverScope<'_>,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let statements = table_sync::deferred(subscriber, &config.stream).await?;
    let survey = marks::survey_marks(config, subscriber).await;
    let describe = |one: &Deferred| {
        let remedy = match one.index {
            Some(_) => "Run `walbraid wait` while a consumer runs.",
            None => "Run `walbraid schema apply`.",
        };
        describe_deferred(one, remedy)
    };
    let mut found = Vec::from_iter(statements.iter().map(describe));
    found.extend(find_invalid_indexes(subscriber, &scope.on_subscriber).await?);
    found.extend(survey.problems.iter().map(describe_finding));
    found.extend(survey.marks.iter().map(describe_mark));
    Ok(found)
}

fn describe_mark(mark: &Mark) -> CutoverObstacle {
    if mark.kind() != MarkCause::Different {
        return describe_finding(&marks::describe_mark(mark));
    }
    // One waiver covers a difference, whichever command has found it.
    let name = quote::readable(&mark.table.schema, &mark.table.name);
    let text = describe_difference(&name);
    CutoverObstacle::new(ObstacleKind::Rows, name, text)
}

pub(super) fn describe_difference(table: &str) -> String {
    format!(
        "the rows of table {table} differ. Run `walbraid verify --repair`, or resync the table."
    )
}

pub(crate) async fn find_invalid_indexes(
    subscriber: &Session,
    relations: &[Oid],
) -> Result<Vec<CutoverObstacle>, Stop> {
    let indexes = subscriber.fetch_all(INVALID_INDEXES, &[&relations]).await?;
    Ok(indexes.iter().map(invalid_index).collect())
}

pub(crate) fn describe_deferred(deferred: &Deferred, remedy: &str) -> CutoverObstacle {
    let statement = Vec::from_iter(deferred.statement.split_whitespace()).join(" ");
    let statement = statement.trim_end_matches(';');
    let problem = match (&deferred.index, &deferred.error) {
        (Some(index), _) => format!("index {index} is not built yet"),
        (None, Some(error)) => format!("a deferred statement failed ({error}): {statement}"),
        (None, None) => format!("a deferred statement has not run yet: {statement}"),
    };
    let text = format!("{problem}. {remedy}");
    CutoverObstacle::new(ObstacleKind::Deferred, deferred.id.to_string(), text)
}

fn invalid_index(row: &Row) -> CutoverObstacle {
    let name = quote::readable(row.get(0), row.get(1));
    let remedy = match row.get(2) {
        true => "Attach a valid index of every partition with ALTER INDEX ... ATTACH PARTITION.",
        false => "Rebuild it with REINDEX INDEX, or drop it.",
    };
    let text = format!("index {name} of the subscriber is invalid. {remedy}");
    CutoverObstacle::new(ObstacleKind::Index, name, text)
}

fn describe_finding(finding: &Finding) -> CutoverObstacle {
    let (message, _, hint) = finding.parts();
    let table = finding.group.as_ref().map(|group| group.object.clone());
    let text = format!("{message}. {}", hint.unwrap_or_default());
    CutoverObstacle::new(ObstacleKind::Mark, table.unwrap_or_default(), text)
}
