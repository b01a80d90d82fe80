//! Ends the sessions on a primary that has frozen or vanished, once its standby has been promoted.
//!
//! TCP does not notice a frozen server, because its kernel still acknowledges packets. Silence
//! alone proves nothing either: a walsender that decodes a large transaction is silent too. So
//! silence only starts a probe, a new connection to each host. The sessions are ended if the probe
//! does not reach their server, and does reach a primary of the same cluster on a later timeline.
//! That also works for a single address that a proxy or DNS moves to the new primary.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::options::connect_options::ConnectOptions;
use crate::options::hosts::ReachedHost;
use crate::options::watch::{FailoverWatch, PrimaryIdentity, WatchedSocket};
use crate::session::connection::Connection;
use crate::session::startup::{Replication, Startup};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The hosts are probed after a server has been silent for this many checks.
const SILENT_LOOKS: u32 = 5;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_APPLICATION: &str = "walbraid failover probe";

/// The name of a WAL file starts with the timeline. The control file has it only after the
/// checkpoint that follows a promotion.
const IDENTITY: &str = "\
SELECT (pg_catalog.pg_control_system()).system_identifier,
       pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn())
WHERE NOT pg_catalog.pg_is_in_recovery()";

/// `None` on a standby.
async fn identify_primary(connection: &mut Connection) -> Result<Option<PrimaryIdentity>, Error> {
    let rows = connection.simple_query(IDENTITY).await?;
    Ok(rows.first().and_then(|row| {
        Some(PrimaryIdentity {
            system_identifier: row.value(0)?.parse().ok()?,
            timeline: u32::from_str_radix(row.value(1)?.get(..8)?, 16).ok()?,
        })
    }))
}

/// Registers a new session with the failover watch, if the options have one and the server is a
/// primary.
pub(crate) async fn watch_session(
    mut connection: Connection,
    options: &ConnectOptions,
    replication: Replication,
) -> Result<Connection, Error> {
    let Some(watch) = &options.watch else {
        return Ok(connection);
    };
    let is_unsupported = watch.lock().is_unsupported;
    if is_unsupported || replication == Replication::Physical {
        return Ok(connection);
    }
    let primary = match identify_primary(&mut connection).await {
        Ok(Some(primary)) => primary,
        Ok(None) => return Ok(connection),
        Err(error) if error.ends_session() || error.is_transient() => return Err(error),
        Err(error) => {
            tracing::debug!("sessions are not watched for a failover: {error}");
            watch.lock().is_unsupported = true;
            return Ok(connection);
        }
    };
    let socket = Arc::new(WatchedSocket {
        primary,
        handle: connection.socket.try_clone().map_err(Error::lost)?,
        has_received: AtomicBool::new(true),
        is_abandoned: Arc::clone(&connection.cancel.is_abandoned),
    });
    register_socket(watch, options, &socket);
    connection.receiver = connection.receiver.watched(socket);
    Ok(connection)
}

fn register_socket(watch: &FailoverWatch, options: &ConnectOptions, socket: &Arc<WatchedSocket>) {
    let mut state = watch.lock();
    state.sockets.push(Arc::downgrade(socket));
    if state.task.as_ref().is_none_or(JoinHandle::is_finished) {
        state.task = Some(tokio::spawn(run_watch(watch.clone(), options.clone())));
    }
}

/// The watch task. It ends when no session is left.
async fn run_watch(watch: FailoverWatch, options: ConnectOptions) {
    let mut silences = BTreeMap::new();
    loop {
        sleep(LOOK_INTERVAL).await;
        let Some(counted) = count_silences(&watch, &silences) else {
            return;
        };
        silences = counted;
        if silences.values().all(|looks| *looks < SILENT_LOOKS) {
            continue;
        }
        let found = probe_hosts(&options).await;
        let primaries = Vec::from_iter(found.keys().copied());
        for (primary, looks) in &mut silences {
            if primaries.contains(primary) {
                *looks = 0;
            } else if *looks >= SILENT_LOOKS
                && let Some(successor) = find_successor(*primary, &primaries)
                && let Some(host) = found.get(&successor)
            {
                abandon_sessions(&watch, &options, *primary, host);
            }
        }
    }
}

