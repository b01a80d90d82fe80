//! Stops at a drop, a rename or a cast that would take data or a name away from another writer.
//!
//! An object that no longer exists needs no statement. So the stream continues once the user has
//! made the change on the subscriber.

use std::collections::BTreeSet;

use tokio_postgres::types::Oid;
use walbraid_catalog::{CommandPlan, former_name};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, RewriteChecksum};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::marks::Mark;

use super::describe::{
    find_table, has_rows, is_partition, quote_table, read_leaves, read_table_name,
};
use super::enum_labels::{USERS, list_new_columns};
use super::schema_change::ChangeApplier;
use crate::table_sync::writers::{ColumnChoice, find_own_column, written_by};

const HAS_COLUMN: &str = "
SELECT FROM pg_attribute WHERE (attrelid, attname) = (to_regclass($1), $2) AND NOT attisdropped";

/// Type `$1`, if it has the attribute or the label `$2`.
const TYPE_WITH_PART: &str = "
SELECT oid FROM pg_type t WHERE oid = to_regtype($1) AND (
    EXISTS (SELECT FROM pg_attribute
            WHERE (attrelid, attname) = (typrelid, $2) AND NOT attisdropped)
    OR EXISTS (SELECT FROM pg_enum WHERE (enumtypid, enumlabel) = (t.oid, $2)))";

