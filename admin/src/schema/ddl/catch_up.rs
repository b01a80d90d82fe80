//! Compares the schemas at a moment when no schema change is on its way.
//!
//! The stream catches up before and after the comparison. If it applied no schema change between
//! the two, both descriptions belong to the same point of the publisher's history. Table copies are
//! not waited for, because a difference can be what holds them up.

use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::types::PgLsn;
use walbraid_consumer::table_sync::index_builds::read_pending_indexes;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::ddl_state;

use crate::config::Config;
use crate::schema::schema_diff::{SchemaComparer, SchemaComparison};
use crate::servers::session::{OrStop, Session};
use crate::servers::subscriber::progress::request_heartbeat;
use crate::stream::stream_state::{StreamAnswer, StreamState, WalTarget, poll_within};

const POLL: Duration = Duration::from_millis(100);
/// Each poll plans several queries on a busy subscriber, so a long wait adds a pause up to this.
const EXTRA_PAUSE_MAX: Duration = Duration::from_millis(400);

/// The commit LSN of the last schema change that the subscriber has applied.
pub(crate) async fn read_last_change(
    config: &Config,
    subscriber: &Session,
) -> Result<Option<PgLsn>, Stop> {
    let found = ddl_state::read(subscriber, &config.stream).await;
    found.or_stop("subscriber")
}

/// A comparison, and the state of the stream that it was made in.
pub(crate) struct SettledComparison {
    pub(crate) comparison: SchemaComparison,
    /// False if the stream is not running, so that schema changes may still be on their way.
    pub(crate) is_caught_up: bool,
    /// The result of [`read_last_change`] before the comparison.
    pub(crate) last_change: Option<PgLsn>,
}

impl SettledComparison {
    /// `None` if a running stream does not catch up within `timeout`, which limits each wait. The
    /// stream must be set up.
    pub(crate) async fn make(
        config: &Config,
        servers: &mut SchemaComparer,
        timeout: Duration,
    ) -> Result<Option<Self>, Stop> {
        let began = Instant::now();
        let mut outcome =
            catch_up(config, &servers.publisher, &servers.subscriber, timeout).await?;
        while outcome.is_some() {
            let last_change = read_last_change(config, &servers.subscriber).await?;
            servers.refresh(config).await?;
            let comparison = servers.compare(config).await?;
            if outcome == Some(true) {
                outcome =
                    catch_up(config, &servers.publisher, &servers.subscriber, timeout).await?;
            }
            let is_current = read_last_change(config, &servers.subscriber).await? == last_change;
            if is_current && let Some(is_caught_up) = outcome {
                return Ok(Some(Self {
                    comparison,
                    is_caught_up,
                    last_change,
                }));
            } else if began.elapsed() >= timeout {
                break;
            }
        }
        Ok(None)
    }
}

/// Waits until every lane has applied what the publisher has committed so far. Returns false if the
/// stream has stopped or no consumer runs, and `None` after `timeout`.
pub(crate) async fn catch_up(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
    timeout: Duration,
) -> Result<Option<bool>, Stop> {
    let stream = &config.stream;
    let earlier = StreamState::read_lanes(subscriber, stream).await?;
    let target = WalTarget::read(publisher, &earlier).await?;
    request_heartbeat(config, publisher).await;
    let began = Instant::now();
    poll_within(timeout, POLL, async || {
        tokio::time::sleep((began.elapsed() / 4).min(EXTRA_PAUSE_MAX)).await;
        let state = StreamState::read_consumers(subscriber, stream).await?;
        if state.has_reached(&target) == StreamAnswer::Yes {
            // A running consumer has yet to build the indexes of concurrent commands.
            let pending = read_pending_indexes(subscriber, stream).await?;
            let is_building = state.may_advance() && pending.iter().any(|one| one.is_due);
            return Ok((!is_building).then_some(true));
        }
        let has_stopped = state.has_stopped_lane();
        Ok((has_stopped || !state.may_advance()).then_some(false))
    })
    .await
}
