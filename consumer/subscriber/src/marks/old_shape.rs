//! Finds the changes of a two-way stream that lack a column which this node already has.
//!
//! The peer wrote them before the migration reached it. The two nodes then fill the column in
//! different ways: one from its default at that moment, and the other from the migration.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use walbraid_apply::mapping::{Mapped, Target};
use walbraid_reader::error::Failure;
use walbraid_schemas::envelope::Change;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::quote;
use walbraid_wire::Sql;

use crate::store::marks::Mark;

/// The columns of table `$1` that are not among `$2`, and that this node added over `$3` s ago.
const ADDED_COLUMNS: &str = "
SELECT attname::text FROM pg_catalog.pg_attribute
WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
    AND attname::text <> ALL ($2)
    AND CASE WHEN pg_catalog.current_setting('track_commit_timestamp')::boolean THEN (
        SELECT roident = 0
            AND timestamp < pg_catalog.clock_timestamp() - $3::float8 * interval '1 second'
        FROM pg_catalog.pg_xact_commit_timestamp_origin(xmin)) END";

/// Checks the parts of a lane.
#[derive(Default)]
pub struct OldShapeDetector {
    /// By relation: the mapping and the time of its last row since the catalog was checked. A
    /// mapping can be outdated until then.
    written: HashMap<u32, (Arc<Mapped>, Instant)>,
}

impl OldShapeDetector {
    /// The marks for the tables to which `changes` write rows that lack a column.
    pub fn check_changes(&mut self, changes: &[Change], targets: &[Target]) -> Vec<Mark> {
        let mut marks = Vec::new();
        for (index, target) in (0..).zip(targets) {
            let writes = |change: &Change| {
                matches!(change, Change::Insert { table, .. } | Change::Update { table, .. }
                    if *table == index)
            };
            if let Ok(mapped) = target
                && !mapped.is_excluded()
                && !mapped.is_parking()
                && changes.iter().any(writes)
            {
                let (relation, sent) = (mapped.relation(), mapped.columns());
                self.written
                    .insert(relation.oid, (Arc::clone(mapped), Instant::now()));
                if relation.columns.len() > sent.len() {
                    let is_sent = |place: usize| sent.iter().any(|one| one.column == place);
                    let columns = relation.columns.iter().enumerate();
                    let lacking = columns.filter(|(place, one)| !one.generated && !is_sent(*place));
                    marks.extend(lacking.map(|(_, column)| build_mark(mapped, &column.name)));
                }
            }
        }
        marks
    }

    /// Forgets the tables that were last written before `until`, when the catalog had not changed.
    pub fn confirm_mappings(&mut self, until: Instant) {
        self.written
            .retain(|_, (_, written_at)| *written_at > until);
    }

    /// The marks for the tables that got rows under a mapping that a new column had outdated.
    pub async fn check_mappings(&mut self, sql: &Sql) -> Result<Vec<Mark>, Failure> {
        let mut marks = Vec::new();
        for (oid, (mapped, written_at)) in &self.written {
            let columns = mapped.relation().columns.iter();
            let known = Vec::from_iter(columns.map(|column| column.name.as_str()));
            let age = written_at.elapsed().as_secs_f64();
            for row in sql.query(ADDED_COLUMNS, &[oid, &known, &age]).await? {
                marks.push(build_mark(mapped, row.try_get(0)?));
            }
        }
        self.written.clear();
        Ok(marks)
    }
}

fn build_mark(mapped: &Mapped, column: &str) -> Mark {
    let (table, name) = (mapped.table(), quote::identifier(column));
    let reason =
        format!("the publisher wrote rows before it had column {name}, so its values may differ");
    Mark::with_cause(
        TableName::new(&table.schema, &table.name),
        MarkCause::OldShape,
        reason,
    )
    .about(column)
}
