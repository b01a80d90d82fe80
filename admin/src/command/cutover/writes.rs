//! Evidence that applications still write to the published tables.
//!
//! Open transactions are examined first: one that commits after that is found in the topic.

pub(super) mod open;
pub(super) mod topic;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use walbraid_producer::inspect;
use walbraid_reader::log::transactions::{Piece, Start};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::database::origin::is_of_incarnation;
use walbraid_subscriber::hold;
use walbraid_subscriber::inspect::Published;
use walbraid_subscriber::store::{queries, streams};

use self::open::{OpenWriter, WriterWatch};
use self::topic::TopicWatch;
use super::obstacle::CutoverObstacle;
use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::published::read_published;
use crate::servers::session::{OrStop, Session};
use crate::servers::subscriber::progress::request_heartbeat;
use crate::stream::stream_state::{BacklogFinding, SlotState, poll_within};

const SLOT_POLL: Duration = Duration::from_millis(50);
/// The longest time for which a slot is decoded.
const PEEK_MAX: Duration = Duration::from_secs(600);

/// The obstacles for writes to a publisher whose clients should be stopped or paused.
pub(super) fn describe_writes(
    config: &Config,
    writes: impl IntoIterator<Item = String>,
) -> Vec<CutoverObstacle> {
    let remedy = if config.cutover.has_commands() {
        "Make \"cutover.pause_command\" pause every client that writes replicated rows. Repeat the \
         command."
    } else {
        "Stop the applications that write to the publisher, and try again."
    };
    let describe = |what: String| {
        let text = format!("the publisher still takes writes: {what}. {remedy}");
        CutoverObstacle::new(ObstacleKind::Writes, "", text)
    };
    writes.into_iter().map(describe).collect()
}

/// Describes the open and prepared transactions that could still commit changes. Those that may be
/// another tenant's get `patience` to end.
pub(super) async fn uncommitted(
    config: &Config,
    publisher: &Session,
    tables: &[Published],
    patience: Duration,
) -> Result<Vec<String>, Stop> {
    let watch = WriterWatch::open(config, publisher, tables).await?;
    let mut open = watch.list(publisher).await?;
    if open.iter().any(|writer| writer.is_certain) {
        open.retain(|writer| writer.is_certain);
    } else {
        open = watch.await_end(publisher, &open, patience).await?;
    }
    Ok(OpenWriter::describe_all(&open))
}

/// Describes the first transaction after `start` that changed a replicated table or the schema. The
/// stream must be drained.
pub(super) async fn committed(
    config: &Config,
    subscriber: &Session,
    start: Lsn,
) -> Result<Option<String>, Stop> {
    find_applied(config, subscriber, start, &mut None).await
}

/// Like [`committed`], with a reader that has not passed `start`. Without one, it opens its own.
pub(super) async fn find_applied(
    config: &Config,
    subscriber: &Session,
    start: Lsn,
    topic: &mut Option<TopicWatch>,
) -> Result<Option<String>, Stop> {
    let progress = hold::progress(subscriber, &config.stream).await;
    let newest = progress.or_stop("subscriber")?.into_values().max();
    let Some(applied) = newest.filter(|lsn| *lsn > start) else {
        return Ok(None);
    };
    let topic = match topic {
        Some(topic) => topic,
        None => topic.insert(TopicWatch::open(config, subscriber, Start::After(start)).await?),
    };
    let is_late = |piece: &Piece| piece.part.commit_lsn >= start;
    topic.find_write(config, applied, is_late).await
}

/// The writes that the old server took after a switch.
pub(super) struct LateWrites {
    /// The problems, with their remedies. Empty only if there is known to be no such write.
    pub(super) texts: Vec<String>,
    /// The tables that they changed. `None` if that is unknown.
    pub(super) tables: Option<BTreeSet<TableName>>,
}

