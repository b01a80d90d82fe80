//! The columns that say why a lane stopped.

use serde::Serialize;
use tokio_postgres::types::{PgLsn, Type};
use tokio_postgres::{Client, Row};
use walbraid_reader::error::Failure;
use walbraid_schemas::error::{BatchPosition, FailedTransaction, Remedy, StopFacts};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::database::encoding::legible;
use crate::store::lanes::status::{self, LaneStatus};

const COLUMNS: &str = "stop_remedy, stop_xid, stop_commit_lsn, stop_end_lsn, stop_is_skippable,
    stop_cause, stop_partition, stop_offset";

/// A lane whose consumer or producer has stopped.
#[derive(Clone, Debug)]
pub struct StoppedLane {
    pub row: LaneStatus,
    pub facts: StopFacts,
}

impl StoppedLane {
    /// The stop's message, for display.
    pub fn message(&self) -> &str {
        (self.row.reason.as_ref()).map_or("", |reason| reason.message.as_str())
    }

    /// The consumer's own stop. `None` for that of the producer, or for an unknown kind.
    pub fn into_consumer_stop(self) -> Option<Stop> {
        let Self { row, facts } = self;
        let kind = row.stop_kind.as_deref().filter(|_| !row.is_of_producer());
        let (kind, reason) = (StopKind::from_name(kind?)?, row.reason?);
        Some(Stop {
            detail: reason.detail,
            hint: reason.hint,
            facts,
            ..Stop::new(kind, reason.message)
        })
    }
}

/// The stopped lanes of a stream, in the order of their numbers.
pub async fn read(client: &Client, stream: &str) -> Result<Vec<StoppedLane>, Failure> {
    let sql = format!(
        "SELECT {}, {COLUMNS} FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
         WHERE l.stream = $1 AND l.stop_kind IS NOT NULL AND l.reason IS NOT NULL ORDER BY l.lane",
        status::COLUMNS
    );
    let rows = client.query_typed(&sql, &[(&stream, Type::TEXT)]).await?;
    rows.iter().map(read_row).collect()
}

fn read_row(row: &Row) -> Result<StoppedLane, Failure> {
    let remedy: Option<&str> = row.try_get("stop_remedy")?;
    let partition: Option<i32> = row.try_get("stop_partition")?;
    let batch = partition.zip(row.try_get("stop_offset")?);
    Ok(StoppedLane {
        row: status::lane_status(row)?,
        facts: StopFacts {
            remedy: Remedy::from_name(remedy.unwrap_or_default().as_bytes()),
            transaction: read_transaction(row)?.map(Box::new),
            batch: batch.map(|(partition, offset)| Box::new(BatchPosition { partition, offset })),
        },
    })
}

fn read_transaction(row: &Row) -> Result<Option<FailedTransaction>, Failure> {
    let xid: Option<i64> = row.try_get("stop_xid")?;
    let Some(xid) = xid.and_then(|xid| u32::try_from(xid).ok()) else {
        return Ok(None);
    };
    let commit_lsn: PgLsn = row.try_get("stop_commit_lsn")?;
    let end_lsn: Option<PgLsn> = row.try_get("stop_end_lsn")?;
    Ok(Some(FailedTransaction {
        xid,
        commit_lsn: Lsn(commit_lsn.into()),
        end_lsn: end_lsn.map(|lsn| Lsn(lsn.into())),
        is_skippable: row.try_get("stop_is_skippable")?,
        cause: row.try_get("stop_cause")?,
    }))
}

/// The assignment of an UPDATE that stores the result of [`encode`], given as an SQL expression.
pub(super) fn assign_sql(encoded: &str) -> String {
    format!(
        "({COLUMNS}) = (
             SELECT * FROM pg_catalog.jsonb_to_record({encoded}::text::jsonb) AS facts (
                 stop_remedy text, stop_xid int8, stop_commit_lsn pg_lsn, stop_end_lsn pg_lsn,
                 stop_is_skippable bool, stop_cause text, stop_partition int4, stop_offset int8))"
    )
}

/// The facts as one parameter for a database of this encoding. `None` clears the columns.
pub(super) fn encode(facts: Option<StopFacts>, encoding: &str) -> String {
    let json = facts.and_then(|facts| serde_json::to_string(&StopColumns::from(&facts)).ok());
    legible(encoding, json.unwrap_or_else(|| "{}".to_owned()))
}

/// The fields have the names of the columns.
#[derive(Serialize)]
struct StopColumns {
    stop_remedy: Option<String>,
    stop_xid: Option<u32>,
    stop_commit_lsn: Option<String>,
    stop_end_lsn: Option<String>,
    stop_is_skippable: Option<bool>,
    stop_cause: Option<String>,
    stop_partition: Option<i32>,
    stop_offset: Option<i64>,
}

impl From<&StopFacts> for StopColumns {
    fn from(facts: &StopFacts) -> Self {
        let failed = facts.transaction.as_deref();
        Self {
            stop_remedy: Some(facts.remedy.name().to_owned()),
            stop_xid: failed.map(|one| one.xid),
            stop_commit_lsn: failed.map(|one| one.commit_lsn.to_string()),
            stop_end_lsn: failed
                .and_then(|one| one.end_lsn)
                .map(|lsn| lsn.to_string()),
            stop_is_skippable: failed.map(|one| one.is_skippable),
            stop_cause: failed.map(|one| one.cause.clone()),
            stop_partition: facts.batch.as_ref().map(|batch| batch.partition),
            stop_offset: facts.batch.as_ref().map(|batch| batch.offset),
        }
    }
}
