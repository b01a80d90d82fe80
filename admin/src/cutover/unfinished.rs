//! Finds unfinished work on the subscriber: deferred statements, invalid indexes and marks.

use tokio_postgres::Row;
use walbraid_consumer::table_sync::{self, Deferred};
use walbraid_schemas::finding::{Finding, Standing};
use walbraid_schemas::{Stop, quote};

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use crate::config::Config;
use crate::options::diagnosis::ObstacleKind;
use crate::servers::out_of_sync;
use crate::servers::session::{OrStop, Session};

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
    let indexes = subscriber
        .query(INVALID_INDEXES, &[&scope.on_subscriber])
        .await;
    let marks = out_of_sync::findings(config, subscriber).await;
    let mut found = Vec::from_iter(statements.iter().map(deferred));
    found.extend(indexes.or_stop("subscriber")?.iter().map(invalid_index));
    found.extend(marks.iter().filter_map(mark));
    Ok(found)
}

fn deferred(deferred: &Deferred) -> CutoverObstacle {
    if let Some(index) = &deferred.index {
        let text =
            format!("index {index} is not built yet. Run `walbraid wait` while a consumer runs.");
        return CutoverObstacle::new(ObstacleKind::Deferred, deferred.id.to_string(), text);
    }
    let statement = Vec::from_iter(deferred.statement.split_whitespace()).join(" ");
    let state = match &deferred.error {
        Some(error) => format!("failed ({error})"),
        None => "has not run yet".to_owned(),
    };
    let statement = statement.trim_end_matches(';');
    let text = format!("a deferred statement {state}: {statement}. Run `walbraid schema apply`.");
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

fn mark(finding: &Finding) -> Option<CutoverObstacle> {
    if matches!(finding.standing, Standing::Good(_)) {
        return None;
    }
    let (message, _, hint) = finding.parts();
    let table = finding.group.as_ref().map(|group| group.object.clone());
    let text = format!("{message}. {}", hint.unwrap_or_default());
    Some(CutoverObstacle::new(
        ObstacleKind::Mark,
        table.unwrap_or_default(),
        text,
    ))
}
