//! The recovery coordinator's contract, on every store: the laws that it keeps, and a crash at any
//! point of any call.

mod directory_format;
mod example;
mod in_the_consumer;

use std::fs;
use std::future::poll_fn;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use walbraid_consumer::recovery::directory::DirectoryStore;
use walbraid_consumer::recovery::table::{TableScope, TableStore};
use walbraid_consumer::recovery::{
    Coordinator, ErrorKind, Payload, RecoveryError, Scope, Source, Store, Target,
};
use walbraid_schemas::Lsn;

use crate::bed::{Bed, connect};

/// Where a store and its target are.
trait Ground: Sized {
    type Store: Store;
    type Target: Target<<Self::Store as Store>::Scope>;

    async fn new(test: &str) -> Self;
    fn slot(&self) -> &'static str;
    /// A new process, when the one before has ended.
    async fn coordinator(&mut self) -> Coordinator<Self::Store, Self::Target>;
    /// What is applied, in order.
    async fn applied(&self) -> Vec<String>;
    async fn done(self);
}

/// The table on the subscriber: marker and rows share a transaction.
struct OnTable {
    bed: Bed,
    lane_id: i32,
    pid: Option<i32>,
}

/// Adds a row, each time.
struct Rows;

impl Target<TableScope> for Rows {
    async fn apply(
        &mut self,
        scope: &mut TableScope,
        payload: &mut Payload<'_>,
    ) -> Result<(), RecoveryError> {
        while let Some(piece) = payload.next(scope).await? {
            let text = std::str::from_utf8(&piece).unwrap();
            let sql = "INSERT INTO n (v) VALUES ($1)";
            scope.sql().execute(sql, &[&text]).await?;
        }
        Ok(())
    }
}

impl Ground for OnTable {
    type Store = TableStore;
    type Target = Rows;

    async fn new(test: &str) -> Self {
        let bed = Bed::new(test, "CREATE TABLE n (v text)").await;
        let lane_id = bed.value("SELECT id FROM walbraid.lanes").await;
        Self {
            lane_id: lane_id.parse().unwrap(),
            bed,
            pid: None,
        }
    }

    fn slot(&self) -> &'static str {
        "walbraid_shop"
    }

    async fn coordinator(&mut self) -> Coordinator<TableStore, Rows> {
        if let Some(pid) = self.pid {
            let end = format!("SELECT pg_terminate_backend({pid})");
            self.bed.sql.batch_execute(&end).await.unwrap();
            let there = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}");
            self.bed
                .until("the session has ended", async || {
                    self.bed.value(&there).await == "0"
                })
                .await;
        }
        let sql = connect(&self.bed.url).await;
        let row = sql.query_one("SELECT pg_backend_pid()", &[]).await.unwrap();
        self.pid = Some(row.get(0));
        let store = TableStore::new(Arc::new(sql), self.lane_id, self.slot().to_owned());
        Coordinator::new(store, Rows)
    }

    async fn applied(&self) -> Vec<String> {
        let sql = "SELECT v FROM n ORDER BY v";
        let rows = self.bed.sql.query(sql, &[]).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }

    async fn done(self) {
        let left = "SELECT (SELECT count(*) FROM walbraid.prepared)
                         + (SELECT count(*) FROM walbraid.prepared_pieces)";
        assert_eq!(self.bed.value(left).await, "0", "the store is not empty");
        self.bed.done().await;
    }
}

/// Files: the marker and the change share nothing.
struct InDirectory {
    root: PathBuf,
}

/// Writes a file for each transaction, the same one however often.
struct Files {
    root: PathBuf,
}

impl<S: Scope> Target<S> for Files {
    async fn apply(
        &mut self,
        scope: &mut S,
        payload: &mut Payload<'_>,
    ) -> Result<(), RecoveryError> {
        fs::create_dir_all(&self.root).unwrap();
        let mut number = 0;
        while let Some(piece) = payload.next(scope).await? {
            let name = format!("{}-{number}", payload.source().xid);
            fs::write(self.root.join(name), piece).unwrap();
            tokio::task::yield_now().await;
            number += 1;
        }
        Ok(())
    }
}

impl Ground for InDirectory {
    type Store = DirectoryStore;
    type Target = Files;

    async fn new(test: &str) -> Self {
        let name = format!("walbraid-recovery-{}-{test}", std::process::id());
        let root = std::env::temp_dir().join(name);
        Self { root }
    }

