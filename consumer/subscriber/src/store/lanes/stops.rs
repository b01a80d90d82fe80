//! The columns that say why a lane stopped, and the conversion of rows that lack them.
//!
//! A consumer of schema version 5 writes a stop as text, and leaves these columns as they were.
//! It changes `since` with every other stop, so the columns count only while `stop_since` equals
//! `since`. The facts of any other row are read from its text.

use serde::{Deserialize, Serialize};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};
use walbraid_reader::error::Failure;
use walbraid_schemas::notice::{BatchPosition, FailedTransaction, LaneStop, Remedy, StopFacts};
use walbraid_schemas::{Stop, StopKind, stop_text};

use crate::database::encoding::legible;
use crate::store::lanes::reason::Reason;
use crate::store::lanes::status::{self, LaneStatus};

/// The row as JSON, if its stop columns exist and are valid.
const VALID_COLUMNS: &str = "
CASE WHEN pg_catalog.to_jsonb(l) -> 'stop_since' = pg_catalog.to_jsonb(l.since)
     THEN pg_catalog.to_jsonb(l)::text END AS stop_columns";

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
    pub fn into_consumer_stop(self) -> Option<LaneStop> {
        let Self { row, facts } = self;
        let kind = row.stop_kind.as_deref().filter(|_| !row.is_of_producer());
        let (kind, reason) = (StopKind::from_name(kind?)?, row.reason?);
        let stop = Stop {
            kind,
            message: reason.message,
            detail: reason.detail,
            hint: reason.hint,
        };
        Some(LaneStop { stop, facts })
    }
}

/// The stopped lanes of a stream, in the order of their numbers. Any schema version will do.
pub async fn read(client: &Client, stream: &str) -> Result<Vec<StoppedLane>, Failure> {
    let sql = format!(
        "SELECT {}, {VALID_COLUMNS} FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
         WHERE l.stream = $1 AND l.stop_kind IS NOT NULL AND l.reason IS NOT NULL ORDER BY l.lane",
        status::COLUMNS
    );
    let rows = client.query_typed(&sql, &[(&stream, Type::TEXT)]).await?;
    rows.iter().map(read_row).collect()
}

fn read_row(found: &Row) -> Result<StoppedLane, Failure> {
    let row = status::lane_status(found)?;
    let (kind, reason) = (row.stop_kind.as_deref(), row.reason.clone());
    let columns = found.try_get("stop_columns")?;
    let facts = read_facts(
        columns,
        kind.unwrap_or_default(),
        &reason.unwrap_or_default(),
    );
    Ok(StoppedLane { row, facts })
}

fn read_facts(columns: Option<&str>, kind: &str, reason: &Reason) -> StopFacts {
    let columns = columns.and_then(|json| serde_json::from_str::<StopColumns>(json).ok());
    columns
        .and_then(StopColumns::into_facts)
        .unwrap_or_else(|| {
            let (message, hint) = (reason.message.as_str(), reason.hint.as_deref());
            // The message of another kind of stop can quote a user's text.
            let batch =
                stop_text::read_batch(message).filter(|_| kind == StopKind::Undecodable.name());
            StopFacts {
                remedy: stop_text::read_remedy(hint),
                transaction: stop_text::read_failed_transaction(message, hint).map(Box::new),
                batch: batch.map(|(partition, offset)| BatchPosition { partition, offset }),
            }
        })
}

/// The assignments of an UPDATE that stores the result of [`encode`]. The arguments are the SQL
/// expressions for that text and for the new value of `since`.
pub(super) fn assign_sql(encoded: &str, since: &str) -> String {
    format!(
        "stop_since = {since},
         (stop_remedy, stop_xid, stop_commit_lsn, stop_end_lsn, stop_is_skippable, stop_cause,
          stop_partition, stop_offset) = (
             SELECT * FROM pg_catalog.jsonb_to_record({encoded}::text::jsonb) AS facts (
                 stop_remedy text, stop_xid int8, stop_commit_lsn pg_lsn, stop_end_lsn pg_lsn,
                 stop_is_skippable bool, stop_cause text, stop_partition int4, stop_offset int8))"
    )
}

/// The facts as one parameter for a database of this encoding. `None` clears the columns.
pub(super) fn encode(facts: Option<&StopFacts>, encoding: &str) -> String {
    let json = facts.and_then(|facts| serde_json::to_string(&StopColumns::from(facts)).ok());
    legible(encoding, json.unwrap_or_else(|| "{}".to_owned()))
}

/// The fields have the names of the columns.
#[derive(Deserialize, Serialize)]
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
            stop_partition: facts.batch.map(|batch| batch.partition),
            stop_offset: facts.batch.map(|batch| batch.offset),
        }
    }
}

impl StopColumns {
    fn into_facts(self) -> Option<StopFacts> {
        let batch = self.stop_partition.zip(self.stop_offset);
        Some(StopFacts {
            remedy: Remedy::from_name(self.stop_remedy.as_ref()?.as_bytes()),
            transaction: self.into_transaction().map(Box::new),
            batch: batch.map(|(partition, offset)| BatchPosition { partition, offset }),
        })
    }

    fn into_transaction(self) -> Option<FailedTransaction> {
        Some(FailedTransaction {
            xid: self.stop_xid?,
            commit_lsn: self.stop_commit_lsn?.parse().ok()?,
            end_lsn: self.stop_end_lsn.and_then(|lsn| lsn.parse().ok()),
            is_skippable: self.stop_is_skippable?,
            cause: self.stop_cause?,
        })
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::Lsn;

    use super::*;

    const BATCH: &str = "cannot read the record batch at offset 7 of partition 2 of topic \"t\": \
                         it is corrupt\nHINT:  Run \"walbraid resync --all\".";
    const REFUSED: &str = "stream \"s\": transaction 9, committed at 0/10, finished at 0/20, \
                           cannot be applied: bad\nDETAIL:  So.\nHINT:  Fix it. To discard \
                           transaction 9, run: walbraid skip --lsn 0/10";

    /// The kind, the text and the facts of some stops.
    fn list_stops() -> [(&'static str, &'static str, StopFacts); 4] {
        let (partition, offset) = (2, 7);
        let at_batch = StopFacts {
            batch: Some(BatchPosition { partition, offset }),
            ..Remedy::RecreateStream.into()
        };
        let at_transaction = StopFacts {
            transaction: Some(Box::new(FailedTransaction {
                xid: 9,
                commit_lsn: Lsn(16),
                end_lsn: Some(Lsn(32)),
                is_skippable: true,
                cause: "bad".to_owned(),
            })),
            ..Remedy::Other.into()
        };
        [
            ("undecodable", BATCH, at_batch),
            ("row-refused", BATCH, Remedy::RecreateStream.into()),
            ("row-refused", REFUSED, at_transaction),
            ("usage", "bad", Remedy::Other.into()),
        ]
    }

    #[test]
    fn a_row_without_valid_columns_is_read_from_its_text() {
        for (kind, text, facts) in list_stops() {
            for columns in [None, Some("{}")] {
                assert_eq!(
                    read_facts(columns, kind, &Reason::parse(text)),
                    facts,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn a_row_with_valid_columns_has_the_same_facts_under_any_text() {
        for (_, _, facts) in list_stops() {
            let columns = encode(Some(&facts), "UTF8");
            for (kind, text, _) in list_stops() {
                assert_eq!(
                    read_facts(Some(&columns), kind, &Reason::parse(text)),
                    facts,
                    "{text}"
                );
            }
        }
    }
}
