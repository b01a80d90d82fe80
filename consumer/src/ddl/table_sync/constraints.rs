//! Postpones the constraints that the subscriber's rows do not meet, and runs pending statements
//! before a change outdates them.
//!
//! The publisher's rows have met such a constraint, so the subscriber's differ, whether or not a
//! cause is known yet. The constraint is added as NOT VALID if it can be, because it then follows
//! later migrations by itself.

use tokio_postgres::error::SqlState;
use walbraid_catalog::{CommandStep, DeferredStatement, ObjectLabel};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, DescriptionReason, ObjectDescription};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote::literal;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::database::savepoint::attempt;
use walbraid_subscriber::store::deferred::{self, KeyIdentity};

use crate::ddl::describe::quote_table;
use crate::ddl::schema_change::ChangeApplier;
use crate::table_sync::{self, add_unchecked_sql, read_statement};

/// The valid foreign keys from and to a table or its partitions, with the schema and name of both
/// their tables.
const KEYS: &str = "
SELECT conrelid::regclass::text, quote_ident(conname), pg_get_constraintdef(oid),
       (pg_identify_object_as_address('pg_class'::regclass, conrelid, 0)).object_names,
       (pg_identify_object_as_address('pg_class'::regclass, confrelid, 0)).object_names
FROM pg_constraint
WHERE contype = 'f' AND convalidated AND conparentid = 0 AND ARRAY[conrelid, confrelid] && ARRAY(
    SELECT relid::oid FROM pg_partition_tree(to_regclass($1)) UNION SELECT to_regclass($1))";

impl ChangeApplier<'_> {
    /// Runs the statements that wait for the copy of a changed table, while their names still hold.
    /// One that fails keeps waiting, unless the change outdates it.
    pub(in crate::ddl) async fn run_deferred(&mut self) -> Result<(), Failure> {
        let (session, stream) = (self.session, &self.context.config.stream);
        let rows = deferred::read_without_lsn(session, stream).await?;
        let pending = Vec::from_iter(rows.iter().map(|row| (row.id, read_statement(row))));
        for (id, statement) in DeferredStatement::select_due(pending, self.change) {
            if let Some((table, key)) = &statement.checked_key {
                postpone_check(session, stream, (table, key), Some(&statement)).await?;
            } else if !self.try_deferred(&statement).await? {
                continue;
            }
            deferred::delete(session, id).await?;
        }
        Ok(())
    }

    /// Returns whether the statement is done with. Rows that a copy will replace need not allow it.
    async fn try_deferred(&mut self, statement: &DeferredStatement) -> Result<bool, Failure> {
        let (session, sql) = (self.session, &statement.sql);
        let Some(refusal) = attempt(session, sql).await? else {
            return Ok(true);
        };
        let subjects = self.change.subjects.iter();
        let subjects = Vec::from_iter(subjects.filter(|one| statement.is_affected_by(one)));
        let is_obsolete = subjects.iter().any(|one| one.is_dropped());
        let named = refusal.schema().zip(refusal.table());
        let Some((schema, name)) = named.filter(|_| refusal.code().code().starts_with("23")) else {
            return Ok(is_obsolete);
        };
        let table = TableName::new(schema, name);
        if self.empty_table(&table, &table).await? && attempt(session, sql).await?.is_none() {
            return Ok(true);
        }
        let is_outdated = subjects.into_iter().any(may_remove_constraint);
        if is_outdated && !is_obsolete {
            let object = ObjectLabel::of_text(format!("a constraint of table {table}"));
            self.report(
                &object,
                "its table changed again before the rows allowed it",
            );
        }
        Ok(is_outdated)
    }

    /// Lets the stream pass a constraint that the rows of `failing` violate. Returns false if no
    /// copy can repair them, and the table is no archive.
    pub(in crate::ddl) async fn postpone_constraint(
        &mut self,
        step: &CommandStep,
        failing: &TableName,
    ) -> Result<bool, Failure> {
        let (Some(table), Some(constraint)) = (&step.table, &step.constraint) else {
            return Ok(false);
        };
        let (session, addition) = (self.session, step.addition.as_ref());
        if self.has_archived_rows(table).await? {
            // A change would hit each archived row that has its key.
            if addition.is_some_and(|one| one.is_table_key) {
                return Ok(false);
            }
            if !add_unchecked(session, addition).await? {
                self.report(&step.object, "archived rows do not meet it");
            }
            return Ok(true);
        }
        let Some(target) = self.find_target(failing, table) else {
            return Ok(false);
        };
        (self.copy_values(&target, "its rows do not meet a new constraint")).await?;
        if !self.copies.is_unready(&target) {
            return Ok(false);
        }
        let stream = &self.context.config.stream;
        postpone_check(session, stream, (&quote_table(table), constraint), addition).await?;
        Ok(true)
    }
}

