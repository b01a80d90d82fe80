//! Skipping a transaction: the consumer records the one that stopped it, `walbraid skip` marks that
//! record, and the next epoch stores the transaction's changes instead of applying them.

use tokio_postgres::Client;
use tokio_postgres::types::{PgLsn, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::envelope::{LinkKind, Part};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::database::encoding::legible;

/// The failed transactions of stream `$1` that have not been applied since.
const UNAPPLIED: &str = "
    FROM walbraid.failed_transactions_writer f
    JOIN walbraid.streams s USING (stream, incarnation) JOIN walbraid.lanes l USING (stream, lane)
    WHERE stream = $1 AND f.commit_lsn >= greatest(s.start_lsn, l.flushed_lsn, l.quiet_until_lsn,
        (SELECT max(end_lsn) FROM walbraid.progress WHERE lane_id = l.id))";

/// A transaction to skip.
#[derive(Clone, Copy, Debug)]
pub struct SkipRequest {
    pub xid: u32,
    pub commit_lsn: Lsn,
}

impl SkipRequest {
    /// Whether the part holds the transaction's changes, which a PREPARE does at an earlier LSN.
    pub fn covers(&self, part: &Part) -> bool {
        part.xid == self.xid
            && match part.kind {
                LinkKind::Prepare => part.commit_lsn < self.commit_lsn,
                _ => part.commit_lsn == self.commit_lsn,
            }
    }

    /// Records that the transaction stopped a lane with this error.
    pub async fn offer(
        &self,
        sql: &Sql,
        stream: &str,
        lane: u32,
        error: &str,
    ) -> Result<(), Failure> {
        let insert = "
            INSERT INTO walbraid.failed_transactions_writer
                (stream, incarnation, commit_lsn, xid, lane, error)
            SELECT stream, incarnation, $2, $3, $4::int8, $5 FROM walbraid.streams WHERE stream = $1
            ON CONFLICT (stream, incarnation, commit_lsn)
            DO UPDATE SET lane = excluded.lane, error = excluded.error";
        let error = legible(sql.server_encoding(), error.to_owned());
        let (lsn, xid) = (PgLsn::from(self.commit_lsn.0), i64::from(self.xid));
        sql.execute(insert, &[&stream, &lsn, &xid, &i64::from(lane), &error])
            .await?;
        Ok(())
    }
}

async fn unapplied(client: &Client, stream: &str, also: &str) -> Result<Vec<SkipRequest>, Failure> {
    let query = format!("SELECT f.xid::oid, f.commit_lsn {UNAPPLIED} AND {also} ORDER BY 2");
    let mut skips = Vec::new();
    for row in client.query_typed(&query, &[(&stream, Type::TEXT)]).await? {
        let commit_lsn = Lsn(row.try_get::<_, PgLsn>(1)?.into());
        skips.push(SkipRequest {
            xid: row.try_get(0)?,
            commit_lsn,
        });
    }
    Ok(skips)
}

/// The transactions that are still to be skipped.
pub async fn requested_skips(client: &Client, stream: &str) -> Result<Vec<SkipRequest>, Failure> {
    unapplied(client, stream, "f.requested_at IS NOT NULL").await
}

/// Has the consumer skip the transaction that commits at `lsn`, and returns its xid. Fails unless
/// the stream is stopped at that transaction.
pub async fn request_skip(client: &Client, stream: &str, lsn: Lsn) -> Result<u32, Failure> {
    // Without this privilege the view would appear empty.
    client
        .execute("UPDATE walbraid.lanes SET lane = lane WHERE false", &[])
        .await?;
    let failed = unapplied(client, stream, "true").await?;
    let Some(skip) = failed.iter().find(|one| one.commit_lsn == lsn) else {
        let message = format!("stream \"{stream}\" is not stopped at {lsn}; nothing is skipped");
        let positions: Vec<String> = failed
            .iter()
            .map(|one| one.commit_lsn.to_string())
            .collect();
        let detail = match positions.is_empty() {
            true => "No transaction is stopping the stream.".to_owned(),
            false => format!("The stream stopped at {}.", positions.join(" and ")),
        };
        let hint = "Use the command in the consumer's error, which `walbraid status` also shows.";
        let stop = Stop::new(StopKind::Usage, message)
            .detail(detail)
            .hint(hint);
        return Err(Failure::Definite(stop));
    };
    let request = "UPDATE walbraid.failed_transactions_writer SET requested_at = now()
                   WHERE stream = $1 AND commit_lsn = $2 AND requested_at IS NULL";
    client
        .execute(request, &[&stream, &PgLsn::from(lsn.0)])
        .await?;
    Ok(skip.xid)
}
