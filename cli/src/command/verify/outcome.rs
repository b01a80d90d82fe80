//! The result for each table, and the report.

use serde::Serialize;
use serde_json::{Map, Value, json};
use walbraid_schemas::{Lsn, Stop};

use super::align::ServerPair;
use super::compare::{DifferenceKind, RowDifference, TableComparison};
use super::plan::ComparisonPlan;
use super::standby;
use super::verdict::VerifyTotals;
use crate::args::diagnosis::VerifyArgs;
use crate::report::hint::advice;
use crate::report::output::{self, line, printable};
use crate::servers::copy_targets;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum VerifyStatus {
    #[default]
    Pending,
    Equal,
    Different,
    Skipped,
    Error,
}

const SKIPPED: &str = "its publication omits INSERT, UPDATE or DELETE; --table compares it anyway";

/// Up to this many skipped tables get a line each.
const SKIPPED_SEPARATE_MAX: usize = 3;

const TWO_WAY: &str = "This stream can be two-way (publisher.origin = \"none\"). A row \
    also differs while a stream lags that verify cannot observe, or if more than 20,000 are in \
    flight. To be sure, stop the writes, run \"walbraid wait\" for every stream, and verify again.";

#[derive(Default)]
pub(super) struct VerifyOutcome {
    pub(super) name: String,
    pub(super) status: VerifyStatus,
    pub(super) plan: Option<ComparisonPlan>,
    pub(super) comparison: TableComparison,
    pub(super) repaired: u64,
    /// Rows of a two-way stream that differed at first, and were equal later.
    pub(super) in_flight: i64,
    /// The table was marked out of sync, and this run has cleared a mark.
    pub(super) is_unmarked: bool,
    pub(super) error: Option<Stop>,
}

impl VerifyOutcome {
    pub(super) fn record(&mut self, comparison: TableComparison) {
        self.status = match comparison.counts == [0; 3] {
            true => VerifyStatus::Equal,
            false => VerifyStatus::Different,
        };
        self.comparison = comparison;
    }

    pub(super) fn fail(&mut self, stop: Stop) {
        (self.status, self.error) = (VerifyStatus::Error, Some(stop));
    }

    fn key<'a>(&'a self, row: &'a RowDifference) -> impl Iterator<Item = (String, Value)> + 'a {
        let columns = self.plan.iter().flat_map(ComparisonPlan::key);
        columns
            .zip(&row.key)
            .map(|(column, value)| (column.name.clone(), json!(value)))
    }

    /// One note for each column that cannot store a value of the publisher.
    fn narrowing_notes(&self) -> impl Iterator<Item = String> {
        let columns = self.plan.iter().flat_map(|plan| &plan.columns);
        columns
            .filter(|column| column.is_narrowed.get() && self.status == VerifyStatus::Different)
            .map(|column| {
                format!(
                    "Column {} of table {} is narrower on the subscriber, and rounds or truncates \
                     values. Widen it before a repair, or list it in consumer.allow_narrowing.",
                    column.sql(),
                    self.name
                )
            })
    }

    /// A note on the generated columns that were left out.
    fn unchecked_note(&self) -> Option<String> {
        let columns = &self.plan.as_ref()?.unchecked_columns;
        (!columns.is_empty()).then(|| {
            format!(
                "Generated columns of table {} were not compared: {}. They are not published, and \
                 the subscriber does not compute them in the same way, or they cannot be read.",
                self.name,
                columns.join(", ")
            )
        })
    }

    /// Whether the table is equal, and there is nothing else to say about it.
    fn is_unremarkable(&self) -> bool {
        self.status == VerifyStatus::Equal
            && self.repaired == 0
            && self.in_flight == 0
            && !self.is_unmarked
            && self.error.is_none()
    }

    fn json(&self, options: &VerifyArgs) -> Value {
        let TableComparison {
            rows,
            counts: [extra, changed, missing],
            ..
        } = self.comparison;
        let listed = self
            .comparison
            .differences
            .iter()
            .take(options.max_keys)
            .map(|row| {
                let key = Map::from_iter(self.key(row));
                json!({ "kind": row.kind.name(), "rows": row.count, "key": key })
            });
        json!({
            "table": self.name,
            "status": self.status,
            "publisher_rows": rows[0],
            "subscriber_rows": rows[1],
            "missing": missing,
            "extra": extra,
            "changed": changed,
            "partial": self.comparison.is_partial,
            "differences": Value::from_iter(listed),
            "repaired": self.repaired,
            "in_flight": self.in_flight,
            "error": self.error.as_ref().map(|stop| &stop.message),
        })
    }