    fn slot(&self) -> &'static str {
        "walbraid_shop"
    }

    async fn coordinator(&mut self) -> Coordinator<DirectoryStore, Files> {
        let root = self.root.join("rows");
        Coordinator::new(DirectoryStore::new(self.root.join("store")), Files { root })
    }

    async fn applied(&self) -> Vec<String> {
        let Ok(files) = fs::read_dir(self.root.join("rows")) else {
            return Vec::new();
        };
        let read = |file: std::io::Result<fs::DirEntry>| fs::read_to_string(file.unwrap().path());
        let mut applied: Vec<String> = files.map(|file| read(file).unwrap()).collect();
        applied.sort();
        applied
    }

    async fn done(self) {
        let left = fs::read_dir(self.root.join("store"));
        let left: Vec<_> = left.unwrap().map(|entry| entry.unwrap().path()).collect();
        assert!(left.is_empty(), "{left:?} is left");
        fs::remove_dir_all(&self.root).unwrap();
    }
}

fn source(ground: &impl Ground, gid: &str, xid: u32) -> Source {
    Source {
        slot: ground.slot().to_owned(),
        gid: gid.to_owned(),
        xid,
        prepare_lsn: Lsn(0x1000 + u64::from(xid)),
    }
}

/// Two pieces that name the transaction.
fn payload(source: &Source) -> Vec<Bytes> {
    let piece = |number| Bytes::from(format!("{:05}-{number}", source.xid));
    vec![piece(0), piece(1)]
}

fn rows(xids: &[u32]) -> Vec<String> {
    let pieces = xids.iter().flat_map(|xid| [(xid, 0), (xid, 1)]);
    pieces
        .map(|(xid, number)| format!("{xid:05}-{number}"))
        .collect()
}

fn refused<T: std::fmt::Debug>(result: Result<T, RecoveryError>, kind: ErrorKind, parts: &[&str]) {
    let error = result.unwrap_err();
    assert_eq!(error.kind, kind, "{error}");
    for part in parts {
        assert!(error.message.contains(part), "{part} is not in {error}");
    }
}

async fn applies_once<G: Ground>() {
    let mut ground = G::new("once").await;
    let mut coordinator = ground.coordinator().await;
    let (slot, one) = (ground.slot(), source(&ground, "g", 7));
    coordinator.prepare(&one, &payload(&one)).await.unwrap();
    assert!(ground.applied().await.is_empty());
    assert!(coordinator.commit(slot, "g").await.unwrap());
    assert_eq!(ground.applied().await, rows(&[7]));
    assert!(!coordinator.commit(slot, "g").await.unwrap());
    assert_eq!(ground.applied().await, rows(&[7]));
    coordinator.acknowledge_commit(slot, "g").await.unwrap();
    let empty = source(&ground, "empty", 8);
    coordinator.prepare(&empty, &[]).await.unwrap();
    assert!(coordinator.commit(slot, "empty").await.unwrap());
    coordinator.acknowledge_commit(slot, "empty").await.unwrap();
    drop(coordinator);
    ground.done().await;
}

async fn duplicate_delivery_is_absorbed<G: Ground>() {
    let mut ground = G::new("duplicate").await;
    let mut coordinator = ground.coordinator().await;
    let (slot, one) = (ground.slot(), source(&ground, "g", 7));
    for _ in 0..2 {
        coordinator.prepare(&one, &payload(&one)).await.unwrap();
    }
    assert!(coordinator.commit(slot, "g").await.unwrap());
    coordinator.prepare(&one, &payload(&one)).await.unwrap();
    assert!(
        !coordinator.commit(slot, "g").await.unwrap(),
        "the marker went"
    );
    assert_eq!(ground.applied().await, rows(&[7]));
    coordinator.acknowledge_commit(slot, "g").await.unwrap();
    drop(coordinator);
    ground.done().await;
}

async fn protocol_errors_are_refused<G: Ground>() {
    let mut ground = G::new("protocol").await;
    let mut coordinator = ground.coordinator().await;
    let slot = ground.slot();
    let names = [slot, "\"g\""];
    let protocol = ErrorKind::Protocol;
    refused(coordinator.commit(slot, "g").await, protocol, &names);
    refused(coordinator.rollback(slot, "g").await, protocol, &names);
    let acknowledged = coordinator.acknowledge_commit(slot, "g").await;
    refused(acknowledged, protocol, &names);
    let (one, other) = (source(&ground, "g", 7), source(&ground, "g", 8));
    coordinator.prepare(&one, &payload(&one)).await.unwrap();
    let acknowledged = coordinator.acknowledge_commit(slot, "g").await;
    refused(acknowledged, protocol, &names);
    let lsn = other.prepare_lsn.to_string();
    let named = [slot, "\"g\"", "xid 8", &lsn];
    refused(coordinator.prepare(&other, &[]).await, protocol, &named);
    assert!(coordinator.commit(slot, "g").await.unwrap());
    refused(coordinator.prepare(&other, &[]).await, protocol, &named);
    refused(coordinator.rollback(slot, "g").await, protocol, &names);
    coordinator.acknowledge_commit(slot, "g").await.unwrap();
    coordinator.prepare(&other, &payload(&other)).await.unwrap();
    coordinator.rollback(slot, "g").await.unwrap();
    refused(coordinator.commit(slot, "g").await, protocol, &names);
    assert_eq!(ground.applied().await, rows(&[7]));
    drop(coordinator);
    ground.done().await;
}