/// Whether the command may drop a constraint that the table lacks, or rename what it names.
fn may_remove_constraint(subject: &ChangeSubject) -> bool {
    let is_nullable = |one: &ObjectDescription| {
        one.kind == "column"
            && one.reason == DescriptionReason::Changed
            && !one.facts.contains_key("not null")
    };
    !subject.drops.is_empty()
        || !subject.renames.is_empty()
        || subject.objects.iter().any(is_nullable)
}

/// Adds a constraint as NOT VALID, and returns whether it exists. A unique one cannot be, nor NOT
/// NULL or a partitioned table's foreign key before PostgreSQL 18.
async fn add_unchecked(
    session: &Session,
    addition: Option<&DeferredStatement>,
) -> Result<bool, Failure> {
    let Some(addition) = addition else {
        return Ok(true);
    };
    let refusal = attempt(session, &add_unchecked_sql(addition)).await?;
    // The loader may have added it since `addition` was read.
    Ok(refusal.is_none_or(|one| *one.code() == SqlState::DUPLICATE_OBJECT))
}

/// Has the rows checked against the quoted constraint of the quoted table once every table is
/// ready. If it does not exist yet, `addition` adds it now without that check, or else then.
pub(in crate::ddl) async fn postpone_check(
    session: &Session,
    stream: &str,
    (table, key): (&str, &str),
    addition: Option<&DeferredStatement>,
) -> Result<(), Failure> {
    if !add_unchecked(session, addition).await?
        && let Some(addition) = addition
    {
        return table_sync::defer_statements(session, stream, &[(None, addition.clone())]).await;
    }
    let select = "SELECT oid, conrelid, conname::text FROM pg_constraint
                  WHERE conrelid = to_regclass($1) AND conname = (parse_ident($2))[1]::name";
    let row = session.query_one(select, &[&table, &key]).await?;
    store_validation(session, stream, &KeyIdentity::read(&row)?).await
}

/// Updates the postponed checks of keys that were renamed, or rebuilt for a column's new type.
/// A check finds its key by OID or by name, so it would lose one to which both have happened.
pub(in crate::ddl) async fn follow_changed_keys(
    session: &Session,
    stream: &str,
) -> Result<(), Failure> {
    for key in deferred::take_outdated_validations(session, stream).await? {
        store_validation(session, stream, &key).await?;
    }
    Ok(())
}

async fn store_validation(
    session: &Session,
    stream: &str,
    key: &KeyIdentity,
) -> Result<(), Failure> {
    let oid = key.oid;
    let relation = key.relation;
    // By then the key may have another name or another OID, or be gone.
    let body = format!(
        "DECLARE one record; BEGIN FOR one IN SELECT conrelid, conname FROM pg_constraint \
         WHERE NOT convalidated AND (oid = {oid} OR conrelid = {relation} AND conname = {} \
         AND NOT EXISTS (SELECT FROM pg_constraint WHERE oid = {oid})) LOOP \
         EXECUTE format('ALTER TABLE %s VALIDATE CONSTRAINT %I', one.conrelid::regclass, \
         one.conname); END LOOP; END",
        literal(&key.name)
    );
    let validation = format!("DO {}", literal(&body));
    deferred::insert_validation(session, stream, oid, &validation).await
}

/// Calls [`postpone_check`] for every valid key from and to `table`. Returns whether it has any.
pub(in crate::ddl) async fn postpone_checks(
    session: &Session,
    stream: &str,
    table: &TableName,
) -> Result<bool, Failure> {
    let keys = session.query(KEYS, &[&quote_table(table)]).await?;
    for row in &keys {
        let (table, key, definition): (&str, &str, &str) =
            (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
        let drop = format!("ALTER TABLE {table} DROP CONSTRAINT {key}");
        session.batch_execute(&drop).await?;
        let add = format!("ALTER TABLE {table} ADD CONSTRAINT {key} {definition}");
        let mut addition = DeferredStatement::unrelated(add);
        addition.checked_key = Some((table.to_owned(), key.to_owned()));
        for column in [3, 4] {
            if let [schema, name] = row.try_get::<_, Vec<&str>>(column)?[..] {
                addition.uses.insert(TableName::new(schema, name));
            }
        }
        postpone_check(session, stream, (table, key), Some(&addition)).await?;
    }
    Ok(!keys.is_empty())
}