/// Finds the writes after `drained` that a fenced subscriber lacks.
pub(super) async fn find_late(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
    drained: Lsn,
    limit: Duration,
) -> Result<LateWrites, Stop> {
    let tables = read_published(config, publisher).await?;
    let watch = WriterWatch::open(config, publisher, &tables).await?;
    let open = watch.await_open(publisher, limit).await?;
    let mut texts = Vec::from_iter(open.into_iter().map(|what| {
        format!(
            "on the old server, {what}. Roll it back, or let it end if it is another tenant's. \
             Then repeat the command."
        )
    }));
    let progress = hold::progress(subscriber, &config.stream).await;
    let progress = progress.or_stop("subscriber")?;
    let applied = drained.max(progress.values().min().copied().unwrap_or_default());
    let (in_topic_until, in_slot) =
        examine_slot(config, (publisher, subscriber), applied, limit).await?;
    let is_all_in_topic = texts.is_empty() && in_slot.is_none();
    let (mut written, mut tables) = (None, Some(BTreeSet::new()));
    let has_returned_rows = Cell::new(false);
    if in_topic_until > drained {
        // A role that may not read the reverse stream counts its rows too.
        let way_back = streams::find_if_installed(publisher, &reverse_name(&config.stream)).await;
        let way_back = way_back.ok().flatten().map(|(one, _)| one.incarnation);
        let is_late = |piece: &Piece| {
            let origin = piece.part.origin.as_ref().zip(way_back);
            let is_returned =
                origin.is_some_and(|(one, way_back)| is_of_incarnation(&one.name, way_back));
            has_returned_rows.update(|was| was || is_returned);
            let applied = progress.get(&piece.lane).copied().unwrap_or_default();
            !is_returned && piece.part.commit_lsn >= applied.max(drained)
        };
        let mut topic = TopicWatch::open(config, subscriber, Start::After(drained)).await?;
        (written, tables) = topic
            .collect_writes(config, in_topic_until, is_late)
            .await?;
    }
    let written = written.map(|what| {
        let caveat = if has_returned_rows.get() {
            " Omit the reverse stream's transactions, whose origin --json shows."
        } else {
            ""
        };
        format!(
            "the old server took a write that the subscriber lacks: {what}. Stop the application \
             that still uses it. List such writes with `walbraid tail --lsn {drained} --until \
             {in_topic_until}`, and repeat them on the subscriber.{caveat}"
        )
    });
    texts.extend(written.or(in_slot));
    let tables = tables.filter(|_| is_all_in_topic);
    Ok(LateWrites { texts, tables })
}

/// Lets the producer reach the end of the WAL, or else looks into the slot after `applied`. Returns
/// the position up to which the topic is complete, and what speaks against an empty slot.
async fn examine_slot(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
    applied: Lsn,
    limit: Duration,
) -> Result<(Lsn, Option<String>), Stop> {
    let stream = streams::require(subscriber, &config.stream).await?;
    let end = inspect::committed_lsn(publisher).await;
    let end = end.or_stop("publisher")?;
    request_heartbeat(config, publisher).await;
    let mut confirmed = Lsn::INVALID;
    let mut finding = None;
    poll_within(limit, SLOT_POLL, async || {
        let slot = SlotState::read(config, publisher, &stream.slot).await?;
        confirmed = slot.confirmed_lsn().unwrap_or_default();
        finding = match slot.unfit.is_none() && confirmed >= end {
            true => None,
            false => (slot.peek(config, publisher, applied, limit.min(PEEK_MAX))).await?,
        };
        // A producer that runs or is starting keeps the slot from being examined.
        let is_busy = matches!(finding, Some(BacklogFinding::SlotUnread(_)))
            && (SlotState::read(config, publisher, &stream.slot).await?).is_read();
        Ok((!is_busy).then_some(()))
    })
    .await?;
    let unknown = |why: &str| {
        format!(
            "it is unknown whether the old server took writes after the switch, because {why}. \
             Start the producer if it is not running, and repeat the command."
        )
    };
    let has_prepared = queries::has_pending_prepared(subscriber, &config.stream).await;
    let text = match finding {
        None if confirmed < end && has_prepared.or_stop("subscriber")? => {
            Some(unknown("the slot does not show how prepared transactions have ended"))
        }
        None => None,
        Some(BacklogFinding::RowsInSlot) => Some(
            "the old server took a write that the subscriber lacks. It is still in the slot: start \
             the producer, and repeat the command."
                .to_owned(),
        ),
        Some(BacklogFinding::SlotUnread(why)) => {
            Some(unknown(&format!("the slot could not be examined: {why}")))
        }
        Some(BacklogFinding::Lost(stop)) => Some(unknown(&stop.message)),
        Some(_) => Some(unknown("the slot holds schema changes")),
    };
    Ok((confirmed.min(end), text))
}