async fn source_identity_is_validated<G: Ground>() {
    let mut ground = G::new("identity").await;
    let mut coordinator = ground.coordinator().await;
    let slot = ground.slot();
    let constraint = ErrorKind::Constraint;
    let mut nobody = source(&ground, "g", 0);
    refused(
        coordinator.prepare(&nobody, &[]).await,
        constraint,
        &[slot, "\"g\""],
    );
    (nobody.xid, nobody.prepare_lsn) = (7, Lsn(0));
    refused(
        coordinator.prepare(&nobody, &[]).await,
        constraint,
        &[slot, "xid 7"],
    );
    // The same gid and xid, prepared elsewhere in the WAL, is another transaction.
    let one = source(&ground, "g", 7);
    coordinator.prepare(&one, &payload(&one)).await.unwrap();
    let other = Source {
        prepare_lsn: Lsn(0x9999),
        ..one.clone()
    };
    let prepared = coordinator.prepare(&other, &[]).await;
    refused(prepared, ErrorKind::Protocol, &["0/9999"]);
    // A gid of any characters, as long as it may be, is used again once it is acknowledged.
    let mut gid = "a'b\"c\\d\ne/../ü✓".to_owned();
    gid.push_str(&"x".repeat(199 - gid.len()));
    for xid in [20, 21] {
        let one = source(&ground, &gid, xid);
        coordinator.prepare(&one, &payload(&one)).await.unwrap();
        assert!(coordinator.commit(slot, &gid).await.unwrap());
        coordinator.acknowledge_commit(slot, &gid).await.unwrap();
    }
    assert!(coordinator.commit(slot, "g").await.unwrap());
    coordinator.acknowledge_commit(slot, "g").await.unwrap();
    assert_eq!(ground.applied().await, rows(&[7, 20, 21]));
    drop(coordinator);
    ground.done().await;
}

async fn target_applied_survives_a_lost_commit_acknowledgement<G: Ground>() {
    let mut ground = G::new("lost").await;
    let (slot, one) = (ground.slot(), source(&ground, "g", 7));
    let mut coordinator = ground.coordinator().await;
    coordinator.prepare(&one, &payload(&one)).await.unwrap();
    assert!(coordinator.commit(slot, "g").await.unwrap());
    drop(coordinator);
    let mut replacement = ground.coordinator().await;
    replacement.prepare(&one, &payload(&one)).await.unwrap();
    assert!(!replacement.commit(slot, "g").await.unwrap());
    assert_eq!(ground.applied().await, rows(&[7]));
    replacement.acknowledge_commit(slot, "g").await.unwrap();
    drop(replacement);
    ground.done().await;
}

/// Lets a call come so far; none if that was not to its end.
async fn up_to<T>(polls: usize, call: impl Future<Output = T>) -> Option<T> {
    let mut call = pin!(call);
    let mut left = polls;
    poll_fn(|context| {
        if left == 0 {
            return Poll::Ready(None);
        }
        left -= 1;
        call.as_mut().poll(context).map(Some)
    })
    .await
}

/// Which call the crash is in.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Prepare,
    Commit,
    Rollback,
    Acknowledge,
}

