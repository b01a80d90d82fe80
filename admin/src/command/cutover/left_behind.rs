//! Reports the publisher's tables whose rows the subscriber does not get.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote;

use super::obstacle::{CutoverObstacle, describe_refusal};
use super::relations::CutoverScope;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::publisher::relations::fate::RowFate;
use crate::servers::publisher::relations::{RelationList, StoredRelation};
use crate::servers::session::{Session, announce_exclusions};
use crate::servers::table_sync::copy_targets::list;

/// Returns the gaps as obstacles, and notes the tables that the user has left out.
pub(super) async fn find_obstacles(
    config: &Config,
    publisher: &Session,
    scope: &CutoverScope<'_>,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let relations = RelationList::read(config, publisher).await?;
    let mut found = Vec::new();
    for gap in relations.list_gaps(config) {
        // Those have an obstacle of their own.
        if gap
            .unlogged
            .is_some_and(|oids| oids.iter().all(|oid| scope.on_publisher.contains(oid)))
        {
            continue;
        }
        let name = quote::readable(&gap.tables[0].schema, &gap.tables[0].name);
        let text = describe_refusal(gap.stop);
        found.push(CutoverObstacle::new(ObstacleKind::Rows, name, text));
    }
    let excluded = announce_exclusions(config, publisher).await?;
    for name in &excluded {
        let text = format!(
            "the data of {name} is excluded from the stream, so the subscriber lacks it. End the \
             exclusion (see `walbraid help exclusions`), or accept this."
        );
        found.push(CutoverObstacle::new(ObstacleKind::Rows, name.clone(), text));
    }
    let mut others = Vec::new();
    let mut generated = Vec::new();
    for (table, fate) in relations.list_fates() {
        match fate {
            _ if excluded.contains(&table.name.to_string()) => {}
            RowFate::Outside | RowFate::Exported if !scope.on_publisher.contains(&table.oid) => {
                found.extend(find_user_rows(publisher, table).await?);
                others.push(&table.name);
            }
            RowFate::Generated if table.membership.is_some() => generated.push(&table.name),
            _ => {}
        }
    }
    for (tables, what) in [
        (others, "neither replicated nor compared"),
        (
            generated,
            "not compared, because their extensions fill them",
        ),
    ] {
        if !tables.is_empty() {
            operator.report(&format!("note      {what}: {}", list(&tables)));
        }
    }
    Ok(found)
}

/// An application depends on its rows in an extension's table, whichever schema that is in.
async fn find_user_rows(
    publisher: &Session,
    table: &StoredRelation,
) -> Result<Option<CutoverObstacle>, Stop> {
    let Some(member) = table.membership.as_ref().filter(|_| table.is_applied) else {
        return Ok(None);
    };
    let quoted = quote::qualified(&table.name.schema, &table.name.name);
    let select = match &member.user_rows {
        _ if table.unsupported.is_some() => return Ok(None),
        Some(rows) if member.is_readable => format!("SELECT FROM {quoted} WHERE {rows} LIMIT 1"),
        _ => format!("SELECT WHERE pg_relation_size({}::oid) > 0", table.oid),
    };
    let name = quote::readable(&table.name.schema, &table.name.name);
    let text = format!(
        "table {name} of extension {} has your rows, but is not published. Once writes have \
         stopped, copy them with pg_dump --data-only --table, and accept this.",
        member.extension
    );
    let row = publisher.fetch_optional(&select, &[]).await?;
    Ok(row.map(|_| CutoverObstacle::new(ObstacleKind::Rows, name, text)))
}
