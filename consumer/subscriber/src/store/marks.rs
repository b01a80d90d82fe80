//! Reads and writes `walbraid.out_of_sync`.

pub mod copies;
mod mark;
mod snapshot;

use std::borrow::Cow;

use tokio_postgres::Row;
use tokio_postgres::types::{PgLsn, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::quote;
use walbraid_wire::Sql;

pub(crate) use self::mark::ClearCondition;
pub use self::mark::Mark;
pub use self::snapshot::MarkSnapshot;
use crate::database::encoding::{escaped, legible, unescaped};
use crate::store::schema;

/// The marks of a stream, ordered by table.
pub async fn read(sql: &Sql, stream: &str) -> Result<Vec<Mark>, Failure> {
    match schema::is_installed(sql).await? {
        true => select(sql, stream).await,
        false => Ok(Vec::new()),
    }
}

/// Like [`read`], for a schema that is known to store marks.
pub(crate) async fn select(sql: &Sql, stream: &str) -> Result<Vec<Mark>, Failure> {
    let query = "SELECT table_schema, table_name, cause, subject, reason, since, relation, belongs,
                        withheld
                 FROM walbraid.out_of_sync WHERE stream = $1 ORDER BY 1, 2, 3, 4";
    let mark = |row: &Row| {
        let name = |at: usize| {
            row.try_get(at)
                .map(|text| unescaped(sql.server_encoding(), text))
        };
        let until = Option::zip(row.try_get(6)?, row.try_get(7)?);
        Ok(Mark {
            table: TableName::new(name(0)?, name(1)?),
            cause: row.try_get(2)?,
            subject: name(3)?,
            reason: row.try_get(4)?,
            since: row.try_get(5)?,
            withheld: row.try_get(8)?,
            seen_lsn: None,
            until: until.map(|(relation, belongs)| ClearCondition { relation, belongs }),
        })
    };
    sql.query_typed(query, &[(&stream, Type::TEXT)])
        .await?
        .iter()
        .map(mark)
        .collect()
}

/// Adds a mark. If it exists with a different condition, only a manual repair can clear it.
/// An existing row is always written, so that a [`MarkSnapshot`] notices the recurrence.
pub async fn insert(sql: &Sql, stream: &str, mark: &Mark) -> Result<(), Failure> {
    insert_all(sql, stream, std::slice::from_ref(mark)).await
}

/// Like [`insert`], in one statement. Marks that have the same key must be equal.
pub async fn insert_all(sql: &Sql, stream: &str, marks: &[Mark]) -> Result<(), Failure> {
    let insert = "
        INSERT INTO walbraid.out_of_sync_writer AS m
            (stream, table_schema, table_name, cause, subject, reason, relation, belongs, seen_lsn)
        SELECT DISTINCT $1::text, t.*
        FROM unnest($2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::oid[],
                    $8::boolean[], $9::pg_lsn[]) t
        ON CONFLICT (stream, table_schema, table_name, cause, subject) DO UPDATE
        SET relation = CASE WHEN m.relation = excluded.relation THEN m.relation END,
            repairing = false, seen_lsn = excluded.seen_lsn";
    let mut keys: [Vec<Cow<'_, str>>; 4] = Default::default();
    let (mut reasons, mut relations) = (Vec::new(), Vec::new());
    let (mut belongs, mut seen) = (Vec::new(), Vec::new());
    for mark in marks {
        for (column, part) in keys.iter_mut().zip(key(sql, mark)) {
            column.push(part);
        }
        reasons.push(legible(sql.server_encoding(), mark.reason.clone()));
        relations.push(mark.until.map(|until| until.relation));
        belongs.push(mark.until.map(|until| until.belongs));
        seen.push(mark.seen_lsn.map(|lsn| PgLsn::from(lsn.0)));
    }
    let [schemas, names, causes, subjects] = &keys;
    sql.execute(
        insert,
        &[
            &stream, schemas, names, causes, subjects, &reasons, &relations, &belongs, &seen,
        ],
    )
    .await?;
    Ok(())
}

/// Stores why the marked table is not copied automatically.
pub async fn withhold(sql: &Sql, stream: &str, mark: &Mark, why: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.out_of_sync_writer SET withheld = $6
                  WHERE (stream, table_schema, table_name, cause, subject) = ($1, $2, $3, $4, $5)";
    let [schema, name, cause, subject] = key(sql, mark);
    sql.execute(update, &[&stream, &schema, &name, &cause, &subject, &why])
        .await?;
    Ok(())
}

/// Removes the condition of a mark, so that DDL on the subscriber no longer clears it. Its cause
/// has not recurred, so a copy that would have cleared it still does.
///
/// `mark` has the LSN of an inventory, which says nothing about a later replicated command.
pub(crate) async fn drop_condition(sql: &Sql, stream: &str, mark: &Mark) -> Result<(), Failure> {
    let update = "UPDATE walbraid.out_of_sync_writer SET relation = NULL
                  WHERE (stream, table_schema, table_name, cause, subject) = ($1, $2, $3, $4, $5)
                      AND (seen_lsn >= $6) IS NOT TRUE";
    let [schema, name, cause, subject] = key(sql, mark);
    let lsn = mark.seen_lsn.map(|lsn| PgLsn::from(lsn.0));
    sql.execute(update, &[&stream, &schema, &name, &cause, &subject, &lsn])
        .await?;
    Ok(())
}

/// Removes a mark.
pub async fn clear(sql: &Sql, stream: &str, mark: &Mark) -> Result<(), Failure> {
    let delete = "DELETE FROM walbraid.out_of_sync_writer
                  WHERE (stream, table_schema, table_name, cause, subject) = ($1, $2, $3, $4, $5)";
    let [schema, name, cause, subject] = key(sql, mark);
    sql.execute(delete, &[&stream, &schema, &name, &cause, &subject])
        .await?;
    Ok(())
}

/// Stores a mark in place of an existing one, which would keep its reason under [`insert`].
pub async fn replace(sql: &Sql, stream: &str, mark: &Mark) -> Result<(), Failure> {
    clear(sql, stream, mark).await?;
    insert(sql, stream, mark).await
}

/// The statement for a script that marks a table as migrated, if the stream is set up by then.
pub fn build_migrated_sql(stream: &str, table: &TableName) -> String {
    let [stream, schema, name] = [stream, &table.schema, &table.name].map(quote::literal);
    let cause = quote::literal(MarkCause::Migrated.name());
    let body = format!(
        "BEGIN IF to_regclass('walbraid.out_of_sync') IS NOT NULL THEN \
         INSERT INTO walbraid.out_of_sync_writer \
         (stream, table_schema, table_name, cause, subject, reason) \
         SELECT stream, walbraid.stored_name({schema}), walbraid.stored_name({name}), {cause}, \
         '', 'a schema change left values that only a copy can make equal' \
         FROM walbraid.streams WHERE stream = {stream} \
         ON CONFLICT (stream, table_schema, table_name, cause, subject) \
         DO UPDATE SET repairing = false; END IF; END"
    );
    format!("DO {}", quote::literal(&body))
}

fn key<'a>(sql: &Sql, mark: &'a Mark) -> [Cow<'a, str>; 4] {
    [
        &mark.table.schema,
        &mark.table.name,
        &mark.cause,
        &mark.subject,
    ]
    .map(|name| escaped(sql.server_encoding(), name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The word that follows each occurrence of `lead` in the released steps of the schema.
    fn list_words_after(lead: &str) -> Vec<&'static str> {
        let steps = schema::STEPS.into_iter().take(5);
        let rests = steps.flat_map(|step| step.split(lead).skip(1));
        let is_end = |letter: char| !letter.is_ascii_lowercase() && letter != '_';
        let words = rests.filter_map(|rest| rest.split(is_end).next());
        words.filter(|word| !word.is_empty()).collect()
    }

    #[test]
    fn the_released_sql_writes_only_known_causes() {
        use MarkCause::{OldShape, Recreated, UntrackedDeletes, UpdateMissing};
        for (lead, expected) in [
            ("mark_table(tracked, '", vec![UntrackedDeletes, Recreated]),
            ("coalesce(noted[2], '", vec![UpdateMissing]),
            ("noted[2] = '", vec![OldShape]),
            ("relation, ' ", vec![UntrackedDeletes, OldShape]),
        ] {
            let mut words = list_words_after(lead);
            words.dedup();
            let found = Vec::from_iter(words.into_iter().map(MarkCause::from_name));
            assert_eq!(found, expected, "{lead}");
        }
    }
}
