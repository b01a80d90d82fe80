//! Reads the subscriber's position for a producer whose topic has expired.

use std::pin::Pin;
use std::sync::Arc;

use walbraid_producer::config::{ProducerConfig, ResumePoint, ResumeSource};
use walbraid_schemas::Stop;
use walbraid_subscriber::store::{queries, streams};

use crate::config::Config;
use crate::servers::session::{self, OrStop};

/// Gives the producer access to the subscriber's position, if `subscriber.url` is set.
pub fn allow_resuming(producer: &mut ProducerConfig, config: &Config) {
    if config.sides.subscriber {
        producer.resume = Some(Arc::new(SubscriberResumeSource(config.clone())));
    }
}

#[derive(Debug)]
struct SubscriberResumeSource(Config);

impl ResumeSource for SubscriberResumeSource {
    fn read(
        &self,
        lane: i32,
    ) -> Pin<Box<dyn Future<Output = Result<ResumePoint, Stop>> + Send + '_>> {
        Box::pin(read(&self.0, lane))
    }
}

async fn read(config: &Config, lane: i32) -> Result<ResumePoint, Stop> {
    let subscriber = session::subscriber_with_any_map(config, "walbraid produce").await?;
    let stream = streams::require(&subscriber, &config.stream).await?;
    let stored = queries::stored_position(&subscriber, &stream.name, lane).await;
    let stored = stored.or_stop("subscriber")?;
    let mut point = ResumePoint::new(
        stream.incarnation,
        stream.publisher_system_identifier,
        stream.slot,
        stream.start_lsn,
    );
    point.applied_lsn = stored.applied_lsn.unwrap_or(stream.start_lsn);
    let quiet_until_lsn = stored.quiet_until_lsn.unwrap_or(stream.start_lsn);
    point.quiet_until_lsn = point.applied_lsn.max(quiet_until_lsn);
    point.claim_number = stored.claim_number.unwrap_or(point.claim_number);
    Ok(point)
}
