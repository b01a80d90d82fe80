//! Reports the exported tables whose events can have a placeholder for a TOASTed value.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_export::ExportConfig;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Stop, StopKind};

use crate::command::check::unchecked;
use crate::config::Config;
use crate::servers::publisher::whole_rows::WholeRowRule;
use crate::servers::session;
use crate::servers::table_sync::copy_targets::list;
use crate::text::count_of;

const SUBJECT: &str = "export: whole rows";

const CONSEQUENCE: &str = "The event of an UPDATE has a placeholder for each large value that it \
    did not change, which most sinks store as the value.";

/// Reading the size of a locked relation would wait, so the planner's estimate then stands in.
pub(in crate::command::check) const HAS_TOASTED_VALUES: &str =
    "CASE WHEN reltoastrelid = 0 THEN false
    WHEN reltoastrelid IN (
        SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND locktype = 'relation')
    THEN (SELECT relpages > 0 FROM pg_class WHERE oid = t.reltoastrelid)
    ELSE pg_relation_size(reltoastrelid) > 0 END IS TRUE";

/// An exported table, or a partition of one, that lacks REPLICA IDENTITY FULL.
struct PartialTable {
    exported_name: String,
    obstacle: Option<String>,
    has_toasted_values: bool,
}

pub(super) async fn check_whole_rows(config: &Config, export: &ExportConfig) -> Vec<Finding> {
    match read_partial_tables(config, export).await {
        Ok(tables) => judge_tables(&tables, export.wants_whole_rows),
        Err(stop) => vec![unchecked(SUBJECT, &stop)],
    }
}

async fn read_partial_tables(
    config: &Config,
    export: &ExportConfig,
) -> Result<Vec<PartialTable>, Stop> {
    let publisher = session::publisher(config, "walbraid check").await?;
    let select = format!(
        "SELECT exported_name::text, obstacle, {HAS_TOASTED_VALUES}
         FROM ({}) t WHERE is_wanted AND NOT is_full",
        WholeRowRule::select_exported(config, export).describe_tables()
    );
    let rows = publisher.fetch_listing(&select, &[]).await?;
    let tables = rows.iter().map(|row| PartialTable {
        exported_name: row.get(0),
        obstacle: row.get(1),
        has_toasted_values: row.get(2),
    });
    Ok(tables.collect())
}

/// One finding for each remedy.
fn judge_tables(tables: &[PartialTable], is_asked_for: bool) -> Vec<Finding> {
    let mut groups = BTreeMap::<Option<&str>, BTreeSet<&str>>::new();
    for table in tables {
        if is_asked_for || table.has_toasted_values {
            let names = groups.entry(table.obstacle.as_deref()).or_default();
            names.insert(&table.exported_name);
        }
    }
    if groups.is_empty() && is_asked_for {
        return vec![Finding::good(SUBJECT, "")];
    }
    let report = |(obstacle, names): (Option<&str>, BTreeSet<&str>)| {
        let count = count_of(names.len(), "exported table");
        let names = list(&Vec::from_iter(names));
        // Until a table has such a value, its events lack only the old rows.
        let has_placeholders =
            (tables.iter()).any(|table| table.obstacle.is_none() && table.has_toasted_values);
        let message = match is_asked_for {
            true => format!("REPLICA IDENTITY FULL is missing on {count}: {names}"),
            false => format!("TOASTed values can become placeholders in {count}: {names}"),
        };
        let script = "an administrator run the output of `walbraid init --print-sql publisher`.";
        let hint = match is_asked_for {
            true => format!("{}Have {script}", describe_remedy(obstacle)),
            false => format!(
                "{}Set \"export.whole_rows\" to true, and have {script}",
                describe_remedy(obstacle)
            ),
        };
        let finding = match is_asked_for && obstacle.is_none() && has_placeholders {
            true => Finding::error(
                SUBJECT,
                Stop::new(StopKind::Publication, message).hint(hint),
            ),
            false => Finding::warning(SUBJECT, message, hint),
        };
        finding.detail(CONSEQUENCE)
    };
    groups.into_iter().map(report).collect()
}

/// The step that must come before the script. The obstacles are those of `WHOLE_ROW_TABLES`.
fn describe_remedy(obstacle: Option<&str>) -> &'static str {
    match obstacle {
        None => "",
        Some("column list") => {
            "FULL would make their updates fail, so first remove their column lists from all \
             publications. "
        }
        Some("stored column") => {
            "FULL would make their updates fail, so first run ALTER PUBLICATION ... SET \
             (publish_generated_columns = stored) for all their publications, also those of other \
             streams. "
        }
        Some("virtual column") => {
            "FULL would make their updates fail, so first replace their virtual generated columns. "
        }
        Some(_) => "Conflict tracking needs their identity's index, so first add a primary key. ",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_without_whole_rows_is_named_if_it_has_toasted_values_or_they_were_asked_for() {
        for (is_asked_for, obstacle, has_toasted_values, expected) in [
            (false, None, false, None),
            (
                false,
                None,
                true,
                Some(("warning", "Set \"export.whole_rows\"")),
            ),
            (
                true,
                None,
                false,
                Some(("warning", "--print-sql publisher")),
            ),
            (true, None, true, Some(("error", "--print-sql publisher"))),
            (
                true,
                Some("column list"),
                false,
                Some(("warning", "column lists")),
            ),
        ] {
            let tables = Vec::from_iter((0..10_000).map(|number| PartialTable {
                exported_name: format!("public.t{}", number / 2),
                obstacle: obstacle.map(str::to_owned),
                has_toasted_values,
            }));
            let findings = judge_tables(&tables, is_asked_for);
            assert_eq!(findings.len(), usize::from(expected.is_some()));
            for (finding, (level, remedy)) in findings.iter().zip(expected) {
                let text = finding.text();
                assert_eq!(finding.level(), level, "{text}");
                assert!(
                    text.contains(remedy) && text.contains("public.t0"),
                    "{text}"
                );
                assert!(
                    text.contains("000 exported tables") && text.len() < 1000,
                    "{text}"
                );
            }
        }
    }
}
