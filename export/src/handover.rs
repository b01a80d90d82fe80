//! Ends an export at a cutover, and passes its state to a successor that reads the new server.
//!
//! Invariant: the former state is sealed before the successor's is written, so the two never
//! export at the same time. Each step is one Kafka transaction under the exporters' transactional
//! id, and can be repeated.

use std::time::{Duration, Instant};

use walbraid_kafka::table_sync::TopicRemoval;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{Inventory, TableName};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::config::ExportConfig;
use crate::listing::{mark_table, rebase_state};
use crate::producer::TransactionalProducer;
use crate::state::{ExportEnd, ExportPredecessor, ExportState, StateRecord};
use crate::state_topic::{StateReader, write_records};
use crate::topics::TopicAdmin;

/// How long a step is tried again while an exporter takes the state back, or Kafka fails.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Stores the new server's inventory for [`hand_over_export`], which then follows later migrations
/// exactly. Call it for each successor before the pause, and again after any migration that
/// precedes the start. The successor's exporters wait from now until the hand-over.
pub async fn record_export_baseline(
    successor: &ExportConfig,
    inventory: Inventory,
) -> Result<(), Stop> {
    let plan = |state: &ExportState| {
        require_unused(successor, state)?;
        Ok(ExportState::encode_baseline(&inventory))
    };
    Box::pin(update_state(successor, plan)).await.map(drop)
}

/// Seals `former`, which must have passed the old server's last change, and makes `successor`
/// continue after `start` on the new server. `current` is that server's inventory, and is used only
/// if [`record_export_baseline`] has stored none.
pub async fn hand_over_export(
    former: &ExportConfig,
    successor: &ExportConfig,
    start: Lsn,
    marks: &[(TableName, String)],
    current: Inventory,
) -> Result<(), Stop> {
    let topic = &former.kafka.topic;
    let is_done = |state: &ExportState| {
        let predecessor = state.predecessor.as_ref();
        predecessor.is_some_and(|one| one.topic == *topic && one.start_lsn == start)
    };
    // A successor that runs must not be fenced.
    if read_state(successor).await?.as_ref().is_some_and(is_done) {
        return Ok(());
    }
    let sealed = seal_state(former, Some(successor.kafka.topic.clone())).await?;
    let predecessor = ExportPredecessor {
        topic: topic.clone(),
        start_lsn: start,
        has_other_writer: sealed.has_other_writer(former),
    };
    let plan = |stored: &ExportState| {
        if is_done(stored) {
            return Ok(Vec::new());
        }
        require_unused(successor, stored)?;
        let baseline = stored.inventory().filter(|_| stored.awaits_handover);
        let inventory = baseline.unwrap_or(&current);
        let mut state = rebase_state(&sealed, successor, inventory, start, baseline.is_none());
        for (table, reason) in marks {
            if state.tables().contains_key(table) {
                mark_table(&mut state, table, reason);
            }
        }
        Ok(state.encode_successor(stored, &predecessor))
    };
    Box::pin(update_state(successor, plan)).await.map(drop)
}

/// Seals an export that has no successor. An earlier seal stays.
pub async fn end_export(config: &ExportConfig) -> Result<(), Stop> {
    if has_state(config).await? {
        seal_state(config, None).await?;
    }
    Ok(())
}

/// Removes the sealed state that `config` has taken over, unless its stream still has a topic.
pub(crate) async fn remove_predecessor(
    config: &ExportConfig,
    predecessor: &ExportPredecessor,
) -> Result<(), Stop> {
    if TopicAdmin::new(config)?.exists(&predecessor.topic).await? {
        return Ok(());
    }
    let mut former = config.clone();
    former.kafka.topic.clone_from(&predecessor.topic);
    let state = read_state(&former).await?.unwrap_or_default();
    let successor_topic = (state.end.as_ref()).and_then(|end| end.successor_topic.as_ref());
    if successor_topic == Some(&config.kafka.topic) {
        remove_state_topic(&former, &state).await?;
    }
    Ok(())
}