/// For each primary with sessions, the number of checks since it sent anything. If no session is
/// left, it unregisters the task and returns `None`, and the task must end.
fn count_silences(
    watch: &FailoverWatch,
    earlier: &BTreeMap<PrimaryIdentity, u32>,
) -> Option<BTreeMap<PrimaryIdentity, u32>> {
    let mut state = watch.lock();
    let is_open = |socket: Arc<WatchedSocket>| !socket.is_abandoned.load(Ordering::Acquire);
    state
        .sockets
        .retain(|socket| socket.upgrade().is_some_and(is_open));
    let mut silences = BTreeMap::new();
    for socket in state.sockets.iter().filter_map(Weak::upgrade) {
        let before: u32 = earlier.get(&socket.primary).copied().unwrap_or(0);
        let looks = silences
            .entry(socket.primary)
            .or_insert(before.saturating_add(1));
        if socket.has_received.swap(false, Ordering::Relaxed) {
            *looks = 0;
        }
    }
    if silences.is_empty() {
        state.task = None;
        return None;
    }
    Some(silences)
}

/// The primaries that answer in time.
async fn probe_hosts(options: &ConnectOptions) -> BTreeMap<PrimaryIdentity, ReachedHost> {
    let mut probes = JoinSet::new();
    for (_, alone) in options.split_hosts() {
        probes.spawn(timeout(PROBE_TIMEOUT, probe_host(alone)));
    }
    let mut found = BTreeMap::new();
    while let Some(answer) = probes.join_next().await {
        if let Ok(Ok(Some((primary, host)))) = answer {
            found.insert(primary, host);
        }
    }
    found
}

async fn probe_host(mut options: ConnectOptions) -> Option<(PrimaryIdentity, ReachedHost)> {
    options.application_name = Some(PROBE_APPLICATION.to_owned());
    let (options, startup) = (options.with_required_primary(), Startup::default());
    let mut connection = Connection::connect(&options, &startup).await.ok()?;
    let primary = identify_primary(&mut connection).await.ok()?;
    connection.close().await.ok()?;
    let host = options.last_host.lock().clone();
    primary.zip(host)
}

/// The newest of `primaries` that was promoted after `silent`.
fn find_successor(
    silent: PrimaryIdentity,
    primaries: &[PrimaryIdentity],
) -> Option<PrimaryIdentity> {
    let is_later = |other: &PrimaryIdentity| {
        other.system_identifier == silent.system_identifier && other.timeline > silent.timeline
    };
    primaries.iter().copied().filter(is_later).max()
}

/// Ends the sessions on `replaced`, unless one of them has received something during the probe.
fn abandon_sessions(
    watch: &FailoverWatch,
    options: &ConnectOptions,
    replaced: PrimaryIdentity,
    successor: &ReachedHost,
) {
    let mut sockets = Vec::from_iter(watch.lock().sockets.iter().filter_map(Weak::upgrade));
    sockets.retain(|socket| socket.primary == replaced);
    let has_received = |socket: &Arc<WatchedSocket>| socket.has_received.load(Ordering::Relaxed);
    if sockets.is_empty() || sockets.iter().any(has_received) {
        return;
    }
    tracing::warn!(
        event = "primary_replaced",
        "the primary on timeline {} does not respond, and {} leads to a newer one; closing the \
         sessions on the former",
        replaced.timeline,
        successor.0
    );
    *options.last_host.lock() = Some(successor.clone());
    for socket in sockets {
        socket.abandon();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_timeline_of_the_same_cluster_replaces_a_primary() {
        let identify = |(system_identifier, timeline): (i64, u32)| PrimaryIdentity {
            system_identifier,
            timeline,
        };
        let check = |found: &[(i64, u32)], expected: Option<(i64, u32)>| {
            let primaries = Vec::from_iter(found.iter().copied().map(identify));
            let successor = find_successor(identify((7, 2)), &primaries);
            assert_eq!(successor, expected.map(identify), "{found:?}");
        };
        check(&[], None);
        check(&[(7, 1)], None);
        check(&[(7, 2)], None);
        check(&[(8, 3)], None);
        check(&[(7, 3)], Some((7, 3)));
        check(&[(7, 4), (8, 5), (7, 3)], Some((7, 4)));
    }
}
