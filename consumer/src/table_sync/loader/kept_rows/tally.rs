//! Compares a table with its staged copy, in temporary tables that end with the transaction.
//!
//! The copy's values are first read into the subscriber's types. Rows are then matched by a hash of
//! their text, which needs no operator from outside `pg_catalog`.

use walbraid_reader::error::Failure;
use walbraid_schemas::sql::quote;
use walbraid_schemas::text::escape::escape_copy_field;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::store::copy_chunks;

use super::changes::{ChangeCursor, CopiedChanges};
use super::decision::{RowMatch, RowTally};
use super::writer::ChangeWriter;
use crate::table_sync::loader::load::{TableLoad, delete_rows};
use crate::table_sync::loader::plan::copy_in;
use crate::table_sync::loader::sessions::redact;
use crate::table_sync::loader::store::SyncRow;

const DROP_TABLES: &str = "SET LOCAL client_min_messages = warning;
    DROP TABLE IF EXISTS pg_temp.copied, pg_temp.changed, pg_temp.unmatched CASCADE";

const TOTALS: &str = "
SELECT coalesce(sum(kept), 0)::int8 AS kept, coalesce(sum(purged), 0)::int8 AS purged,
    coalesce(sum(lacking), 0)::int8 AS lacking, count(*) FILTER (WHERE is_different) AS different,
    count(*) FILTER (WHERE is_reused) AS reused, count(*) FILTER (WHERE is_repeated) AS repeated
FROM pg_temp.unmatched";

/// The comparison of one table.
pub(super) struct RowComparer<'a> {
    pub(super) session: &'a Session,
    pub(super) row: &'a SyncRow,
    pub(super) load: &'a TableLoad,
    pub(super) changes: &'a CopiedChanges,
}

