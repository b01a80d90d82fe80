//! What a lane has applied, asked of the subscriber itself.
//!
//! The lane's row is written about once a second; the progress that each target transaction leaves
//! is as new as its rows. Both commands that tell where a lane is ask for it here.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio_postgres::types::PgLsn;
use walbraid_producer::inspect;
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::database::flush::flush_wal;
use walbraid_subscriber::database::origin::privileges::OriginPrivileges;
use walbraid_subscriber::store::queries;
use walbraid_subscriber::store::streams::{self, Stream};

use crate::config::Config;
use crate::servers::session::{self, OrStop, Session};

const FLUSH: &str = "
SELECT max(pg_catalog.pg_replication_origin_progress(roname, true))
FROM pg_catalog.pg_replication_origin WHERE pg_catalog.starts_with(roname, $1)";

/// A publisher that is slower than this is not waited for, because a heartbeat follows anyway.
const WAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// Makes an idle producer report the present end of the WAL.
pub(crate) async fn request_heartbeat(config: &Config, publisher: &Session) {
    if config.sides.publisher {
        inspect::request_heartbeat(publisher).await;
    }
}

/// The same on a session of its own, if the publisher is configured and reachable.
pub(crate) async fn wake_producer(config: &Config, application: &str) {
    let wake = async {
        if let Ok(publisher) = session::publisher(config, application).await {
            inspect::request_heartbeat(&publisher).await;
        }
    };
    let _ = tokio::time::timeout(WAKE_TIME_MAX, Box::pin(wake)).await;
}

/// End LSN of the newest transaction that a reader of the subscriber sees.
pub(crate) async fn applied(
    subscriber: &Session,
    stream: &str,
    lane: u32,
) -> Result<Option<Lsn>, Stop> {
    let lane = i32::try_from(lane).unwrap_or_default();
    queries::applied_lsn(subscriber, stream, lane)
        .await
        .or_stop("subscriber")
}

/// The same, once the subscriber has flushed it, which asking brings about. None if the role may
/// not ask.
pub(crate) async fn flushed(subscriber: &Session, stream: &Stream, lane: u32) -> Option<Lsn> {
    let database = streams::database_oid(subscriber).await.ok()?;
    let anchor = streams::origins(database, stream, lane).anchor();
    let origins = anchor.trim_end_matches("anchor");
    let applied = applied(subscriber, &stream.name, lane).await.ok()??;
    let privileges = OriginPrivileges::read(subscriber).await.ok()?;
    if privileges.are_sufficient() {
        // To answer, the server flushes every commit of these origins. They lag behind if the
        // consumer's role applies without them.
        let row = subscriber.query_one(FLUSH, &[&origins]).await.ok()?;
        if row
            .get::<_, Option<PgLsn>>(0)
            .is_some_and(|lsn| Lsn(lsn.into()) >= applied)
        {
            return Some(applied);
        }
    }
    flush_wal(subscriber, &stream.name, lane).await.ok()?;
    Some(applied)
}

/// Like [`applied`], for all lanes in one query.
pub(crate) async fn applied_by_lane(
    subscriber: &Session,
    stream: &str,
) -> Result<BTreeMap<u32, Lsn>, Stop> {
    queries::applied_lsn_by_lane(subscriber, stream)
        .await
        .or_stop("subscriber")
}
