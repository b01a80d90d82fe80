//! Checks the side topics and, if copies are automatic, the other needs of table copies.

mod capacity;

use walbraid_kafka::table_sync::Control;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Incarnation, Stop, StopKind};

use super::{NOT_THERE, access, unchecked};
use crate::config::Config;
use crate::servers::published::locate_tables;
use crate::servers::session::{self, Session};
use crate::servers::stream_slot;
use crate::servers::subscriber::SetUp;
use crate::servers::table_sync::copy_targets;

const APPLICATION: &str = "walbraid check";

/// The free slots and walsenders once the stream has `$2` of each. Temporary slots count as free.
const FREE_SLOTS: &str = "
SELECT current_setting('max_replication_slots')::int8 - $2::int8 - count(*),
       current_setting('max_wal_senders')::int8 - $2::int8 - (
           SELECT count(*) FROM pg_stat_replication r WHERE NOT EXISTS (
               SELECT FROM pg_replication_slots
               WHERE active_pid = r.pid AND (temporary OR slot_name = $1)))
FROM pg_replication_slots WHERE NOT temporary AND slot_name <> $1";

/// The connections that this role can still open, within the server's limit and its own.
const FREE_CONNECTIONS: &str = "
SELECT least(current_setting('max_connections')::int
                 - current_setting('superuser_reserved_connections')::int
                 - (SELECT count(datid) FROM pg_stat_activity),
             CASE WHEN NOT rolsuper THEN nullif(rolconnlimit, -1) END
                 - (SELECT count(*) FROM pg_stat_activity WHERE usesysid = r.oid))
FROM pg_roles r WHERE rolname = session_user";

pub(super) async fn check(
    config: &Config,
    set_up: SetUp,
    has_kafka: bool,
    findings: &mut Vec<Finding>,
) {
    // A resync uses the side topics in every mode.
    let policies = match has_kafka {
        true => copy_targets::side_topic_policies(config).await,
        false => Vec::new(),
    };
    let may_use_topics = has_kafka && policies.iter().all(|one| one.stop().is_none());
    findings.extend(policies);
    let exports_rows = config
        .export
        .as_ref()
        .is_some_and(|one| one.exports_existing_rows);
    let has_copies = config.consumer.replication.snapshot.initial || exports_rows;
    if has_copies && may_use_topics && config.sides.publisher {
        findings.extend(Box::pin(capacity::check_capacity(config)).await);
    }
    if !config.consumer.replication.snapshot.initial {
        return;
    }
    if let Err(cause) = databases(config, set_up, findings).await {
        findings.push(unchecked("configuration: table copies", &cause));
    }
    if may_use_topics && let Err(stop) = topics(config, set_up, findings).await {
        findings.push(Finding::error(TOPICS, stop));
    }
}

/// A server that cannot be reached has been reported already.
async fn databases(
    config: &Config,
    set_up: SetUp,
    findings: &mut Vec<Finding>,
) -> Result<(), Stop> {
    let subscriber = session::subscriber(config, APPLICATION).await.ok();
    if let Some(subscriber) = &subscriber {
        findings.push(connections(config, subscriber).await?);
    }
    let Ok(publisher) = session::primary(config, APPLICATION).await else {
        return Ok(());
    };
    if let Ok(standby) = publisher.standby().await {
        let source = standby.unwrap_or(&publisher);
        let has_slot = standby.is_none() || stream_slot::is_on_standby(config);
        findings.push(connections(config, source).await?);
        findings.push(temporary_slot(config, source, has_slot).await?);
    }
    let tables = copy_targets::replicated(config, &publisher).await?;
    findings.extend(copy_targets::unreadable(&publisher, &locate_tables(config, &tables)).await?);
    if let (Some(subscriber), SetUp::No | SetUp::Begun) = (&subscriber, set_up)
        && config.has_first_copy
    {
        let refusal = copy_targets::require_empty(subscriber, &tables).await.err();
        findings.push(Finding::of("subscriber: empty tables", refusal));
    }
    Ok(())
}

async fn connections(config: &Config, session: &Session) -> Result<Finding, Stop> {
    let subject = format!("{}: connections for copies", session.server());
    let free: i64 = session.fetch_one(FREE_CONNECTIONS, &[]).await?.get(0);
    let needed = config.consumer.replication.snapshot.workers as i64 + 1;
    let message = format!("{} free, {needed} needed", free.max(0));
    Ok(match free >= needed {
        true => Finding::good(&subject, message),
        false => Finding::warning(
            &subject,
            message,
            "Lower \"snapshot.workers\", or raise max_connections or the role's CONNECTION LIMIT.",
        ),
    })
}

/// `has_slot` says whether the copies' `source` also holds the stream's slot.
async fn temporary_slot(
    config: &Config,
    source: &Session,
    has_slot: bool,
) -> Result<Finding, Stop> {
    let (slot, server) = (&config.producer.publisher.slot, source.server());
    let own_slots = i64::from(has_slot);
    let free = source.fetch_one(FREE_SLOTS, &[slot, &own_slots]).await?;
    let mut settings = ["max_replication_slots", "max_wal_senders"]
        .into_iter()
        .enumerate();
    let stop = settings
        .find(|(column, _)| free.get::<_, i64>(*column) < 1)
        .map(|(_, setting)| {
            Stop::new(
                StopKind::NoFreeSlotOrWalsender,
                format!("{setting} leaves no room for a table copy"),
            )
            .detail("A copy needs a temporary slot and a walsender besides those of the stream.")
            .hint(format!("Raise {setting} and restart the {server}."))
        });
    Ok(Finding::of(&format!("{server}: slot for copies"), stop))
}

const TOPICS: &str = "kafka: topics for copies";

async fn topics(config: &Config, set_up: SetUp, findings: &mut Vec<Finding>) -> Result<(), Stop> {
    let topics = copy_targets::side_topics(config);
    match topics.watch()?.check().await.map_err(Stop::from) {
        Err(stop) if stop.kind == StopKind::TopicMissing => {
            findings.push(match set_up {
                SetUp::Yes => Finding::warning(TOPICS, stop.message, "Run \"walbraid setup\"."),
                _ => Finding::good(TOPICS, NOT_THERE),
            });
            return Ok(());
        }
        found => found?,
    }
    Control::open(&topics, Incarnation([0; 16])).await?;
    let snapshot = config.sides.publisher.then_some(topics.snapshot());
    for topic in [topics.control()].into_iter().chain(snapshot) {
        let mut config = config.clone();
        topic.clone_into(&mut config.producer.kafka.topic);
        if let Some(stop) = access::writing(&config).await.stop() {
            return Err(stop
                .clone()
                .hint("\"walbraid help privileges table-copies-and-fan-out\" lists the ACLs."));
        }
    }
    findings.push(Finding::good(TOPICS, ""));
    Ok(())
}
