//! Waits for the other streams of a two-way setup, whose changes in flight look like differences.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_postgres::types::PgLsn;
use walbraid_consumer::config::Rules;
use walbraid_consumer::policy::Failure;
use walbraid_consumer::table_sync::PeerBarrier;
use walbraid_producer::inspect;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Lsn, Stop, StopKind};

use super::align::ServerPair;
use crate::servers::session::OrStop;

const POLL: Duration = Duration::from_millis(100);

/// The subscriber's identity and slots, and whether its incoming stream exchanges reports.
const SUBSCRIBER: &str = "
SELECT walbraid.node_of(NULL), coalesce(array_agg(slot_name::text), '{}'),
       coalesce(bool_or(slot_name = ANY (
           SELECT unnest(feedback_slots) FROM walbraid.tracking_writer)), false)
FROM pg_replication_slots WHERE database = current_database()";

/// The publisher's stream from that subscriber that is furthest behind.
const OPPOSITE: &str = "
SELECT stream, greatest(l.flushed_lsn, l.quiet_until_lsn, s.start_lsn)
FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
WHERE publisher_system_identifier || '/' || publisher_database = $1 AND slot = ANY ($2)
ORDER BY 2 LIMIT 1";

/// How the progress of the other streams can be observed.
pub(super) enum OtherDirections {
    /// The nodes report their positions to the subscriber.
    Reported,
    /// The publisher's role can read the progress of the opposite stream.
    Opposite {
        node: String,
        slots: Vec<String>,
    },
    Unknown,
}

impl OtherDirections {
    pub(super) async fn find(pair: &ServerPair<'_>) -> Result<Self, Stop> {
        if !pair.is_two_way() {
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
        Ok(
            match pair.source.query_opt(OPPOSITE, &[&node, &slots]).await {
                Ok(Some(_)) => Self::Opposite { node, slots },
                _ => Self::Unknown,
            },
        )
    }

    /// Whether a change that is in flight before [`Self::wait`] has arrived after it.
    pub(super) fn are_all_known(&self) -> bool {
        matches!(self, Self::Reported)
    }

    /// Waits until the two servers have received what was committed before the call.
    pub(super) async fn wait(&self, pair: &ServerPair<'_>) -> Result<(), Stop> {
        let deadline = Instant::now() + pair.options.timeout;
        let pause = async |awaited: &str| {
            pair.meter.show("waiting for the other streams");
            if Instant::now() < deadline {
                sleep(POLL).await;
                return Ok(());
            }
            let message = "the other streams did not catch up in time";
            Err(Stop::new(StopKind::WaitTimedOut, message)
                .detail(format!(
                    "A difference may be a change in flight: {awaited}."
                ))
                .hint("Run walbraid status for the other streams, or raise --timeout."))
        };
        match self {
            Self::Reported => {
                let mut barrier = PeerBarrier::new(&pair.config.stream);
                while !barrier
                    .poll(&pair.control)
                    .await
                    .map_err(Failure::into_stop)?
                {
                    pause(barrier.awaited()).await?;
                }
            }
            Self::Opposite { node, slots } => {
                let end = inspect::committed_lsn(&pair.control)
                    .await
                    .or_stop("subscriber")?;
                inspect::request_heartbeat(&pair.control).await;
                while let Some(row) = pair
                    .source
                    .query_opt(OPPOSITE, &[node, slots])
                    .await
                    .or_stop("publisher")?
                    && Lsn(row.get::<_, PgLsn>(1).into()) < end
                {
                    pause(&format!("stream \"{}\" is behind", row.get::<_, &str>(0))).await?;
                }
            }
            Self::Unknown => {}
        }
        Ok(())
    }

    /// Whether the publisher was receiving a copy of the table at the last wait.
    pub(super) async fn is_publisher_copying(
        &self,
        pair: &ServerPair<'_>,
        table: &TableName,
    ) -> Result<bool, Stop> {
        let barrier = PeerBarrier::new(&pair.config.stream);
        let is_copying = barrier.is_publisher_copying(&pair.control, table);
        Ok(self.are_all_known() && is_copying.await.map_err(Failure::into_stop)?)
    }
}
