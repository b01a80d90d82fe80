//! Names the readers of the subscriber's database, which a removed stream no longer feeds.

use walbraid_schemas::Stop;
use walbraid_subscriber::store::streams::Stream;

use super::report::TeardownReport;
use super::shared::name_member;
use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::servers::session::Session;
use crate::servers::subscriber::fan_out;
use crate::servers::table_sync::copy_targets::list;
use crate::servers::write_watch::slot::NAME_PREFIX;
use crate::stream::lifecycle::read_stored_phase;
use crate::text::printable;

const READING_SLOTS: &str = "
SELECT slot_name::text FROM pg_catalog.pg_replication_slots
WHERE database = current_database() AND NOT temporary AND NOT starts_with(slot_name::text, $1)
ORDER BY 1";

/// Says nothing of a subscriber that is known to have its own writers.
pub(super) async fn note_readers(
    config: &Config,
    subscriber: &Session,
    stream: &Stream,
    report: &mut TeardownReport,
) -> Result<(), Stop> {
    let rows = subscriber.fetch_all(READING_SLOTS, &[&NAME_PREFIX]).await?;
    if rows.is_empty()
        || config.consumer.replication.may_be_two_way()
        || read_stored_phase(config, subscriber).await?.is_fenced()
    {
        return Ok(());
    }
    for row in rows {
        let slot: String = row.get("slot_name");
        let mut members = Vec::new();
        // Only the stream that this one has replaced has a known topic.
        if slot == reverse_name(&stream.slot) {
            let mut replaced = config.clone();
            replaced.producer.kafka.topic = reverse_name(&stream.topic);
            let roster = fan_out::subscribers(&replaced).await.unwrap_or_default();
            members.extend(roster.iter().filter(|one| !one.has_left).map(name_member));
        }
        let readers = if members.is_empty() {
            "its readers".to_owned()
        } else {
            printable(&list(&members))
        };
        report.kept.push(format!(
            "slot \"{slot}\" on the subscriber: unless the applications write there, this leaves \
             {readers} without a source"
        ));
    }
    Ok(())
}
