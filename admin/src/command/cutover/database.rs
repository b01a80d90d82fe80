//! Compares what no schema holds: the database's encoding and locale, the roles, their
//! privileges on extensions, and the effect of publications.

mod publications;

use walbraid_schemas::Stop;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use super::{gate, roles};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::schema::schema_diff::SchemaComparer;
use crate::servers::extensions::grants;
use crate::servers::subscriber::locale::LocaleComparison;

pub(super) async fn obstacles(
    config: &Config,
    servers: &SchemaComparer,
    scope: &CutoverScope<'_>,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    gate::note_closed_subscriber(&servers.subscriber, operator).await?;
    let locales = LocaleComparison::read(&servers.publisher, &servers.subscriber).await?;
    let mut found = Vec::new();
    if let Some(warning) = locales.to_warning() {
        let (message, detail, hint) = warning.parts();
        let (detail, hint) = (detail.unwrap_or_default(), hint.unwrap_or_default());
        let text = format!("{message}. {detail} {hint}");
        found.push(CutoverObstacle::new(ObstacleKind::Schema, "locale", text));
    } else if let Some(note) = locales.describe_versions() {
        operator.report(&format!("note      {note}"));
    }
    found.extend(roles::obstacles(config, servers, scope, operator).await?);
    found.extend(publications::find_obstacles(servers, scope.foreign.names()).await?);
    let statements = grants::list_missing(&servers.publisher, &servers.subscriber).await?;
    if !statements.is_empty() {
        let statements = statements.join("; ");
        let text = format!(
            "{}. Run this on the subscriber: {statements};",
            grants::DIFFERENCE
        );
        found.push(CutoverObstacle::new(
            ObstacleKind::Schema,
            "extensions",
            text,
        ));
    }
    Ok(found)
}