/// Deletes the topic that holds `state`, or empties it if Kafka forbids that.
pub(crate) async fn remove_state_topic(
    config: &ExportConfig,
    state: &ExportState,
) -> Result<TopicRemoval, Stop> {
    let topics = config.side_topics();
    let removal = topics.remove_topic(&config.state_topic()).await?;
    if removal != TopicRemoval::Kept || state.is_empty() {
        return Ok(removal);
    }
    if state.has_owner() {
        // A part of the state would pass for a whole one, so the tombstones share a transaction.
        Box::pin(update_state(config, |state| Ok(state.encode_removal()))).await?;
    } else {
        // It has only requests and a stop, perhaps because Kafka refuses transactions.
        write_records(config, &state.encode_removal()).await?;
    }
    Ok(removal)
}

/// The committed state, if its topic exists. No exporter is fenced.
pub(crate) async fn read_state(config: &ExportConfig) -> Result<Option<ExportState>, Failure> {
    if !has_state(config).await? {
        return Ok(None);
    }
    let mut reader = StateReader::open(config)?;
    let mut state = ExportState::default();
    Box::pin(reader.read_all(&mut state)).await?;
    Ok(Some(state))
}

async fn has_state(config: &ExportConfig) -> Result<bool, Failure> {
    let admin = TopicAdmin::new(config)?;
    Ok(admin.exists(&config.state_topic()).await?)
}

/// Returns the export's final state.
async fn seal_state(
    config: &ExportConfig,
    successor_topic: Option<String>,
) -> Result<ExportState, Stop> {
    let end = ExportEnd { successor_topic };
    let plan = |state: &ExportState| {
        let earlier = state
            .end
            .as_ref()
            .and_then(|one| one.successor_topic.as_ref());
        match (earlier, &end.successor_topic) {
            (None, _) => Ok(state.encode_seal(&end)),
            (Some(earlier), Some(topic)) if earlier != topic => {
                let prefix = &config.events.topic_prefix;
                let message = format!("export \"{prefix}\" already reads topic \"{earlier}\"");
                Err(Stop::new(StopKind::Usage, message)
                    .hint("Use the configuration file that the earlier cutover wrote."))
            }
            (Some(_), _) => Ok(Vec::new()),
        }
    };
    Box::pin(update_state(config, plan)).await
}

fn require_unused(config: &ExportConfig, state: &ExportState) -> Result<(), Stop> {
    if state.progress.is_none() || state.end.is_some() {
        return Ok(());
    }
    let topic = config.state_topic();
    let message = format!("topic \"{topic}\" holds the state of another export");
    Err(Stop::new(StopKind::Usage, message).hint(
        "Stop that export, run \"walbraid teardown --export-only\" with its configuration or \
         delete this topic, and repeat the command.",
    ))
}

/// Fences the exporters, and commits the records that `plan` derives from the state. Returns the
/// state without those records.
async fn update_state(
    config: &ExportConfig,
    plan: impl Fn(&ExportState) -> Result<Vec<StateRecord>, Stop>,
) -> Result<ExportState, Stop> {
    TopicAdmin::new(config)?.create_state_topic(config).await?;
    // A later attempt reads only the new records, so it fits into a fenced exporter's pause.
    let mut reader = StateReader::open(config)?;
    let mut state = ExportState::default();
    let began = Instant::now();
    loop {
        let attempt = async {
            let producer = TransactionalProducer::open(config).await?;
            reader.take_ownership(&mut state, &producer).await?;
            let records = plan(&state).map_err(Failure::Definite)?;
            if records.is_empty() {
                return Ok(());
            }
            producer.commit(&records).await
        };
        let outcome: Result<(), Failure> = attempt.await;
        match outcome {
            Ok(()) => return Ok(state),
            Err(Failure::Fenced | Failure::Transient(_)) if began.elapsed() < RETRY_TIME => {}
            Err(Failure::Fenced) => {
                let topic = config.state_topic();
                let message = format!("an exporter keeps taking over topic \"{topic}\"");
                return Err(Stop::new(StopKind::LaneOwnedElsewhere, message)
                    .hint("Stop the exporters, and repeat the command."));
            }
            Err(failure) => return Err(failure.into_stop()),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
