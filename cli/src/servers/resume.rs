//! Reads the subscriber's position for a producer whose topic has expired.

use std::pin::Pin;
use std::sync::Arc;

use tokio_postgres::types::PgLsn;
use walbraid_consumer::policy::Failure;
use walbraid_consumer::stream;
use walbraid_producer::config::{Options, ResumePoint, ResumeSource};
use walbraid_schemas::{Lsn, Stop};

use crate::config::Config;
use crate::servers::session::{self, OrStop};

/// One statement, so that the progress and the lane's row come from one snapshot.
const POSITION: &str = "
SELECT p.end_lsn, p.claim_offset, l.quiet_until_lsn
FROM walbraid.lanes l LEFT JOIN walbraid.progress p ON p.lane_id = l.id
WHERE l.stream = $1 AND l.lane = $2
ORDER BY p.end_lsn DESC LIMIT 1";

/// The producer's options, with access to the subscriber's position if `subscriber.url` is set.
pub(crate) fn producer_options(config: &Config) -> Options {
    let mut options = config.producer_options.clone();
    if config.sides.subscriber {
        options.resume = Some(Arc::new(Subscriber(config.clone())));
    }
    options
}

#[derive(Debug)]
struct Subscriber(Config);

impl ResumeSource for Subscriber {
    fn read(
        &self,
        lane: i32,
    ) -> Pin<Box<dyn Future<Output = Result<ResumePoint, Stop>> + Send + '_>> {
        Box::pin(read(&self.0, lane))
    }
}

async fn read(config: &Config, lane: i32) -> Result<ResumePoint, Stop> {
    let subscriber = session::subscriber(config, "walbraid produce").await?;
    let stream = stream::require(&subscriber, &config.stream).await;
    let stream = stream.map_err(Failure::into_stop)?;
    let row = subscriber.query_one(POSITION, &[&stream.name, &lane]).await;
    let row = row.or_stop("subscriber")?;
    let lsn = |index: usize| {
        let stored = row.get::<_, Option<PgLsn>>(index);
        stored.map_or(stream.start_lsn, |lsn| Lsn(lsn.into()))
    };
    let mut point = ResumePoint::new(
        stream.incarnation,
        stream.publisher_system_identifier,
        stream.slot,
        stream.start_lsn,
    );
    point.applied_lsn = lsn(0);
    point.quiet_until_lsn = lsn(0).max(lsn(2));
    point.claim_number = row.get::<_, Option<i64>>(1).unwrap_or(point.claim_number);
    Ok(point)
}