/// A crash before the call, at each point where it waits, and after it. Whoever comes next hears
/// from the source what the source has not been told is done.
async fn crashes_in<G: Ground>(call: Call, test: &str) {
    let mut ground = G::new(test).await;
    let slot = ground.slot();
    let mut expected = Vec::new();
    for polls in 0.. {
        let xid = 100 + u32::try_from(polls).unwrap();
        let (gid, one) = ("g", source(&ground, "g", xid));
        let mut coordinator = ground.coordinator().await;
        if call != Call::Prepare {
            coordinator.prepare(&one, &payload(&one)).await.unwrap();
        }
        if call == Call::Acknowledge {
            assert!(coordinator.commit(slot, gid).await.unwrap());
        }
        let came_to_its_end = match call {
            Call::Prepare => {
                let payload = payload(&one);
                let done = up_to(polls, coordinator.prepare(&one, &payload)).await;
                done.map(|done| done.unwrap()).is_some()
            }
            Call::Commit => {
                let done = up_to(polls, coordinator.commit(slot, gid)).await;
                done.map(|done| assert!(done.unwrap())).is_some()
            }
            Call::Rollback => {
                let done = up_to(polls, coordinator.rollback(slot, gid)).await;
                done.map(|done| done.unwrap()).is_some()
            }
            Call::Acknowledge => {
                let done = up_to(polls, coordinator.acknowledge_commit(slot, gid)).await;
                done.map(|done| done.unwrap()).is_some()
            }
        };
        drop(coordinator);
        let mut next = ground.coordinator().await;
        match call {
            Call::Prepare | Call::Commit => {
                // A PREPARE that is durable is not told of again, another is.
                if call == Call::Prepare {
                    next.prepare(&one, &payload(&one)).await.unwrap();
                }
                next.commit(slot, gid).await.unwrap();
                next.acknowledge_commit(slot, gid).await.unwrap();
                expected.push(xid);
            }
            Call::Rollback => match next.rollback(slot, gid).await {
                Ok(()) => assert!(!came_to_its_end),
                gone => refused(gone, ErrorKind::Protocol, &[slot]),
            },
            Call::Acknowledge => {
                match next.acknowledge_commit(slot, gid).await {
                    Ok(()) => assert!(!came_to_its_end),
                    gone => refused(gone, ErrorKind::Protocol, &[slot]),
                }
                expected.push(xid);
            }
        }
        drop(next);
        assert_eq!(
            ground.applied().await,
            rows(&expected),
            "after {polls} polls"
        );
        if came_to_its_end {
            assert!(polls > 1, "{call:?} never waits");
            break;
        }
    }
    ground.done().await;
}

/// A call is given up at each point where it waits, and the same coordinator goes on: with another
/// transaction, and with the same one, since the source was not told that it is done.
async fn given_up<G: Ground>(call: Call, test: &str) {
    let mut ground = G::new(test).await;
    let slot = ground.slot();
    let mut coordinator = ground.coordinator().await;
    let mut expected = Vec::new();
    for polls in 0.. {
        let xid = 100 + 2 * u32::try_from(polls).unwrap();
        let (one, other) = (source(&ground, "a", xid), source(&ground, "b", xid + 1));
        let given = payload(&one);
        let came_to_its_end = match call {
            Call::Prepare => up_to(polls, coordinator.prepare(&one, &given))
                .await
                .is_some(),
            _ => {
                coordinator.prepare(&one, &given).await.unwrap();
                up_to(polls, coordinator.commit(slot, "a")).await.is_some()
            }
        };
        coordinator.prepare(&other, &payload(&other)).await.unwrap();
        assert!(coordinator.commit(slot, "b").await.unwrap());
        coordinator.prepare(&one, &given).await.unwrap();
        coordinator.commit(slot, "a").await.unwrap();
        for gid in ["a", "b"] {
            coordinator.acknowledge_commit(slot, gid).await.unwrap();
        }
        expected.extend([xid, xid + 1]);
        let applied = ground.applied().await;
        assert_eq!(applied, rows(&expected), "after {polls} polls");
        if came_to_its_end {
            assert!(polls > 1, "{call:?} never waits");
            break;
        }
    }
    drop(coordinator);
    ground.done().await;
}

macro_rules! contract {
    ($name:ident, $ground:ty) => {
        mod $name {
            use super::Call;

            #[tokio::test(flavor = "multi_thread")]
            async fn applies_once() {
                super::applies_once::<$ground>().await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn duplicate_delivery_is_absorbed() {
                super::duplicate_delivery_is_absorbed::<$ground>().await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn protocol_errors_are_refused() {
                super::protocol_errors_are_refused::<$ground>().await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn source_identity_is_validated() {
                super::source_identity_is_validated::<$ground>().await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn target_applied_survives_a_lost_commit_acknowledgement() {
                super::target_applied_survives_a_lost_commit_acknowledgement::<$ground>().await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn a_prepare_that_is_given_up_leaves_nothing_half_done() {
                super::given_up::<$ground>(Call::Prepare, "upprepare").await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn a_commit_that_is_given_up_is_not_applied_twice() {
                super::given_up::<$ground>(Call::Commit, "upcommit").await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn a_crash_before_in_and_after_prepare() {
                super::crashes_in::<$ground>(Call::Prepare, "crashprepare").await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn a_crash_before_in_and_after_commit() {
                super::crashes_in::<$ground>(Call::Commit, "crashcommit").await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn a_crash_before_in_and_after_rollback() {
                super::crashes_in::<$ground>(Call::Rollback, "crashrollback").await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn a_crash_before_in_and_after_acknowledge_commit() {
                super::crashes_in::<$ground>(Call::Acknowledge, "crashacknowledge").await;
            }
        }
    };
}

contract!(on_a_table, super::OnTable);
contract!(in_a_directory, super::InDirectory);
