//! Reads and writes `walbraid.out_of_sync`.

use std::borrow::Cow;

use tokio_postgres::types::{PgLsn, Type};
use tokio_postgres::{Client, Row};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use super::mark::{ClearCondition, Mark};
use crate::database::encoding::{escaped, legible, unescaped};
use crate::store::schema::{self, SchemaFeature};

/// Whether the subscriber's schema is new enough to store marks.
pub async fn is_available(client: &Client) -> Result<bool, Failure> {
    Ok(schema::supports(client, SchemaFeature::OutOfSync).await?)
}

/// The marks of a stream, ordered by table.
pub async fn read(sql: &Sql, stream: &str) -> Result<Vec<Mark>, Failure> {
    match is_available(sql).await? {
        true => select(sql, stream).await,
        false => Ok(Vec::new()),
    }
}

pub(super) async fn select(sql: &Sql, stream: &str) -> Result<Vec<Mark>, Failure> {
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
/// An existing row is always written, so that a [`super::MarkSnapshot`] notices the recurrence.
pub async fn insert(sql: &Sql, stream: &str, mark: &Mark) -> Result<(), Failure> {
    let insert = "
        INSERT INTO walbraid.out_of_sync_writer AS m
            (stream, table_schema, table_name, cause, subject, reason, relation, belongs, seen_lsn)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)
        ON CONFLICT (stream, table_schema, table_name, cause, subject) DO UPDATE
        SET relation = CASE WHEN m.relation = excluded.relation THEN m.relation END,
            repairing = false, seen_lsn = excluded.seen_lsn";
    let [schema, name, cause, subject] = key(sql, mark);
    let reason = legible(sql.server_encoding(), mark.reason.clone());
    let (relation, belongs) = mark
        .until
        .map(|until| (until.relation, until.belongs))
        .unzip();
    let seen = mark.seen_lsn.map(|lsn| PgLsn::from(lsn.0));
    sql.execute(
        insert,
        &[
            &stream, &schema, &name, &cause, &subject, &reason, &relation, &belongs, &seen,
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

/// Removes a mark.
pub async fn clear(sql: &Sql, stream: &str, mark: &Mark) -> Result<(), Failure> {
    let delete = "DELETE FROM walbraid.out_of_sync_writer
                  WHERE (stream, table_schema, table_name, cause, subject) = ($1, $2, $3, $4, $5)";
    let [schema, name, cause, subject] = key(sql, mark);
    sql.execute(delete, &[&stream, &schema, &name, &cause, &subject])
        .await?;
    Ok(())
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
