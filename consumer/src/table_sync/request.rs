//! Decides which out-of-sync marks call for a copy, and marks the tables that must not get one.

use std::collections::BTreeSet;
use std::fmt::Display;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::marks::copies;
use walbraid_wire::Sql;

/// Marks a table whose copy would destroy data that is not the stream's. Its other marks stay, and
/// call for no further copy.
pub async fn mark_withheld(
    sql: &Sql,
    stream: &str,
    table: &TableName,
    why: &impl Display,
) -> Result<(), Failure> {
    let mark = Mark::with_cause(table.clone(), MarkCause::Withheld, "it needs a new copy");
    marks::replace(sql, stream, &mark).await?;
    copies::withhold_all(sql, stream, table, why.to_string()).await
}

/// Whether a consumer with these options copies the marked table without being asked.
pub fn is_copied_automatically(mark: &Mark, replication: &ReplicationSettings) -> bool {
    mark.kind()
        .is_copied_automatically(!mark.subject.is_empty())
        && replication.snapshot.initial
        && mark.withheld.is_none()
        && !replication.may_be_two_way()
        && !replication.excludes(&mark.table.schema, &mark.table.name)
}

/// The marked tables that a consumer with these options is copying or is going to copy.
pub async fn due(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
) -> Result<Vec<TableName>, Failure> {
    let tables: BTreeSet<TableName> = marks::read(sql, stream)
        .await?
        .into_iter()
        .filter(|mark| is_copied_automatically(mark, replication))
        .map(|mark| mark.table)
        .collect();
    Ok(tables.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_calls_for_a_copy_only_if_the_options_allow_one() {
        use MarkCause::{Added, Narrowed, Removed};
        let unchanged: fn(&mut ReplicationSettings, &mut Mark) = |_, _| {};
        let is_manual: fn(&mut ReplicationSettings, &mut Mark) =
            |one, _| one.snapshot.initial = false;
        let is_two_way: fn(&mut ReplicationSettings, &mut Mark) =
            |one, _| one.require_origins = true;
        let is_withheld: fn(&mut ReplicationSettings, &mut Mark) =
            |_, one| one.withheld = Some(String::new());
        let has_subject: fn(&mut ReplicationSettings, &mut Mark) = |_, one| one.subject.push('p');
        let cases = [
            (Added, unchanged, true),
            (Added, is_manual, false),
            (Added, is_two_way, false),
            (Added, is_withheld, false),
            (Removed, unchanged, false),
            (Removed, has_subject, true),
            (Narrowed, has_subject, false),
        ];
        for (index, (cause, change, expected)) in cases.into_iter().enumerate() {
            let mut mark = Mark::with_cause(TableName::new("public", "t"), cause, "any reason");
            let mut replication = ReplicationSettings::default();
            replication.snapshot.initial = true;
            change(&mut replication, &mut mark);
            let found = is_copied_automatically(&mark, &replication);
            assert_eq!(found, expected, "case {index}");
        }
    }
}
