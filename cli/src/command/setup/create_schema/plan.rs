//! Chooses the entries of a dump that the missing tables need, and when each runs. No I/O.
//!
//! Choosing an entry also chooses what it depends on, its parts and its replicated partitions,
//! unless the subscriber has them. Within a batch the entries keep pg_dump's order.

use std::collections::{BTreeMap, HashMap};

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind, quote};

use super::archive::{ArchiveEntry, ObjectAddress};
use super::catalog::{DependentObject, RELATION, SchemaCatalog};

/// A batch is closed once it has this many entries.
const BATCH_ENTRIES: usize = 200;

#[derive(Default)]
pub(super) struct SchemaPlan {
    pub(super) batches: Vec<SchemaBatch>,
    /// The parts of new tables that are not created, by kind.
    pub(super) omitted: BTreeMap<&'static str, Vec<String>>,
    /// The SECURITY DEFINER functions that are created as SECURITY INVOKER.
    pub(super) invokers: Vec<String>,
    /// The created functions whose body is a string, which hides what they depend on.
    pub(super) opaque: Vec<String>,
}

/// One transaction on the subscriber.
#[derive(Default)]
pub(super) struct SchemaBatch {
    pub(super) steps: Vec<SchemaStep>,
    /// The replicated tables that it creates.
    pub(super) tables: Vec<TableName>,
}

pub(super) struct SchemaStep {
    /// The object's kind and name, for messages.
    pub(super) object: String,
    pub(super) sql: String,
    pub(super) timing: CreationTiming,
}

#[derive(Clone)]
pub(super) enum CreationTiming {
    Now,
    AfterLoad(TableName),
    AfterAllLoads,
}

impl SchemaPlan {
    /// With `defers`, secondary indexes and foreign keys wait for the initial copy.
    pub(super) fn new(
        entries: &[ArchiveEntry],
        catalog: &SchemaCatalog,
        defers: bool,
    ) -> Result<SchemaPlan, Stop> {
        let mut planner = SchemaPlanner::new(entries, catalog, defers);
        let mut chosen = Vec::new();
        for (oid, table) in &catalog.tables {
            if catalog.existing.contains(&(RELATION, *oid)) {
                continue;
            }
            for relation in table.partitions.iter().chain([oid]) {
                let place = planner.by_address.get(&(RELATION, *relation)).copied();
                planner.choose(place.ok_or_else(|| not_dumped(&table.name))?, &mut chosen);
            }
            if chosen.len() >= BATCH_ENTRIES {
                planner.close_batch(std::mem::take(&mut chosen));
            }
        }
        planner.close_batch(chosen);
        Ok(planner.plan)
    }

    /// Creates these objects and what they need, at once.
    pub(super) fn for_objects(
        entries: &[ArchiveEntry],
        catalog: &SchemaCatalog,
        wanted: &[ObjectAddress],
    ) -> SchemaPlan {
        let (mut planner, mut chosen) = (SchemaPlanner::new(entries, catalog, false), Vec::new());
        for address in wanted {
            if let Some(&place) = planner.by_address.get(address) {
                planner.choose(place, &mut chosen);
            }
        }
        planner.close_batch(chosen);
        planner.plan
    }
}

fn not_dumped(table: &TableName) -> Stop {
    let message = format!("pg_dump did not dump table {table} or one of its partitions");
    Stop::new(StopKind::MissingRight, message).hint(
        "Grant the publisher's role SELECT on the table and its partitions, and USAGE on their \
         schemas. If the table belongs to an extension, create the extension on the subscriber.",
    )
}

/// Entries are identified by their place in the dump.
struct SchemaPlanner<'a> {
    entries: &'a [ArchiveEntry],
    catalog: &'a SchemaCatalog,
    defers: bool,
    by_id: HashMap<i64, usize>,
    by_address: HashMap<ObjectAddress, usize>,
    /// For each entry, the entries that are created with it.
    companions: Vec<Vec<usize>>,
    visited: Vec<bool>,
    plan: SchemaPlan,
}

impl<'a> SchemaPlanner<'a> {
    fn new(entries: &'a [ArchiveEntry], catalog: &'a SchemaCatalog, defers: bool) -> Self {
        let places = || entries.iter().zip(0_usize..);
        let mut planner = SchemaPlanner {
            entries,
            catalog,
            defers,
            by_id: places().map(|(entry, place)| (entry.id, place)).collect(),
            by_address: places()
                .map(|(entry, place)| (entry.address, place))
                .collect(),
            companions: vec![Vec::new(); entries.len()],
            visited: vec![false; entries.len()],
            plan: SchemaPlan::default(),
        };
        for (entry, place) in places() {
            planner.link(entry, place);
        }
        planner
    }

