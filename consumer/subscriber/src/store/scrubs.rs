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
    /// The seconds for which `waiting_table` has neither advanced nor rested by design.
    pub stalled_seconds: Option<f64>,
    /// The table that has waited longest.
    pub waiting_table: Option<String>,
    /// The last read of a whole table has used up the share of time for such reads.
    pub is_whole_deferred: bool,
    pub rest_reason: Option<String>,
    /// A cutover of 0.6.0 has left the stream running, and the applications may use the subscriber.
    pub is_cut_over: bool,
}

const COLUMNS: &str = "*, date_part('epoch', now() - advanced_at) AS stalled_seconds,
                       (whole_due_at > now()) IS TRUE AS is_whole_deferred";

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
            waiting_table: row.try_get("waiting_table")?,
            is_whole_deferred: row.try_get("is_whole_deferred")?,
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

/// Keeps the current slice for `lease` from now.
pub async fn extend_slice(sql: &Sql, stream: &str, lease: Duration) -> Result<(), Failure> {
    let update = "UPDATE walbraid.scrubs_writer SET due_at = now() + make_interval(secs => $2)
                  WHERE stream = $1";
    sql.execute(update, &[&stream, &lease.as_secs_f64()])
        .await?;
    Ok(())
}

/// How a slice has ended.
#[derive(Debug, Default)]
pub struct SliceEnd {
    /// The scrub rests by design, so no table is waiting.
    pub is_exempt: bool,
    pub rest_reason: Option<String>,
}

/// The times until the scrub continues.
#[derive(Debug, PartialEq, Eq)]
pub struct SlicePause {
    pub slice: Duration,
    /// Until it may read a large table whole.
    pub whole: Duration,
}

/// Ends the slice.
pub async fn release_slice(
    sql: &Sql,
    stream: &str,
    end: SliceEnd,
    pause: &SlicePause,
) -> Result<(), Failure> {
    let update = "UPDATE walbraid.scrubs_writer
                  SET due_at = now() + make_interval(secs => $2), rest_reason = $4,
                      whole_due_at = greatest(whole_due_at, now() + make_interval(secs => $3)),
                      advanced_at = CASE WHEN $5 THEN now() ELSE advanced_at END,
                      waiting_table = CASE WHEN NOT $5 THEN waiting_table END
                  WHERE stream = $1";
    let reason = end
        .rest_reason
        .map(|text| legible(sql.server_encoding(), text));
    let [slice, whole] = [pause.slice, pause.whole].map(|one| one.as_secs_f64());
    sql.execute(update, &[&stream, &slice, &whole, &reason, &end.is_exempt])
        .await?;
    Ok(())
}

/// How far the scrub has come.
pub struct PassProgress {
    pub pass: i64,
    pub share: f64,
    /// The table that has waited longest.
    pub waiting_table: Option<String>,
    pub waiting_since: Option<SystemTime>,
}

pub async fn store_pass(sql: &Sql, stream: &str, progress: PassProgress) -> Result<(), Failure> {
    let update = "UPDATE walbraid.scrubs_writer
                  SET pass = $2, pass_share = $3, waiting_table = $4,
                      advanced_at = coalesce($5, now())
                  WHERE stream = $1";
    let table = (progress.waiting_table).map(|name| legible(sql.server_encoding(), name));
    let since = progress.waiting_since;
    sql.execute(
        update,
        &[&stream, &progress.pass, &progress.share, &table, &since],
    )
    .await?;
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