    fn print(&self, options: &VerifyArgs) {
        let say =
            |label: &str, text: &str| line(printable(&format!("{label:<9} {}: {text}", self.name)));
        let TableComparison {
            rows: [rows, _],
            counts: [extra, changed, missing],
            ..
        } = self.comparison;
        if self.repaired > 0 {
            say("repaired", &format!("{} rows", self.repaired));
        }
        match self.status {
            VerifyStatus::Equal if self.in_flight > 0 => say(
                "equal",
                &format!("{rows} rows, {} were in flight", self.in_flight),
            ),
            VerifyStatus::Equal => say("equal", &format!("{rows} rows")),
            VerifyStatus::Skipped => say("skipped", SKIPPED),
            VerifyStatus::Different => {
                let bound = if self.comparison.is_partial {
                    "at least "
                } else {
                    ""
                };
                let counts = format!("{changed} changed, {missing} missing, {extra} extra");
                say("different", &format!("{rows} rows, {bound}{counts}"));
                let mut unlisted = changed + missing + extra;
                for row in self.comparison.differences.iter().take(options.max_keys) {
                    let key = self.key(row).map(|(name, value)| format!("{name}={value}"));
                    let mut text = printable(&Vec::from_iter(key).join(", "));
                    if row.count > 1 {
                        text = format!("{text} ({} times)", row.count);
                    }
                    line(format_args!("          {:<8}{text}", row.kind.name()));
                    unlisted -= row.count;
                }
                if unlisted > 0 {
                    line(format_args!(
                        "          and {unlisted} more (see --max-keys)"
                    ));
                }
            }
            VerifyStatus::Pending | VerifyStatus::Error => {}
        }
        if self.is_unmarked {
            say("cleared", "the out-of-sync mark");
        }
        if let Some(stop) = &self.error {
            say("error", &stop.message);
        }
    }
}

pub(super) fn print(pair: &ServerPair<'_>, tables: &[VerifyOutcome], lsn: Lsn) {
    let options = pair.options;
    let count = |status| tables.iter().filter(|table| table.status == status).count();
    let different = count(VerifyStatus::Different);
    let notes = [
        pair.may_be_two_way().then_some(TWO_WAY),
        pair.is_in_doubt.get().then_some(standby::NOTE),
    ];
    let notes = notes.into_iter().flatten().filter(|_| different > 0);
    let mut notes = Vec::from_iter(notes.map(str::to_owned));
    notes.extend(tables.iter().flat_map(VerifyOutcome::narrowing_notes));
    let has_remedy = !notes.is_empty();
    notes.extend(tables.iter().filter_map(VerifyOutcome::unchecked_note));
    if options.json {
        return output::json(&json!({
            "equal": different + count(VerifyStatus::Error) == 0,
            "lsn": lsn.to_string(),
            "notes": notes,
            "tables": Value::from_iter(tables.iter().map(|table| table.json(options))),
        }));
    }
    line(VerifyTotals::of(tables).describe(lsn));
    print_tables(tables, options);
    for note in &notes {
        line(note);
    }
    if different > 0 && !options.repair && !has_remedy {
        advice("Fix rows with \"walbraid verify --repair\", or a table with \"walbraid resync\".");
    } else if tables.iter().any(|one| {
        one.repaired > 0
            && one.status == VerifyStatus::Different
            && one.narrowing_notes().next().is_none()
    }) {
        line("One run repairs about 100,000 rows of a table. Run it again, or use resync.");
    }
}

/// Lists the tables that need attention, worst first, and counts the others.
fn print_tables(tables: &[VerifyOutcome], options: &VerifyArgs) {
    let mut listed = Vec::from_iter(tables);
    listed.sort_by_key(|table| match table.status {
        VerifyStatus::Different => 0,
        VerifyStatus::Pending | VerifyStatus::Error => 1,
        VerifyStatus::Skipped => 2,
        VerifyStatus::Equal => 3,
    });
    if options.verbose {
        return listed.iter().for_each(|table| table.print(options));
    }
    let (counted, mut listed): (Vec<_>, Vec<_>) =
        listed.into_iter().partition(|one| one.is_unremarkable());
    let is_skipped = |table: &&VerifyOutcome| table.status == VerifyStatus::Skipped;
    let skipped = Vec::from_iter(tables.iter().filter(is_skipped).map(|table| &table.name));
    let groups_skipped = skipped.len() > SKIPPED_SEPARATE_MAX;
    listed.retain(|table| !(groups_skipped && is_skipped(table)));
    listed.iter().for_each(|table| table.print(options));
    if groups_skipped {
        line(format_args!(
            "skipped   {} tables whose publications omit INSERT, UPDATE or DELETE; --table \
             compares them anyway: {}",
            skipped.len(),
            copy_targets::list(&skipped)
        ));
    }
    // Otherwise the verdict has said it.
    if !counted.is_empty() && counted.len() < tables.len() {
        let totals = VerifyTotals::of(counted);
        line(format_args!(
            "equal     the rest: {}",
            totals.describe_equal()
        ));
    }
}

/// What a repair would do, for its confirmation.
pub(super) fn describe_repair(tables: &[VerifyOutcome]) -> String {
    let total = |kind: DifferenceKind| -> i64 {
        tables
            .iter()
            .map(|table| table.comparison.counts[kind as usize])
            .sum()
    };
    let [deleted, updated, inserted] = [
        DifferenceKind::Extra,
        DifferenceKind::Changed,
        DifferenceKind::Missing,
    ]
    .map(total);
    format!("This inserts {inserted}, updates {updated} and deletes {deleted} subscriber rows.")
}