    fn dependencies(&self, entry: &ArchiveEntry) -> Vec<usize> {
        let needs = self.catalog.needs.get(&entry.address).into_iter().flatten();
        entry
            .dependencies
            .iter()
            .filter_map(|id| self.by_id.get(id).copied())
            .chain(needs.filter_map(|address| self.by_address.get(address).copied()))
            .collect()
    }

    /// Makes an entry the companion of the object that it belongs to.
    fn link(&mut self, entry: &ArchiveEntry, place: usize) {
        if let Some(part) = self.catalog.parts.get(&entry.address) {
            if let Some(owner) = self.by_address.get(&part.owner) {
                self.companions[*owner].push(place);
            }
            return;
        }
        if !["TABLE ATTACH", "SEQUENCE OWNED BY", "ROW SECURITY"].contains(&entry.kind.as_str()) {
            return;
        }
        // These steps have the name of their object.
        let entries = self.entries;
        let is_own =
            |at: &usize| entries[*at].schema == entry.schema && entries[*at].name == entry.name;
        let (own, parents): (Vec<usize>, Vec<usize>) =
            self.dependencies(entry).into_iter().partition(is_own);
        let Some(&own) = own.first() else { return };
        self.companions[own].push(place);
        // A partition tree is created in one batch: a partition attached later would get its
        // parent's indexes at once.
        let has_partitions = entries[own].sql.contains("\nPARTITION BY ");
        if has_partitions || self.catalog.target(entries[own].address.1).is_some() {
            for parent in parents {
                self.companions[parent].push(own);
            }
        }
    }

    fn choose(&mut self, first: usize, chosen: &mut Vec<usize>) {
        let mut queue = vec![first];
        while let Some(place) = queue.pop() {
            let entries = self.entries;
            let entry = &entries[place];
            if std::mem::replace(&mut self.visited[place], true) || self.is_present(entry) {
                continue;
            }
            if let Some(what) = self.omission(entry) {
                self.plan
                    .omitted
                    .entry(what)
                    .or_default()
                    .push(qualified(entry));
                continue;
            }
            chosen.push(place);
            queue.extend(&self.companions[place]);
            if !(self.defers && entry.kind == "FK CONSTRAINT") {
                queue.extend(self.dependencies(entry));
            }
            if self.catalog.opaque.contains(&entry.address) {
                self.plan.opaque.push(qualified(entry));
            }
        }
    }

    /// Whether the object exists, belongs to a table that exists, or is inherited from one.
    fn is_present(&self, entry: &ArchiveEntry) -> bool {
        let exists = |address: ObjectAddress| self.catalog.existing.contains(&address);
        match self.catalog.parts.get(&entry.address) {
            Some(part) if entry.kind != "SEQUENCE" => {
                exists(part.owner)
                    || part
                        .attach
                        .as_ref()
                        .is_some_and(|(root, _)| exists((RELATION, *root)))
            }
            // Each index is attached by its own step.
            _ => exists(entry.address) || entry.kind == "INDEX ATTACH",
        }
    }

