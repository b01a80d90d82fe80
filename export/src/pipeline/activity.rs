//! Shows that the exporter makes progress while its position stands still.
//!
//! `status` calls an export stalled if work is due and the state topic shows no progress. The
//! position does not move during a large transaction or a table copy, so the exporter then writes
//! activity records. Being alive is no activity: a copy that cannot start is a stall.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer;
use walbraid_kafka::client::{self, Client, LastError, Probe};
use walbraid_kafka::topic::watermarks;

use crate::context::SessionContext;
use crate::state::encode;
use crate::state_topic::{ACTIVITY_KEY, write_records};
use crate::topics::REQUEST_TIMEOUT;

const POLL: Duration = Duration::from_millis(500);
/// The shortest time between a sign of progress and the next activity record.
const RECORD_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps `quiet_seconds` current, and writes the activity records. `writes` changes while a long
/// Kafka transaction grows.
pub(super) async fn report_activity(context: &SessionContext, writes: &AtomicU64) -> ! {
    let metrics = &context.metrics;
    let (mut copies, mut copies_read_at) = (CopyActivity::default(), Instant::now());
    let (mut position, mut work) = Default::default();
    let (mut active_at, mut shown_at) = (Instant::now(), None);
    loop {
        tokio::time::sleep(POLL).await;
        let pending = metrics.tables_pending.get();
        if pending > 0 && active_at.max(copies_read_at).elapsed() >= RECORD_INTERVAL {
            copies.read_snapshot_end(context).await;
            copies_read_at = Instant::now();
        }
        // The events of other tables must not hide a held table that makes no progress.
        let events = if pending > 0 {
            metrics.existing_rows.get() + metrics.compared_keys.get()
        } else {
            metrics.events.get()
        };
        let new_position = metrics.exported_lsn.get();
        let new_work = (events, writes.load(Ordering::Relaxed), pending, copies.end);
        // The first position is the one that the previous exporter left.
        let has_moved =
            ![0, new_position].contains(&std::mem::replace(&mut position, new_position));
        let has_worked = std::mem::replace(&mut work, new_work) != new_work;
        if has_moved || has_worked {
            active_at = Instant::now();
        }
        metrics
            .quiet_seconds
            .set(active_at.elapsed().as_secs().cast_signed());
        if has_moved {
            shown_at = Some(active_at);
        } else if has_worked && shown_at.is_none_or(|at| at.elapsed() >= RECORD_INTERVAL) {
            let record = (ACTIVITY_KEY.to_owned(), Some(encode(&true)));
            // The session reports a Kafka that is unavailable.
            let written = write_records(&context.config, &[record]).await;
            shown_at = written.ok().map(|()| Instant::now());
        }
    }
}

/// The producer's progress with the copies that the export waits for.
#[derive(Default)]
struct CopyActivity {
    client: Option<Client<Probe>>,
    /// The sum of the snapshot topic's end offsets.
    end: i64,
}

impl CopyActivity {
    /// Leaves `end` as it is if Kafka does not respond.
    async fn read_snapshot_end(&mut self, context: &SessionContext) {
        if self.client.is_none() {
            let settings = context.config.configure_reading();
            let created = client::create::<_, Probe>(&settings, LastError::default());
            self.client = created.ok().map(Client::from);
        }
        let Some(client) = self.client.as_deref().map(Arc::clone) else {
            return;
        };
        let topic = context.config.side_topics().snapshot().to_owned();
        let read = move || {
            // Events accumulate in a client that is never polled.
            while client.poll(Duration::ZERO).is_some() {}
            let metadata = client.fetch_metadata(Some(&topic), REQUEST_TIMEOUT).ok()?;
            let partitions = metadata.topics().iter().flat_map(|one| one.partitions());
            let marks =
                partitions.map(|one| watermarks(&*client, &topic, one.id(), REQUEST_TIMEOUT));
            marks.map(|marks| Some(marks.ok()?.1)).sum::<Option<i64>>()
        };
        if let Ok(Some(end)) = tokio::task::spawn_blocking(read).await {
            self.end = end;
        }
    }
}