/// One effect of a command on a table of the subscriber.
#[derive(Clone, Copy)]
enum TableEffect<'a> {
    Drop,
    DropColumn(&'a str),
    Rename,
    RenameColumn(&'a str),
    Detach,
    /// A change of a column's type that can round or cut its values.
    Cast,
    /// These two concern a type whose values the table holds.
    DropAttribute(&'a str),
    RenameLabel(&'a str),
}

impl<'a> TableEffect<'a> {
    /// The drops and renames of a table.
    fn list(subject: &'a ChangeSubject) -> Vec<Self> {
        let dropped = subject.drops.iter().filter(|one| one.kind == "COLUMN");
        let renamed = subject.renames.iter().filter(|one| one.kind == "COLUMN");
        (subject.is_dropped().then_some(Self::Drop).into_iter())
            .chain(dropped.filter_map(|one| one.part.as_deref().map(Self::DropColumn)))
            .chain(former_name(subject).map(|_| Self::Rename))
            .chain(renamed.map(|one| Self::RenameColumn(&one.from)))
            .collect()
    }

    fn removes_data(self) -> bool {
        matches!(
            self,
            Self::Drop | Self::DropColumn(_) | Self::Cast | Self::DropAttribute(_)
        )
    }

    fn refuse(self, table: &TableName, why: impl std::fmt::Display) -> Failure {
        let action = match self {
            Self::Drop => "drop".to_owned(),
            Self::DropColumn(name) => format!("drop column \"{name}\" of"),
            Self::Rename => "rename".to_owned(),
            Self::RenameColumn(name) => format!("rename column \"{name}\" of"),
            Self::Detach => "detach".to_owned(),
            Self::Cast => "change a column's type in".to_owned(),
            Self::DropAttribute(name) => format!("drop attribute \"{name}\" from the values of"),
            Self::RenameLabel(name) => format!("rename label \"{name}\" in the values of"),
        };
        let message = format!("cannot {action} table {table}, because {why}");
        Failure::Definite(Stop::new(StopKind::SubscriberShape, message).hint(
            "If no other writer needs it as it is, make the change on the subscriber yourself. \
             See `walbraid help shared-tables`.",
        ))
    }
}

impl ChangeApplier<'_> {
    /// Fails if one of the command's drops or renames concerns another writer.
    pub(super) async fn protect_shared_tables(&mut self) -> Result<(), Failure> {
        for subject in &self.change.subjects {
            let former = former_name(subject);
            if let Some(schema) = former.as_ref().filter(|_| subject.kind == "SCHEMA") {
                self.protect_schema(&schema.name).await?;
            }
            if subject.kind == "TYPE" {
                self.protect_values(subject).await?;
            }
            if !subject.is_table() {
                continue;
            }
            self.protect_namesake(subject).await?;
            let table = former.unwrap_or_else(|| subject.table_name());
            let mut effects = TableEffect::list(subject);
            if self.is_detached(subject, &table).await? {
                effects.push(TableEffect::Detach);
            }
            for effect in effects {
                if self.has_object(&table, effect).await? {
                    self.protect_table(&table, effect).await?;
                    self.protect_children(&table, effect).await?;
                }
            }
        }
        Ok(())
    }

    /// Looks at the plan's casts, if the command may have changed the publisher's values.
    pub(super) async fn protect_from_casts(&mut self, plan: &CommandPlan) -> Result<(), Failure> {
        let is_lossy =
            |one: &RewriteChecksum| one.recomputed.as_ref().is_none_or(|c| !c.is_empty());
        let mut checksums = self.change.subjects.iter().flat_map(|one| &one.checksum);
        if !checksums.any(is_lossy) {
            return Ok(());
        }
        let casts = plan.steps.iter().filter(|one| one.on_empty_table.is_some());
        for table in BTreeSet::from_iter(casts.flat_map(|step| &step.table)) {
            self.protect_table(table, TableEffect::Cast).await?;
            self.protect_children(table, TableEffect::Cast).await?;
        }
        Ok(())
    }

    /// Looks at the tables that hold values of a type which loses an attribute or a label.
    async fn protect_values(&mut self, subject: &ChangeSubject) -> Result<(), Failure> {
        let (session, name) = (self.session, quote_table(&subject.table_name()));
        let dropped = subject.drops.iter().filter(|one| one.kind == "ATTRIBUTE");
        let dropped = dropped.filter_map(|one| one.part.as_deref());
        let renamed = subject.renames.iter().filter(|one| one.kind == "VALUE");
        let effects = (dropped.map(|part| (part, TableEffect::DropAttribute(part))))
            .chain(renamed.map(|one| (&*one.from, TableEffect::RenameLabel(&one.from))));
        for (part, effect) in Vec::from_iter(effects) {
            let Some(row) = session.query(TYPE_WITH_PART, &[&name, &part]).await?.pop() else {
                continue;
            };
            let mut tables = Vec::new();
            for row in session
                .query(USERS, &[&vec![row.try_get::<_, Oid>(0)?]])
                .await?
            {
                let table = read_table_name(&row)?;
                self.protect_table(&table, effect).await?;
                tables.push(table);
            }
            if effect.removes_data()
                && let Some(table) = self.find_unreplicated(tables).await?
            {
                return Err(effect.refuse(&table, "it has rows and is not replicated"));
            }
        }
        Ok(())
    }

    /// Marks a table whose new column the subscriber already has, with values of its own. No copy
    /// then replaces them.
    async fn protect_namesake(&mut self, subject: &ChangeSubject) -> Result<(), Failure> {
        let (session, context) = (self.session, self.context);
        let added = list_new_columns(subject);
        let added = Vec::from_iter(added.filter_map(|one| one.notes.get("unquoted").cloned()));
        let Some(target) = subject.target.as_ref().filter(|_| !added.is_empty()) else {
            return Ok(());
        };
        let is_replaced =
            |name: &String| subject.drops.iter().any(|d| d.part.as_ref() == Some(name));
        if subject.is_new
            || subject.moves.is_some()
            || added.iter().any(is_replaced)
            || self.copies.is_unready(target)
            || context.config.replication.may_be_two_way()
        {
            return Ok(());
        }
        let (table, added) = (subject.table_name(), ColumnChoice::Only(&added));
        let Some(writer) = find_own_column(session, &table, added).await? else {
            return Ok(());
        };
        let writers = self.copies.read_writers(session).await?;
        // Another publisher of a merged table has added the column first.
        if (writers.find(target, &context.config.replication))
            .is_some_and(|one| one.is_replicated())
        {
            return Ok(());
        }
        writers.add([target.clone()], &writer);
        let reason = format!("the publisher has added a column, but {writer}");
        (self.copies).mark(Mark::with_cause(
            target.clone(),
            MarkCause::Migrated,
            reason,
        ));
        Ok(())
    }

    async fn protect_schema(&mut self, schema: &str) -> Result<(), Failure> {
        let writers = self.copies.read_writers(self.session).await?;
        let mut shared = writers
            .list_replicated(&self.context.config.replication)
            .into_iter();
        match shared.find(|(table, _)| table.schema == schema) {
            Some((table, writer)) => Err(TableEffect::Rename.refuse(table, writer)),
            None => Ok(()),
        }
    }

    async fn protect_table(
        &mut self,
        table: &TableName,
        effect: TableEffect<'_>,
    ) -> Result<(), Failure> {
        let writers = self.copies.read_writers(self.session).await?;
        let replication = &self.context.config.replication;
        let writer = if effect.removes_data() {
            writers.examine(self.session, table, replication).await?
        } else {
            writers.find(table, replication)
        };
        let Some(writer) = writer else {
            return Ok(());
        };
        let loses_data = effect.removes_data() && writer.forbids_removal();
        if writer.is_replicated() || loses_data && has_rows(self.session, table).await? {
            return Err(effect.refuse(table, writer));
        }
        Ok(())
    }

    /// A drop or a cast reaches the table's partitions and inheritance children, published or not.
    async fn protect_children(
        &self,
        table: &TableName,
        effect: TableEffect<'_>,
    ) -> Result<(), Failure> {
        // All partitions of a published root get the stream's rows.
        let is_root = |one: &ChangeSubject| {
            one.is_partitioned && one.former_target.is_some() && one.table_name() == *table
        };
        if !effect.removes_data() || self.change.subjects.iter().any(is_root) {
            return Ok(());
        }
        let leaves = read_leaves(self.session, table).await?;
        match self.find_unreplicated(leaves).await? {
            Some(leaf) => {
                let why = format!("its child {leaf} has rows and is not replicated");
                Err(effect.refuse(table, why))
            }
            None => Ok(()),
        }
    }

    /// The first of the tables that has rows, and that neither the command nor the stream has.
    async fn find_unreplicated(
        &self,
        mut tables: Vec<TableName>,
    ) -> Result<Option<TableName>, Failure> {
        let subjects = self.change.subjects.iter().filter(|one| one.is_table());
        let named = BTreeSet::from_iter(subjects.map(ChangeSubject::table_name));
        tables.retain(|table| !named.contains(table));
        if tables.is_empty() {
            return Ok(None);
        }
        let written = written_by(self.session, &self.context.config.stream).await?;
        for table in tables {
            if written.as_ref().is_some_and(|all| !all.contains(&table))
                && has_rows(self.session, &table).await?
            {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }

    /// Whether the command takes the table out of the root under whose name it was published.
    async fn is_detached(
        &self,
        subject: &ChangeSubject,
        table: &TableName,
    ) -> Result<bool, Failure> {
        let mut objects = subject.objects.iter();
        let has_no_parent =
            objects.any(|one| one.kind == "table" && !one.facts.contains_key("partition of"));
        match &subject.former_target {
            Some(root) if has_no_parent && root != table => {
                is_partition(self.session, table, root).await
            }
            _ => Ok(false),
        }
    }

    async fn has_object(
        &self,
        table: &TableName,
        effect: TableEffect<'_>,
    ) -> Result<bool, Failure> {
        let (TableEffect::DropColumn(name) | TableEffect::RenameColumn(name)) = effect else {
            return Ok(find_table(self.session, table).await?.is_some());
        };
        let table = quote_table(table);
        let found = self.session.query(HAS_COLUMN, &[&table, &name]).await?;
        Ok(!found.is_empty())
    }
}
