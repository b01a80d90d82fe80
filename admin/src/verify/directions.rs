//! Waits for the other streams of a two-way setup, whose changes in flight look like differences.

use std::time::Duration;

use walbraid_consumer::table_sync::PeerBarrier;
use walbraid_producer::inspect;
use walbraid_reader::config::Rules;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use super::align::ServerPair;
use crate::session::OrStop;
use crate::stream_state::{StreamAnswer, StreamState, WalTarget, poll_within};

const POLL: Duration = Duration::from_millis(100);

/// The subscriber's identity and slots, and whether its incoming stream exchanges reports.
const SUBSCRIBER: &str = "
SELECT walbraid.node_of(NULL), coalesce(array_agg(slot_name::text), '{}'),
       coalesce(bool_or(slot_name = ANY (
           SELECT unnest(feedback_slots) FROM walbraid.tracking_writer)), false)
FROM pg_replication_slots WHERE database = current_database()";

/// The publisher's streams from that subscriber.
const OPPOSITE: &str = "
SELECT DISTINCT stream FROM walbraid.lanes JOIN walbraid.streams USING (stream)
WHERE publisher_system_identifier || '/' || publisher_database = $1 AND slot = ANY ($2)";

/// How the progress of the other streams can be observed.
pub(super) enum OtherDirections {
    /// The nodes report their positions to the subscriber.
    Reported,
    /// The publisher's role can read the progress of these opposite streams.
    Opposite(Vec<String>),
    Unknown,
}

impl OtherDirections {
    pub(super) async fn find(pair: &ServerPair<'_>) -> Result<Self, Stop> {
        if !pair.may_be_two_way() {
            return Ok(Self::Unknown);
        }
        let row = pair
            .control
            .query_one(SUBSCRIBER, &[])
            .await
            .or_stop("subscriber")?;
        let conflicts = &pair.config.consumer_options.conflicts;
        if row.get(2) && conflicts.any(Rules::tracks_deletes) {
            return Ok(Self::Reported);
        }
        let (node, slots): (String, Vec<String>) = (row.get(0), row.get(1));
        // The publisher may lack the schema, or the role the privilege to read it.
        Ok(match pair.source.query(OPPOSITE, &[&node, &slots]).await {
            Ok(rows) if !rows.is_empty() => {
                Self::Opposite(rows.iter().map(|row| row.get(0)).collect())
            }
            _ => Self::Unknown,
        })
    }

    /// Whether a change that is in flight before [`Self::wait`] has arrived after it.
    pub(super) fn are_all_known(&self) -> bool {
        matches!(self, Self::Reported)
    }

    /// Waits until the two servers have received what was committed before the call.
    pub(super) async fn wait(&self, pair: &ServerPair<'_>) -> Result<(), Stop> {
        let (timeout, mut awaited) = (pair.options.timeout, String::new());
        let mut keep_waiting = |what: String| {
            pair.meter.show("waiting for the other streams");
            awaited = what;
            Ok(None)
        };
        let arrived = match self {
            Self::Reported => {
                let mut barrier = PeerBarrier::new(&pair.config.stream);
                poll_within(timeout, POLL, async || {
                    if barrier.poll(&pair.control).await? {
                        return Ok(Some(()));
                    }
                    keep_waiting(barrier.awaited().to_owned())
                })
                .await?
            }
            Self::Opposite(streams) => {
                let end = inspect::committed_lsn(&pair.control).await;
                let target = WalTarget::at(end.or_stop("subscriber")?);
                inspect::request_heartbeat(&pair.control).await;
                poll_within(timeout, POLL, async || {
                    for stream in streams {
                        let state = StreamState::read_lanes(&pair.source, stream).await?;
                        if state.has_reached(&target) != StreamAnswer::Yes {
                            return keep_waiting(format!("stream \"{stream}\" is behind"));
                        }
                    }
                    Ok(Some(()))
                })
                .await?
            }
            Self::Unknown => Some(()),
        };
        arrived.ok_or_else(|| {
            let message = "the other streams did not catch up in time";
            Stop::new(StopKind::WaitTimedOut, message)
                .detail(format!(
                    "A difference may be a change in flight: {awaited}."
                ))
                .hint("Run walbraid status for the other streams, or raise --timeout.")
        })
    }

    /// Whether the publisher was receiving a copy of the table at the last wait.
    pub(super) async fn is_publisher_copying(
        &self,
        pair: &ServerPair<'_>,
        table: &TableName,
    ) -> Result<bool, Stop> {
        let barrier = PeerBarrier::new(&pair.config.stream);
        Ok(self.are_all_known() && barrier.is_publisher_copying(&pair.control, table).await?)
    }
}
