//! The exchange that lets a node prune its tombstones.
//!
//! A node with tombstones writes a request into its WAL. Each peer answers, in its own WAL, with
//! the position that it has durably applied of each incoming stream. A message takes effect only
//! when all lanes have passed it, so a report also proves that everything the peer committed before
//! it has been applied here.
//!
//! 1. *`origin = none` drops the messages of a session with an origin.* Side sessions have none.
//! 2. *A transaction takes its commit time before it writes its commit record,* so an older change
//!    could follow the report. A report waits for the transactions, prepared ones included, that
//!    were writing when its positions were read.
//! 3. *Any role can write a logical message.* A request carries a secret token, which only readers
//!    of the stream learn, and a report counts only if it repeats the token.

use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use walbraid_apply::resolution::FEEDBACK_PREFIX;
use walbraid_reader::error::Failure;
use walbraid_schemas::lsn::Lsn;

use super::inbox::ConflictInbox;
use crate::store::lanes::status;

const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// Empty if no stream leaves this database.
const POSITIONS: &str = "
SELECT walbraid.node_of(l.stream), s.slot,
       min(greatest(l.flushed_lsn, l.quiet_until_lsn, s.start_lsn))::text,
       ARRAY(SELECT encode(substr(sha256(
                 convert_to(table_schema || '.' || table_name, 'UTF8')), 1, 4), 'hex')
             FROM walbraid.table_sync_writer t
             WHERE t.stream = l.stream AND t.state <> 'ready' LIMIT 501)
FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
WHERE EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())
GROUP BY l.stream, s.slot";

/// The transactions that may have written to a user's table in this database.
const WRITERS: &str = "
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE granted)
SELECT transactionid::text FROM locks
WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND virtualtransaction IN (
    SELECT virtualtransaction FROM locks JOIN pg_class c ON c.oid = relation
    WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
      AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock') AND c.relpersistence = 'p'
      AND c.relnamespace <> 'walbraid'::regnamespace)";

/// The content of a logical message, as JSON.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Message {
    Request {
        token: String,
    },
    Report {
        token: String,
        streams: Vec<Applied>,
    },
}

/// How far the sender has applied one stream.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Applied {
    node: String,
    slot: String,
    lsn: String,
    /// The tables whose changes are only parked, for `table_sync::PeerBarrier`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    copying: Vec<String>,
}

impl Message {
    /// Any role can write a logical message, so invalid content is ignored.
    pub(super) fn parse(content: &[u8]) -> Option<Self> {
        let content = Some(content).filter(|content| content.len() <= MESSAGE_BYTES_MAX)?;
        let mut message = serde_json::from_slice(content).ok()?;
        if let Self::Report { streams, .. } = &mut message {
            for applied in streams {
                applied.lsn = applied.lsn.parse::<Lsn>().ok()?.to_string();
            }
        }
        Some(message)
    }

    pub(super) async fn send(&self, client: &Client) -> Result<(), Failure> {
        let content = serde_json::json!(self).to_string().into_bytes();
        let emit = "SELECT pg_logical_emit_message(true, $1::text, $2::bytea)";
        client.execute(emit, &[&FEEDBACK_PREFIX, &content]).await?;
        Ok(())
    }
}

/// Stores the reports that arrive in one stream, and answers its requests.
#[derive(Default)]
pub(super) struct FeedbackExchange {
    /// The token of the newest unanswered request.
    request: Option<String>,
    /// A report, and the transactions that must end before it is sent.
    held: Option<(Message, Vec<String>)>,
}

impl FeedbackExchange {
    pub(super) async fn step(
        &mut self,
        client: &Client,
        stream: &str,
        inbox: &ConflictInbox,
    ) -> Result<(), Failure> {
        if inbox.has_feedback() {
            for message in inbox.take_feedback(status::reached(client, stream).await?) {
                match message {
                    Message::Request { token } => self.request = Some(token),
                    Message::Report { token, streams } => {
                        store(client, stream, &token, &streams).await?;
                    }
                }
            }
        }
        if self.held.is_none()
            && let Some(token) = self.request.take()
        {
            let mut streams = Vec::new();
            for row in client.query(POSITIONS, &[]).await? {
                let (node, slot, lsn) = (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
                let copying = row.try_get(3)?;
                streams.push(Applied {
                    node,
                    slot,
                    lsn,
                    copying,
                });
            }
            if !streams.is_empty() {
                self.held = Some((Message::Report { token, streams }, writers(client).await?));
            }
        }
        if let Some((report, awaited)) = &self.held
            && !writers(client)
                .await?
                .iter()
                .any(|xid| awaited.contains(xid))
        {
            report.send(client).await?;
            self.held = None;
        }
        Ok(())
    }
}

async fn writers(client: &Client) -> Result<Vec<String>, Failure> {
    let rows = client.query(WRITERS, &[]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

async fn store(
    client: &Client,
    stream: &str,
    token: &str,
    streams: &[Applied],
) -> Result<(), Failure> {
    // In a mesh, the request may have come from the pruner of another incoming stream.
    let update = "
        UPDATE walbraid.tracking_writer SET feedback = $2::text::jsonb
        WHERE stream = $1 AND $3::text IN (SELECT token::text FROM walbraid.tracking_writer)";
    let report = serde_json::json!(streams).to_string();
    client.execute(update, &[&stream, &report, &token]).await?;
    Ok(())
}
