//! Waits for the other streams of a two-way setup, whose changes in flight look like differences.

use std::time::Duration;

use walbraid_consumer::table_sync::PeerBarrier;
use walbraid_producer::inspect;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::config::Rules;
use walbraid_subscriber::store::lanes::peers;
use walbraid_subscriber::store::tracking::feedback;

use super::align::ServerPair;
use crate::servers::session::OrStop;
use crate::stream::stream_state::{StreamAnswer, StreamState, WalTarget, poll_within};

const POLL: Duration = Duration::from_millis(100);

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
        let node = feedback::read_local_node(&pair.control).await;
        let node = node.or_stop("subscriber")?;
        let conflicts = &pair.config.consumer.replication.conflicts;
        if node.exchanges_reports && conflicts.any(Rules::tracks_deletes) {
            return Ok(Self::Reported);
        }
        // The publisher may lack the schema, or the role the privilege to read it.
        let opposite = peers::find_streams_from(&pair.source, &node.name, &node.slots).await;
        Ok(match opposite {
            Ok(streams) if !streams.is_empty() => Self::Opposite(streams),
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
