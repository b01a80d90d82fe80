//! Adjusts the comparison to the rows that the stream does not carry.

use std::collections::BTreeMap;

use walbraid_consumer::table_sync::is_plain_expression;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, quote};
use walbraid_subscriber::database::extensions;

use super::align::ServerPair;
use super::outcome::{VerifyOutcome, VerifyStatus};
use crate::publisher::relations::gaps::RowGap;
use crate::session::OrStop;

/// For each table that an extension has on both servers, each server's condition for the user's
/// rows. `None` if the extension declares none.
pub(super) async fn read_user_rows(
    pair: &ServerPair<'_>,
) -> Result<BTreeMap<TableName, Option<[String; 2]>>, Stop> {
    let sources = extensions::read_tables(pair.publisher.main())
        .await
        .or_stop("publisher")?;
    let mut targets = extensions::read_tables(pair.subscriber.main())
        .await
        .or_stop("subscriber")?;
    let mut tables = BTreeMap::new();
    for (name, source) in sources {
        if let Some(target) = targets.remove(&name) {
            let conditions = source.user_rows.zip(target.user_rows);
            tables.insert(name, conditions.map(|both| unite_conditions(both.into())));
        }
    }
    Ok(tables)
}

/// Two versions of an extension can claim different rows. A server evaluates the other's condition
/// only if that cannot run code.
fn unite_conditions(conditions: [String; 2]) -> [String; 2] {
    if conditions[0] != conditions[1] && conditions.iter().all(|one| is_plain_expression(one)) {
        let either = conditions.join(" OR ");
        return [either.clone(), either];
    }
    conditions
}

/// Fails the selected tables that are incomplete, although their published rows are equal.
pub(super) async fn add_gaps(
    pair: &ServerPair<'_>,
    outcomes: &mut Vec<VerifyOutcome>,
) -> Result<(), Stop> {
    let patterns = &pair.options.tables;
    for gap in RowGap::find_all(pair.config, pair.publisher.main()).await? {
        for TableName { schema, name, .. } in &gap.tables {
            if !(patterns.is_empty() || patterns.iter().any(|one| one.matches_table(schema, name)))
            {
                continue;
            }
            let name = quote::readable(schema, name);
            outcomes.retain(|one| one.name != name || one.status != VerifyStatus::Equal);
            let mut outcome = VerifyOutcome {
                name,
                is_gap: true,
                ..VerifyOutcome::default()
            };
            outcome.fail(gap.stop.clone());
            outcomes.push(outcome);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_evaluates_only_a_plain_condition_of_the_other() {
        for (conditions, expected) in [
            (["(a > 1\n)", "(a > 2\n)"], ["(a > 1\n) OR (a > 2\n)"; 2]),
            (["true"; 2], ["true"; 2]),
            (["(f(a))", "true"], ["(f(a))", "true"]),
        ] {
            assert_eq!(unite_conditions(conditions.map(String::from)), expected);
        }
    }
}
