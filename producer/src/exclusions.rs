//! Applies a stream's exclusions: the publisher's patterns, and the filters of a lone export.
//!
//! `walbraid_schemas::exclusion` makes the decisions. This module shares one ledger among the
//! replication loop, the inventory and the copies, and feeds it from the catalog and from Kafka.

mod notes;
mod outline;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use serde_json::{Value, json};
use tokio_postgres::{Client, Error};
use walbraid_kafka::table_sync::Roster;
use walbraid_schemas::Table;
use walbraid_schemas::ddl::SchemaChange;
use walbraid_schemas::exclusion::{
    ColumnOutline, ExclusionLedger, ExclusionRules, ExportFilter, TableFate, TableOutline,
    TableVerdict,
};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table::facts::TableFacts;

pub use self::refusals::refuse_excluded_key;

/// Tables of the catalog, by OID.
pub type TableOutlines = BTreeMap<u32, TableOutline>;

/// The rules that keep tables, columns and messages out of Kafka. The default has none.
#[derive(Default)]
pub struct StreamExclusions {
    configured: ExclusionRules,
    /// The export's id in the list of subscribers, if the configuration has no subscriber.
    lone_export_id: Option<String>,
    roster: Option<Roster>,
    state: Mutex<ExclusionState>,
}

#[derive(Default)]
struct ExclusionState {
    /// The configured rules, without an export's filters that do not apply.
    rules: ExclusionRules,
    ledger: ExclusionLedger,
    is_only_reader: bool,
    /// The export settings by which the stream is known to be filtered.
    noted_filter: Vec<String>,
    /// The patterns without wildcards that are known not to be misspelled.
    known_patterns: BTreeSet<String>,
    loaded_at: Option<Instant>,
}

impl fmt::Debug for StreamExclusions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamExclusions").finish_non_exhaustive()
    }
}

impl StreamExclusions {
    pub fn new(configured: ExclusionRules, lone_export_id: Option<String>, roster: Roster) -> Self {
        let rules = ExclusionRules {
            export: None,
            ..configured.clone()
        };
        Self {
            configured,
            lone_export_id,
            roster: Some(roster),
            state: Mutex::new(ExclusionState {
                rules,
                ..ExclusionState::default()
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, ExclusionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether `publisher.exclude_tables` or `publisher.exclude_columns` is set.
    pub fn has_patterns(&self) -> bool {
        self.configured.has_patterns()
    }

    /// Whether `publisher.exclude_tables` matches this name.
    pub fn excludes_table(&self, schema: &str, name: &str) -> bool {
        self.configured
            .excludes_table(&TableName::new(schema, name))
    }

    /// The texts of those patterns.
    pub fn list_patterns(&self) -> Vec<String> {
        let ExclusionRules {
            tables, columns, ..
        } = &self.configured;
        tables
            .iter()
            .chain(columns)
            .map(ToString::to_string)
            .collect()
    }

    /// Whether any table or column can be hidden.
    pub(crate) fn hides_rows(&self) -> bool {
        self.has_patterns() || self.lock().rules.export.is_some()
    }

    /// The export whose filters and masks apply to the rows.
    pub(crate) fn find_export(&self) -> Option<Arc<dyn ExportFilter>> {
        self.lock().rules.export.clone()
    }

    /// Reads all tables, or one with its ancestors, and records their names. Returns none if
    /// nothing can be hidden.
    pub async fn follow_catalog(
        &self,
        client: &Client,
        oid: Option<u32>,
    ) -> Result<TableOutlines, Error> {
        if !self.hides_rows() {
            return Ok(TableOutlines::new());
        }
        let tables = outline::read_outlines(client, oid).await?;
        let state = &mut *self.lock();
        state.ledger.follow_catalog(&state.rules, &tables);
        Ok(tables)
    }

    /// Judges a table that [`Self::follow_catalog`] has returned. `key` has the columns of its
    /// events' keys.
    pub fn judge_outline(&self, table: &TableOutline, key: &[String]) -> TableVerdict {
        let state = self.lock();
        state.ledger.judge_outline(&state.rules, table, key)
    }

    /// Judges a table as pgoutput describes it. `tables` is the result of following its OID.
    pub(crate) fn judge_change(
        &self,
        table: &Table,
        facts: &TableFacts,
        tables: &TableOutlines,
    ) -> TableVerdict {
        let name_column = |name: &String| ColumnOutline {
            name: Some(name.clone()),
            ..ColumnOutline::default()
        };
        let change = TableOutline {
            oid: facts.oid,
            name: TableName::new(&table.schema, &table.name),
            columns: table
                .columns
                .iter()
                .map(|one| name_column(&one.name))
                .collect(),
            ..TableOutline::default()
        };
        let key = self.list_key_columns(table, facts);
        let state = &mut *self.lock();
        (state.ledger).judge_change(&state.rules, &change, tables.get(&facts.oid), &key)
    }

    /// The columns that an export's keys need.
    pub(crate) fn list_key_columns(&self, table: &Table, facts: &TableFacts) -> Vec<String> {
        let export = self.find_export();
        export.map_or_else(Vec::new, |one| one.list_key_columns(table, facts))
    }

    /// Removes what is hidden from a schema change.
    pub(crate) fn filter_schema_change(&self, change: &mut SchemaChange) {
        let state = &mut *self.lock();
        change.exclude(&state.rules, &mut state.ledger);
    }

    /// Tells a session what the patterns exclude now, for `STREAM_TABLES` and `EXCLUSIONS`.
    /// Returns the names of those tables and columns.
    pub async fn announce(&self, client: &Client) -> Result<Vec<String>, Error> {
        if !self.has_patterns() {
            return Ok(Vec::new());
        }
        let (mut setting, mut names) = (BTreeMap::<u32, Value>::new(), Vec::new());
        for (oid, table) in self.follow_catalog(client, None).await? {
            let verdict = self.judge_outline(&table, &[]);
            let columns = verdict.list_excluded_columns();
            if verdict.fate == TableFate::Excluded {
                setting.insert(oid, json!(true));
                names.push(table.name.to_string());
            } else if !columns.is_empty() {
                setting.insert(oid, json!(columns));
                names.extend(columns.iter().map(|name| format!("{}.{name}", table.name)));
            }
        }
        let select = "SELECT pg_catalog.set_config('walbraid.exclusions', $1, false)";
        client
            .execute(select, &[&json!(setting).to_string()])
            .await?;
        names.sort();
        Ok(names)
    }
}
