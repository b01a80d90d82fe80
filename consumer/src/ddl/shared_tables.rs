//! Stops at a drop or a rename that would take data or a name away from another writer.
//!
//! An object that no longer exists needs no statement. So the stream continues once the user has
//! made the change on the subscriber.

use std::collections::BTreeSet;

use walbraid_catalog::former_name;
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::ChangeSubject;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use super::describe::{find_table, has_rows, is_partition, quote_table, read_leaves};
use super::schema_change::ChangeApplier;

const HAS_COLUMN: &str = "
SELECT FROM pg_attribute WHERE (attrelid, attname) = (to_regclass($1), $2) AND NOT attisdropped";

/// One effect of a command on a table of the subscriber.
#[derive(Clone, Copy)]
enum TableEffect<'a> {
    Drop,
    DropColumn(&'a str),
    Rename,
    RenameColumn(&'a str),
    Detach,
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
        matches!(self, Self::Drop | Self::DropColumn(_))
    }

    fn refuse(self, table: &TableName, why: impl std::fmt::Display) -> Failure {
        let action = match self {
            Self::Drop => "drop".to_owned(),
            Self::DropColumn(name) => format!("drop column \"{name}\" of"),
            Self::Rename => "rename".to_owned(),
            Self::RenameColumn(name) => format!("rename column \"{name}\" of"),
            Self::Detach => "detach".to_owned(),
        };
        let message = format!("cannot {action} table {table}, because {why}");
        Failure::Definite(Stop::new(StopKind::SubscriberShape, message).hint(
            "If no other writer needs it as it is, make the change on the subscriber yourself, and \
             restart the consumer. See `walbraid help shared-tables`.",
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
            if !subject.is_table() {
                continue;
            }
            let table = former.unwrap_or_else(|| subject.table_name());
            let mut effects = TableEffect::list(subject);
            if self.is_detached(subject, &table).await? {
                effects.push(TableEffect::Detach);
            }
            for effect in effects {
                if self.has_object(&table, effect).await? {
                    self.protect_table(&table, effect).await?;
                    self.protect_partitions(subject, effect).await?;
                }
            }
        }
        Ok(())
    }

    async fn protect_schema(&mut self, schema: &str) -> Result<(), Failure> {
        let writers = self.copies.read_writers(self.session, self.context).await?;
        let mut shared = writers.list_replicated(&self.context.options).into_iter();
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
        let writers = self.copies.read_writers(self.session, self.context).await?;
        let Some(writer) = writers.find(table, &self.context.options) else {
            return Ok(());
        };
        let loses_data = effect.removes_data() && writer.forbids_removal();
        if writer.is_replicated() || loses_data && has_rows(self.session, table).await? {
            return Err(effect.refuse(table, writer));
        }
        Ok(())
    }

    /// A drop reaches all partitions. If they are published by themselves, the command names the
    /// stream's, and the rows of any other are not the stream's.
    async fn protect_partitions(
        &self,
        subject: &ChangeSubject,
        effect: TableEffect<'_>,
    ) -> Result<(), Failure> {
        if !(effect.removes_data() && subject.is_partitioned) || subject.former_target.is_some() {
            return Ok(());
        }
        let tables = self.change.subjects.iter().filter(|one| one.is_table());
        let (named, table) = (
            BTreeSet::from_iter(tables.map(ChangeSubject::table_name)),
            subject.table_name(),
        );
        for leaf in read_leaves(self.session, &table).await? {
            if !named.contains(&leaf) && has_rows(self.session, &leaf).await? {
                let why = format!("its partition {leaf} has rows and is not replicated");
                return Err(effect.refuse(&table, why));
            }
        }
        Ok(())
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
