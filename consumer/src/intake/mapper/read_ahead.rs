//! Maps the new tables of several records together, which costs a fraction of mapping each alone.
//!
//! This only fills the caches, and makes one attempt. Whatever it leaves out is mapped when its
//! record is admitted, which retries and reports errors. It never looks past a schema change.

use std::collections::HashSet;
use std::sync::Arc;

use walbraid_reader::error::{Failure, in_time};
use walbraid_reader::log::record::FetchedRecord;
use walbraid_schemas::envelope::schema_copy::Collector;
use walbraid_schemas::envelope::{LinkKind, Part, TableRef};
use walbraid_schemas::table::Table;

use super::RecordMapper;
use super::outlet::MapperOutlet;

/// Fewer tables are mapped one at a time.
const AHEAD_TABLES_MIN: usize = 8;

/// No further record is added beyond this, because the engine may be idle meanwhile.
const AHEAD_TABLES_MAX: usize = 128;

/// These bound the time and the memory of one statement.
const GROUP_TABLES_MAX: usize = 256;
const GROUP_COLUMNS_MAX: usize = 8_192;

impl RecordMapper {
    /// Whether the record has a table without a mapping.
    pub(super) fn needs_mapping(&self, record: &FetchedRecord) -> bool {
        let part = self.find_applicable(record);
        part.is_some_and(|part| !part.tables.iter().all(|one| self.catalog.has_mapping(one)))
    }

    /// Maps the new tables of `current` and of some `following` records. Returns how many of
    /// those it has not looked at.
    pub(super) async fn read_ahead(
        &mut self,
        current: &FetchedRecord,
        following: &[FetchedRecord],
        outlet: &mut MapperOutlet,
    ) -> Result<usize, Failure> {
        let mut records = vec![current];
        records.extend(
            following
                .iter()
                .take_while(|one| !self.may_change_schema(one)),
        );
        let (wanted, seen) = self.list_unmapped(&records);
        if wanted.len() >= AHEAD_TABLES_MIN {
            self.flush(outlet).await?;
            let mut copies = Collector::default();
            for (name, value) in records[..seen].iter().flat_map(|one| &one.schema_headers) {
                copies.offer(name, value);
            }
            let resolve = self.tables.resolve_available(&wanted, copies);
            let tables = outlet.stop.run_until_cancelled(resolve).await;
            let tables = tables.ok_or(Failure::Shutdown)?;
            let parts = Vec::from_iter(records.iter().filter_map(|one| self.find_applicable(one)));
            self.map_groups(&tables, &parts, outlet).await?;
        }
        Ok(following.len() + 1 - seen)
    }

    /// The tables without a mapping in the first records, and the number of those records.
    fn list_unmapped(&self, records: &[&FetchedRecord]) -> (Vec<TableRef>, usize) {
        let mut listed = HashSet::new();
        let mut tables = Vec::new();
        for (seen, record) in records.iter().enumerate() {
            if tables.len() >= AHEAD_TABLES_MAX {
                return (tables, seen);
            }
            let part = self.find_applicable(record);
            for table in part.iter().flat_map(|part| &part.tables) {
                if !self.catalog.has_mapping(table) && listed.insert(*table) {
                    tables.push(*table);
                }
            }
        }
        (tables, records.len())
    }

    /// Maps `tables`, and raises their sequences past the rows of `parts`.
    async fn map_groups(
        &mut self,
        tables: &[(TableRef, Arc<Table>)],
        parts: &[&Part],
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        let widest = tables
            .iter()
            .map(|(_, table)| table.columns.len())
            .fold(1, usize::max);
        for group in tables.chunks((GROUP_COLUMNS_MAX / widest).clamp(1, GROUP_TABLES_MAX)) {
            let change_count = self.catalog.change_count();
            let limit = self.catalog.session.answer_limit;
            let attempt = in_time(limit, Box::pin(self.catalog.map_group(group)));
            let outcome = outlet.stop.run_until_cancelled(attempt).await;
            if self.catalog.change_count() != change_count {
                outlet.tables_changed();
            }
            let mapped = match outcome.ok_or(Failure::Shutdown)? {
                Ok(mapped) => mapped,
                Err(failure) => {
                    let error = failure.into_stop().message;
                    tracing::debug!(error, "could not map tables together");
                    break;
                }
            };
            if let Some(sequences) = &mut self.sequences {
                let session = &mut self.catalog.session;
                Box::pin(sequences.serve_tables(&mapped, parts, session, &outlet.stop)).await;
            }
        }
        Ok(())
    }

    fn find_applicable<'r>(&self, record: &'r FetchedRecord) -> Option<&'r Part> {
        self.applicable_part(record.offset, record.envelope.as_ref().ok()?)
    }

    /// Whether this record or another lane may apply a schema change before the next record.
    fn may_change_schema(&self, record: &FetchedRecord) -> bool {
        let (Some(ddl), Some(part)) = (&self.ddl, self.find_applicable(record)) else {
            return false;
        };
        // The schema changes of a transaction that was prepared before a restart are not known.
        part.kind == LinkKind::CommitPrepared || ddl.must_examine(record, part)
    }
}
