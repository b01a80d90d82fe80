//! Applies the parked changes of an automatic copy before a migration changes their table.
//!
//! The migration then meets the rows that it met on the publisher, and converts them like all
//! others. So a constraint finds its backfill, and an archive keeps a row that is purged later.

use std::collections::BTreeSet;

use tokio_postgres::types::Oid;
use walbraid_catalog::former_name;
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, DescriptionReason, ObjectDescription, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::catalog::Session;

use super::CopyLedger;
use crate::ddl::describe::{quote_table, read_table_name};
use crate::ddl::enum_labels::USERS;
use crate::table_sync::loader::{ParkedOutcome, apply_parked};

const TYPES: &str = "
SELECT ARRAY(SELECT to_regtype(name)::oid FROM unnest($1::text[]) name) AS types";

impl CopyLedger {
    /// Prepares the tables whose rows the change converts, checks, moves or drops.
    pub(in crate::ddl) async fn prepare_tables(
        &mut self,
        session: &Session,
        change: &SchemaChange,
    ) -> Result<(), Failure> {
        if self.automatic.is_empty() {
            return Ok(());
        }
        let (mut tables, mut types) = (BTreeSet::new(), Vec::new());
        for subject in change.subjects.iter().filter(|one| concerns_rows(one)) {
            if subject.is_table() {
                tables.extend(subject.former_target.iter().chain(&subject.target).cloned());
            } else if matches!(&*subject.kind, "TYPE" | "DOMAIN") {
                types.push(quote_table(&subject.table_name()));
            }
        }
        if !types.is_empty() {
            let types: Vec<Option<Oid>> = session.query_one(TYPES, &[&types]).await?.get("types");
            for row in session.query(USERS, &[&types]).await? {
                let table = read_table_name(&row)?;
                // Staged rows can have a label or an attribute that the type loses.
                self.restart(&table);
                tables.insert(table);
            }
        }
        for table in &tables {
            self.apply_parked(session, table).await?;
        }
        Ok(())
    }

    async fn apply_parked(&mut self, session: &Session, table: &TableName) -> Result<(), Failure> {
        let Some(id) = self.find_automatic(table) else {
            return Ok(());
        };
        // The loader must not load the copy or apply a change meanwhile.
        if !super::lock_rows(session, table).await? {
            return Ok(());
        }
        let Some(cause) = self.read_cause(session, table).await? else {
            return Ok(());
        };
        match apply_parked(session, id, table, cause).await? {
            ParkedOutcome::Empty => return Ok(()),
            ParkedOutcome::Applied => {}
            ParkedOutcome::Left => cause.has_earlier_shapes = true,
        }
        self.restart(table);
        Ok(())
    }
}

/// Whether rows from before the command can be wrong or refused after it.
fn concerns_rows(subject: &ChangeSubject) -> bool {
    let restricts = |one: &ObjectDescription| {
        let kinds = [
            "column",
            "constraint",
            "domain",
            "domain constraint",
            "composite type",
        ];
        one.reason != DescriptionReason::Needed
            && (kinds.contains(&&*one.kind) || one.facts.contains_key("unique"))
    };
    let renames_values = |kind: &str| {
        matches!(
            kind,
            "COLUMN" | "ATTRIBUTE" | "VALUE" | "PRIMARY KEY" | "UNIQUE"
        )
    };
    !subject.is_new
        && !subject.is_needed
        && former_name(subject).is_none()
        && (subject.checksum.is_some()
            || subject.former_target != subject.target
            || subject.objects.iter().any(restricts)
            || subject.drops.iter().any(|one| one.kind != "INDEX")
            || subject.renames.iter().any(|one| renames_values(&one.kind)))
}