    fn omission(&self, entry: &ArchiveEntry) -> Option<&'static str> {
        let part = self.catalog.parts.get(&entry.address);
        let is_complete = |oid: &u32| {
            self.catalog
                .target(*oid)
                .is_some_and(|one| !one.is_filtered)
        };
        match entry.kind.as_str() {
            "POLICY" | "ROW SECURITY" => Some("row-level security"),
            "RULE" if part.is_some() => Some("rules"),
            "TRIGGER" if part?.fires => Some("triggers that would fire again on replicated rows"),
            "FK CONSTRAINT" if !part?.referenced.iter().all(is_complete) => {
                Some("foreign keys to tables that are not fully replicated")
            }
            _ => None,
        }
    }

    /// The statements that keep a new object from giving more privileges than on the publisher.
    /// It belongs to the subscriber's role, whose privileges a SECURITY DEFINER function would use.
    fn restrictions(&mut self, entry: &ArchiveEntry) -> Vec<String> {
        let revocations = self.catalog.revocations.get(&entry.address);
        let mut statements = revocations.cloned().unwrap_or_default();
        if let Some(signature) = self.catalog.definers.get(&entry.address) {
            statements.push(format!("ALTER ROUTINE {signature} SECURITY INVOKER"));
            self.plan.invokers.push(signature.clone());
        }
        statements
    }

    fn close_batch(&mut self, mut chosen: Vec<usize>) {
        chosen.sort_unstable();
        let mut batch = SchemaBatch::default();
        // An index can be attached once its parent exists, and referenced once it is attached.
        let (mut attachments, mut last) = (Vec::new(), Vec::new());
        let entries = self.entries;
        for entry in chosen.into_iter().map(|place| &entries[place]) {
            let step = |sql: &str, timing| SchemaStep {
                object: format!("{} {}", entry.kind.to_lowercase(), qualified(entry)),
                sql: sql.to_owned(),
                timing,
            };
            match (entry.kind.as_str(), self.catalog.parts.get(&entry.address)) {
                ("FK CONSTRAINT", Some(part)) if self.defers => {
                    let statements = self.foreign_key(entry, part);
                    last.extend(
                        statements
                            .iter()
                            .map(|sql| step(sql, CreationTiming::AfterAllLoads)),
                    );
                }
                ("FK CONSTRAINT", _) => last.push(step(&entry.sql, CreationTiming::Now)),
                // Existing rows may violate such a constraint.
                ("CHECK CONSTRAINT" | "CONSTRAINT", _)
                    if self.defers && entry.sql.trim_end().ends_with(" NOT VALID;") =>
                {
                    last.push(step(&entry.sql, CreationTiming::AfterAllLoads));
                }
                ("INDEX" | "CONSTRAINT", Some(part)) => {
                    let timing = self.index_timing(part);
                    attachments
                        .extend(part.attach.iter().map(|(_, sql)| step(sql, timing.clone())));
                    batch.steps.push(step(&entry.sql, timing));
                }
                // pg_dump assumes that the schema "public" exists.
                ("SCHEMA", _) => {
                    let sql = format!("CREATE SCHEMA {}", quote::identifier(&entry.name));
                    batch.steps.push(step(&sql, CreationTiming::Now));
                }
                _ => batch.steps.push(step(&entry.sql, CreationTiming::Now)),
            }
            for sql in self.restrictions(entry) {
                batch.steps.push(step(&sql, CreationTiming::Now));
            }
            if let (RELATION, oid) = entry.address
                && let Some(table) = self.catalog.tables.get(&oid)
            {
                batch.tables.push(table.name.clone());
                last.extend(
                    table
                        .adjustments
                        .iter()
                        .map(|sql| step(sql, CreationTiming::Now)),
                );
            }
        }
        batch.steps.extend(attachments.into_iter().chain(last));
        self.plan.batches.push(batch);
    }

    /// The index of a partitioned table has no storage, so it costs the load nothing.
    fn index_timing(&self, part: &DependentObject) -> CreationTiming {
        match self.catalog.target(part.owner.1) {
            Some(table) if self.defers && !part.is_key && !part.is_partitioned => {
                CreationTiming::AfterLoad(table.name.clone())
            }
            _ => CreationTiming::Now,
        }
    }

    /// Validating in a separate statement does not block writes. Before PostgreSQL 18, the foreign
    /// key of a partitioned table cannot be NOT VALID.
    fn foreign_key(&self, entry: &ArchiveEntry, part: &DependentObject) -> Vec<String> {
        let add = entry.sql.trim_end().trim_end_matches(';');
        let is_unchecked = add.ends_with(" NOT VALID") || add.ends_with(" NOT ENFORCED");
        match self
            .by_address
            .get(&part.owner)
            .map(|place| &self.entries[*place])
        {
            Some(table) if !is_unchecked && !part.is_partitioned => {
                let (table, name) = (
                    quote::qualified(&table.schema, &table.name),
                    quote::identifier(&part.name),
                );
                vec![
                    format!("{add} NOT VALID"),
                    format!("ALTER TABLE {table} VALIDATE CONSTRAINT {name}"),
                ]
            }
            _ => vec![add.to_owned()],
        }
    }
}

fn qualified(entry: &ArchiveEntry) -> String {
    match entry.schema.as_str() {
        "" => entry.name.clone(),
        schema => format!("{schema}.{}", entry.name),
    }
}