impl RowComparer<'_> {
    /// Counts the differences. The other methods work on the result of the last call.
    pub(super) async fn tally_rows(&self, matching: &RowMatch) -> Result<RowTally, Failure> {
        let compared = [&matching.identity[..], &matching.checked].concat();
        self.run(DROP_TABLES).await?;
        self.load_copy(&compared).await?;
        self.load_changes(&matching.identity).await?;
        let slots = list_slots(compared.len());
        let id = hash_columns(&slots[..matching.identity.len()]);
        let content = slots[matching.identity.len()..].join(", ");
        let content = format!("hashtextextended(ROW({content})::text COLLATE \"C\", 0)");
        self.run(&format!(
            "CREATE TEMPORARY VIEW versions AS SELECT *, {} AS is_unique FROM (
                 SELECT {id}, {content}, 1, 0, NULL::int8 FROM ({}) t
                 UNION ALL SELECT {id}, {content}, 0, 1, NULL FROM pg_temp.copied t
                 UNION ALL SELECT {id}, NULL, 0, 0, place FROM pg_temp.changed t
             ) v (id, content, own, copied, place);
             {}; ANALYZE pg_temp.unmatched",
            matching.is_unique,
            self.select_columns(&compared),
            include_str!("tally.sql")
        ))
        .await?;
        let totals = self.session.query_typed_one(TOTALS, &[]).await?;
        Ok(RowTally {
            kept: totals.try_get("kept")?,
            purged: totals.try_get("purged")?,
            lacking: totals.try_get("lacking")?,
            different: totals.try_get("different")?,
            reused: totals.try_get("reused")?,
            repeated: totals.try_get("repeated")?,
        })
    }

    /// Deletes all rows but the kept ones, which are not touched.
    pub(super) async fn delete_matched(&self, matching: &RowMatch) -> Result<(), Failure> {
        let plan = &self.load.plan;
        let replaced = plan.select_replaced(self.row.reason);
        let table = &plan.own_rows;
        let id = hash_columns(&matching.identity);
        self.run(&format!(
            "CREATE TEMPORARY TABLE walbraid_kept ON COMMIT DROP AS SELECT part, address FROM (
                 SELECT part, address, kept, row_number() OVER (PARTITION BY id) AS number
                 FROM (SELECT tableoid, ctid, {id} FROM {table} t WHERE {replaced})
                     t (part, address, id)
                 JOIN pg_temp.unmatched USING (id) WHERE kept > 0) numbered
             WHERE number <= kept;
             ANALYZE pg_temp.walbraid_kept"
        ))
        .await?;
        let name = &plan.name;
        let condition = format!(
            "({replaced}) AND NOT EXISTS (SELECT FROM pg_temp.walbraid_kept
                 WHERE part = {name}.tableoid AND address = {name}.ctid)"
        );
        delete_rows(self.session, plan, &condition).await
    }

    /// Applies the parked changes, so that the table has the purged rows. They then count as kept.
    pub(super) async fn restore_purged(&self, matching: &RowMatch) -> Result<(), Failure> {
        let writer = ChangeWriter::open(self.session, &self.row.name, matching).await?;
        writer.write_changes(self.changes).await?;
        self.run("UPDATE pg_temp.unmatched SET kept = kept + purged WHERE purged > 0")
            .await
    }

    /// In COPY's text format, a raw tab or newline is always a separator.
    async fn load_copy(&self, columns: &[String]) -> Result<(), Failure> {
        self.create_table("copied", columns).await?;
        let published = &self.load.plan.column_names;
        let locate = |name: &String| published.iter().position(|one| one == name);
        let places = Vec::from_iter(columns.iter().filter_map(locate));
        for number in 0..self.load.chunks.len() as i64 {
            let mut chunk = Vec::new();
            copy_chunks::append_staged(self.session, self.row.id, number, &mut chunk).await?;
            let mut lines = Vec::new();
            for line in chunk.split_inclusive(|byte| *byte == b'\n') {
                let fields = Vec::from_iter(line.split(|byte| matches!(byte, b'\t' | b'\n')));
                lines.push(b'0');
                for field in places.iter().filter_map(|place| fields.get(*place)) {
                    lines.push(b'\t');
                    lines.extend_from_slice(field);
                }
                lines.push(b'\n');
            }
            let copy = "COPY pg_temp.copied FROM STDIN";
            copy_in(self.session, copy, vec![lines.into()]).await?;
        }
        Ok(())
    }

    async fn load_changes(&self, columns: &[String]) -> Result<(), Failure> {
        self.create_table("changed", columns).await?;
        let mut cursor = ChangeCursor::default();
        while let Some(versions) = self
            .changes
            .read_versions(self.session, &mut cursor)
            .await?
        {
            let mut lines = Vec::new();
            for version in versions {
                lines.extend_from_slice(version.place.to_string().as_bytes());
                for name in columns {
                    lines.push(b'\t');
                    match version.values.get(name.as_str()) {
                        Some(Some(value)) => escape_copy_field(value.as_bytes(), &mut lines),
                        _ => lines.extend_from_slice(b"\\N"),
                    }
                }
                lines.push(b'\n');
            }
            let copy = "COPY pg_temp.changed FROM STDIN";
            copy_in(self.session, copy, vec![lines.into()]).await?;
        }
        Ok(())
    }

    /// Selects a column `place`, and then the table's `columns` under the names of their slots.
    fn select_columns(&self, columns: &[String]) -> String {
        let plan = &self.load.plan;
        let mut select = "SELECT 0::int8 AS place".to_owned();
        for (name, slot) in columns.iter().zip(list_slots(columns.len())) {
            select += &format!(", {} AS {slot}", quote::identifier(name));
        }
        let replaced = plan.select_replaced(self.row.reason);
        format!("{select} FROM {} WHERE {replaced}", plan.own_rows)
    }

    async fn create_table(&self, name: &str, columns: &[String]) -> Result<(), Failure> {
        let select = self.select_columns(columns);
        self.run(&format!(
            "CREATE TEMPORARY TABLE {name} ON COMMIT DROP AS {select} WITH NO DATA"
        ))
        .await
    }

    async fn run(&self, sql: &str) -> Result<(), Failure> {
        self.session.batch_execute(sql).await.map_err(redact)
    }
}

/// Column names that cannot clash with `place`.
fn list_slots(count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| format!("c{number}")))
}

/// The hash of these columns of table `t`.
pub(super) fn hash_columns(columns: &[String]) -> String {
    let quote = |name: &String| format!("t.{}", quote::identifier(name));
    hash_values(&Vec::from_iter(columns.iter().map(quote)))
}

/// The hash of these SQL expressions.
pub(super) fn hash_values(values: &[String]) -> String {
    format!("sha256(textsend(ROW({})::text))", values.join(", "))
}
