//! Reads and writes `walbraid.scrubs`: when a stream's rows were last compared.

pub mod tables;

use std::time::{Duration, SystemTime};

use tokio_postgres::Row;
use walbraid_reader::error::Failure;
use walbraid_wire::Sql;

use crate::database::encoding::legible;

/// A table that was not compared, or not completely.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OmittedTable {
    pub table: String,
    /// A clause about the table. It contains no row values.
    pub reason: String,
}

/// The state of a stream's comparisons.
#[derive(Clone, Debug, Default)]
pub struct ScrubRecord {
    /// Every row outside the omitted tables was compared at this time or later.
    pub compared_at: Option<SystemTime>,
    pub omitted: Vec<OmittedTable>,
    /// The number of the current pass.
    pub pass: i64,
    pub pass_share: f64,
    /// The seconds since the pass last advanced, or rested by design.
    pub stalled_seconds: Option<f64>,
    pub rest_reason: Option<String>,
    /// A cutover of 0.6.0 has left the stream running, and the applications may use the subscriber.
    pub is_cut_over: bool,
}

const COLUMNS: &str = "*, date_part('epoch', now() - advanced_at) AS stalled_seconds";

impl ScrubRecord {
    fn from_row(row: &Row) -> Result<Self, Failure> {
        let tables: Vec<String> = row.try_get("omitted_tables")?;
        let reasons: Vec<String> = row.try_get("omitted_reasons")?;
        let omitted = tables.into_iter().zip(reasons);
        Ok(Self {
            compared_at: row.try_get("compared_at")?,
            omitted: omitted
                .map(|(table, reason)| OmittedTable { table, reason })
                .collect(),
            pass: row.try_get("pass")?,
            pass_share: row.try_get("pass_share")?,
            stalled_seconds: row.try_get("stalled_seconds")?,
            rest_reason: row.try_get("rest_reason")?,
            is_cut_over: row.try_get("is_cut_over")?,
        })
    }
}

pub async fn read(sql: &Sql, stream: &str) -> Result<ScrubRecord, Failure> {
    let select = format!("SELECT {COLUMNS} FROM walbraid.scrubs WHERE stream = $1");
    let row = sql.query_opt(&select, &[&stream]).await?;
    Ok(row
        .as_ref()
        .map(ScrubRecord::from_row)
        .transpose()?
        .unwrap_or_default())
}

/// The subscriber's clock, by which all these times are kept.
pub async fn read_clock(sql: &Sql) -> Result<SystemTime, Failure> {
    Ok(sql
        .query_typed_one("SELECT now()", &[])
        .await?
        .try_get("now")?)
}

/// Takes the next slice for up to `lease`. Returns `None` if none is due.
pub async fn claim_slice(
    sql: &Sql,
    stream: &str,
    lease: Duration,
) -> Result<Option<ScrubRecord>, Failure> {
    let claim = format!(
        "INSERT INTO walbraid.scrubs_writer AS s (stream, due_at, advanced_at)
         SELECT stream, now() + make_interval(secs => $2), now()
         FROM walbraid.streams WHERE stream = $1
         ON CONFLICT (stream) DO UPDATE
         SET due_at = excluded.due_at, advanced_at = coalesce(s.advanced_at, now())
         WHERE s.due_at <= now() RETURNING {COLUMNS}"
    );
    let row = sql
        .query_opt(&claim, &[&stream, &lease.as_secs_f64()])
        .await?;
    row.as_ref().map(ScrubRecord::from_row).transpose()
}

/// How a slice has ended.
#[derive(Debug, Default)]
pub struct SliceEnd {
    /// The pass has advanced, or rests by design.
    pub is_on_course: bool,
    pub rest_reason: Option<String>,
}

/// Ends the slice. The next is due after `pause`.
pub async fn release_slice(
    sql: &Sql,
    stream: &str,
    end: SliceEnd,
    pause: Duration,
) -> Result<(), Failure> {
    let update = "UPDATE walbraid.scrubs_writer
                  SET due_at = now() + make_interval(secs => $2), rest_reason = $3,
                      advanced_at = CASE WHEN $4 THEN now() ELSE advanced_at END
                  WHERE stream = $1";
    let reason = end
        .rest_reason
        .map(|text| legible(sql.server_encoding(), text));
    sql.execute(
        update,
        &[&stream, &pause.as_secs_f64(), &reason, &end.is_on_course],
    )
    .await?;
    Ok(())
}

pub async fn store_pass(sql: &Sql, stream: &str, pass: i64, share: f64) -> Result<(), Failure> {
    let update = "UPDATE walbraid.scrubs_writer SET pass = $2, pass_share = $3 WHERE stream = $1";
    sql.execute(update, &[&stream, &pass, &share]).await?;
    Ok(())
}

/// Stores the omitted tables, and the time since which all others were compared, if that is later.
pub async fn store_coverage(
    sql: &Sql,
    stream: &str,
    compared_at: Option<SystemTime>,
    omitted: &[OmittedTable],
) -> Result<(), Failure> {
    let insert = "
        INSERT INTO walbraid.scrubs_writer AS s
            (stream, compared_at, omitted_tables, omitted_reasons) VALUES ($1, $2, $3, $4)
        ON CONFLICT (stream) DO UPDATE
        SET compared_at = greatest(s.compared_at, $2), omitted_tables = $3, omitted_reasons = $4";
    let encode = |text: &String| legible(sql.server_encoding(), text.clone());
    let tables = Vec::from_iter(omitted.iter().map(|one| encode(&one.table)));
    let reasons = Vec::from_iter(omitted.iter().map(|one| encode(&one.reason)));
    sql.execute(insert, &[&stream, &compared_at, &tables, &reasons])
        .await?;
    Ok(())
}

/// Clears [`ScrubRecord::is_cut_over`].
pub async fn clear_cutover(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.scrubs_writer SET is_cut_over = false WHERE stream = $1";
    if read(sql, stream).await?.is_cut_over {
        sql.execute(update, &[&stream]).await?;
    }
    Ok(())
}
