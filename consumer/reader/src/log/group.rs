//! Membership in the consumer group: which lanes are ours, and the offsets committed for them.
//!
//! The member is polled by a thread of its own, so that neither a slow subscriber nor a full buffer
//! can make Kafka believe it dead. It pauses whatever it is assigned: it never fetches (see
//! `client`). Its rebalance callback runs inside the poll; on a revocation it waits there until the
//! pipeline has finished or rolled back what is in flight and released the lane, so that a healthy
//! hand-over needs no fence. The wait is bounded: the fence is what makes it safe.
//!
//! librdkafka tells of a group that is out of reach, and not that it is back, unless the member had
//! to join anew meanwhile; nor does it call back about offsets. So a group in trouble is asked for
//! an offset, again and again.
//!
//! Closing the client asks the group to end and then polls for what it has to say. An event that
//! waited before that is handled by then although the group may have ended, and librdkafka (2.12.1)
//! leaves a question to such a group without an answer, for ever. So the thread that polls also
//! closes, right behind its last poll, which leaves such an event next to no time to come; and who
//! leaves does not wait for it without limit.
//!
//! Membership is static by default: a member that comes back under its name within the session
//! time-out gets its lanes back without a rebalance. The name is the host's, and a number that no
//! other member on the host has: the system gives the name of a socket once, whoever asks, and has
//! it back after a crash. (A file would be another one for each user, or for each service that has
//! a directory for temporary files of its own.) Where there are no such names, or none is free,
//! membership is not static. On a clean shutdown the member leaves the group all the same, so that
//! a standby does not have to wait for the session timeout.

use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::{Duration, Instant};

use rdkafka::bindings::rd_kafka_resp_err_t as RespErr;
use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, RebalanceProtocol};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use walbraid_kafka::client::{self, Verbosity};
use walbraid_kafka::error::refusal;
use walbraid_schemas::error::Stop;

use crate::error::Failure;
use crate::log::client::Clients;

/// How long a revocation waits for a lane to be released.
const RELEASE_WAIT_MS: u64 = 60_000;

/// How long one poll of the member's thread waits.
const POLL_MS: u64 = 100;

/// How often a group in trouble is asked, and how long.
const ASK_MS: u64 = 1_000;

/// Members on one host that can be told apart by number.
const MEMBERS_PER_HOST_MAX: u32 = 64;

/// Bytes that the name of a socket may have. Groups that are alike up to there share their numbers.
const SOCKET_NAME_BYTES_MAX: usize = 107;

/// What the group tells the pipeline.
#[derive(Debug)]
pub enum Membership {
    /// These partitions are ours. There may be none if the member has just joined.
    Assigned(Vec<i32>),
    /// These are ours no longer; dropping `released` tells that nothing of them is in flight.
    Revoked {
        /// The partitions.
        partitions: Vec<i32>,
        /// Whether the group gave us up already, so that others may be writing.
        lost: bool,
        /// To be dropped when the lanes are released.
        released: std_mpsc::SyncSender<()>,
    },
    /// The group, which was in trouble, answers.
    Answered,
    /// The member cannot go on, or Kafka is out of reach.
    Trouble(KafkaError),
    /// A broker does not let the member in.
    Refused(Stop),
}

/// The member of the group.
pub struct Group {
    consumer: Arc<BaseConsumer<MemberContext>>,
    topic: String,
    /// Ends the thread that polls.
    stop: DropGuard,
    /// That thread has closed the client, and ended.
    ended: CancellationToken,
}

impl Group {
    /// Subscribes to the topic. What happens is sent to `events`.
    pub fn join(
        clients: &Clients,
        topic: &str,
        events: mpsc::UnboundedSender<Membership>,
    ) -> Result<Self, Failure> {
        let named = clients.properties.contains_key("group.instance.id");
        let place = if named {
            None
        } else {
            HostMemberSlot::take(&clients.group_id)
        };
        let instance = place.as_ref().map(|place| place.instance_id(&host_name()));
        tracing::debug!(
            instance = instance.as_deref(),
            "joining group {}",
            clients.group_id
        );
        let context = MemberContext {
            events,
            in_trouble: AtomicBool::new(false),
            leaves: AtomicBool::new(false),
            has_joined: AtomicBool::new(false),
            may_have_stray_request: AtomicBool::new(false),
        };
        let mut config = clients.member(instance.as_deref());
        // librdkafka reports a closed connection only at this level.
        config.set_log_level(RDKafkaLogLevel::Info);
        let consumer: Arc<BaseConsumer<MemberContext>> = client::create(&config, context)?;
        consumer.subscribe(&[topic])?;
        let stop = CancellationToken::new();
        let ended = CancellationToken::new();
        std::thread::spawn({
            let (consumer, stop) = (Arc::clone(&consumer), stop.clone());
            let (topic, ends) = (topic.to_owned(), ended.clone().drop_guard());
            move || {
                poll(&consumer, &topic, &stop);
                if consumer.context().leaves.load(Ordering::Relaxed) {
                    unsubscribe(&consumer);
                }
                client::close(consumer);
                // Its number is free for another member, and whoever waits goes on.
                drop((place, ends));
            }
        });
        Ok(Self {
            consumer,
            topic: topic.to_owned(),
            stop: stop.drop_guard(),
            ended,
        })
    }

    /// Commits an offset and waits for the group's answer, which also tells whether this member is
    /// still the partition's owner in the group's eyes. A commit that is refused is of no harm:
    /// offsets are hints.
    pub async fn commit_and_ask(&self, partition: i32, offset: i64) -> KafkaResult<()> {
        self.commit_all(&[(partition, offset)]).await
    }

    /// Commits the offsets of several partitions, which need not be assigned to this member.
    pub async fn commit_all(&self, offsets: &[(i32, i64)]) -> KafkaResult<()> {
        let mut list = TopicPartitionList::new();
        for &(partition, offset) in offsets {
            list.add_partition_offset(&self.topic, partition, Offset::Offset(offset))?;
        }
        let consumer = Arc::clone(&self.consumer);
        tokio::task::spawn_blocking(move || consumer.commit(&list, CommitMode::Sync))
            .await
            .unwrap_or(Err(KafkaError::Canceled))
    }

    /// The offset committed for a partition, when there is one.
    pub async fn committed(&self, partition: i32, wait: Duration) -> KafkaResult<Option<i64>> {
        let found = self.committed_all(&[partition], wait).await?;
        Ok(found.first().map(|(_, offset)| *offset))
    }

    /// Those of the partitions that have a committed offset, with that offset.
    pub async fn committed_all(
        &self,
        partitions: &[i32],
        wait: Duration,
    ) -> KafkaResult<Vec<(i32, i64)>> {
        let mut list = TopicPartitionList::new();
        for &partition in partitions {
            list.add_partition(&self.topic, partition);
        }
        let consumer = Arc::clone(&self.consumer);
        let list = tokio::task::spawn_blocking(move || consumer.committed_offsets(list, wait))
            .await
            .unwrap_or(Err(KafkaError::Canceled))?;
        Ok(list
            .elements()
            .iter()
            .filter_map(|element| Some((element.partition(), element.offset().to_raw()?)))
            .filter(|(_, offset)| *offset >= 0)
            .collect())
    }

    /// Whether the group was out of reach when it was heard of last.
    pub fn is_in_trouble(&self) -> bool {
        self.consumer.context().in_trouble.load(Ordering::Relaxed)
    }

    /// Whether a connection was lost while the member joined, or its session timed out. A request
    /// can then still arrive, which the group takes for another process with the same instance id.
    pub fn may_have_stray_request(&self) -> bool {
        self.consumer
            .context()
            .may_have_stray_request
            .load(Ordering::Relaxed)
    }

    /// Waits until this is no member any more, which is by a panic where nobody has it leave.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Leaves: has the client closed, which says good-bye to a broker, and waits at most `limit`.
    pub async fn leave(self, limit: Duration) {
        let Self {
            consumer,
            stop,
            ended,
            ..
        } = self;
        consumer.context().leaves.store(true, Ordering::Relaxed);
        drop((consumer, stop));
        if tokio::time::timeout(limit, ended.cancelled())
            .await
            .is_err()
        {
            tracing::debug!("the member of the consumer group did not close in time");
        }
    }
}

/// Whether the answer to a commit says that the group has given this member or partition up.
pub fn is_given_up(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(
            Code::UnknownMemberId
                | Code::IllegalGeneration
                | Code::RebalanceInProgress
                | Code::FencedInstanceId
                | Code::AssignmentLost
        )
    )
}

/// Leaves the group. librdkafka sends a static member's LeaveGroup only after an unsubscription has
/// revoked its partitions, and never once the client is closing.
fn unsubscribe(consumer: &BaseConsumer<MemberContext>) {
    consumer.unsubscribe();
    let deadline = Instant::now() + Duration::from_millis(ASK_MS);
    loop {
        let is_assigned = consumer.assignment().is_ok_and(|list| list.count() > 0);
        // The last poll gives the revocation time to complete.
        let _ = consumer.poll(Duration::from_millis(POLL_MS));
        if !is_assigned || Instant::now() >= deadline {
            return;
        }
    }
}

/// Polls until it is told to stop and nobody else uses the client.
fn poll(consumer: &Arc<BaseConsumer<MemberContext>>, topic: &str, stop: &CancellationToken) {
    let context = consumer.context();
    let pause = Duration::from_millis(ASK_MS);
    let mut asked = Instant::now();
    let mut has_answered = false;
    while !stop.is_cancelled() || Arc::strong_count(consumer) > 1 {
        // Wakes librdkafka's main thread, which otherwise sends at most one heartbeat a second.
        let _ = consumer.subscription();
        // A record can only have been fetched before the pause; it is not ours to read.
        if let Some(Err(error)) = consumer.poll(Duration::from_millis(POLL_MS)) {
            context.trouble(error);
        }
        // Errors from before the answer may have waited in the queue: one more poll takes them.
        if std::mem::take(&mut has_answered) && !context.in_trouble.load(Ordering::Relaxed) {
            let _ = context.events.send(Membership::Answered);
        }
        if context.in_trouble.load(Ordering::Relaxed) && asked.elapsed() >= pause {
            let mut list = TopicPartitionList::new();
            list.add_partition(topic, 0);
            if consumer.committed_offsets(list, pause).is_ok() {
                context.in_trouble.store(false, Ordering::Relaxed);
                has_answered = true;
            }
            asked = Instant::now();
        }
    }
}

/// Carries what librdkafka calls back to the pipeline.
pub(crate) struct MemberContext {
    events: mpsc::UnboundedSender<Membership>,
    in_trouble: AtomicBool,
    /// Whether to leave the group before the client closes.
    leaves: AtomicBool,
    /// Whether the group has accepted the member, and has not given it up since.
    has_joined: AtomicBool,
    may_have_stray_request: AtomicBool,
}

impl ClientContext for MemberContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        // librdkafka names the failed connection only in the text of its log line.
        let has_lost_coordinator = facility == "FAIL" && message.contains("GroupCoordinator");
        let is_joining = !self.has_joined.load(Ordering::Relaxed);
        if has_lost_coordinator && is_joining || facility == "SESSTMOUT" {
            self.may_have_stray_request.store(true, Ordering::Relaxed);
        }
        if !matches!(level, RDKafkaLogLevel::Notice | RDKafkaLogLevel::Info) {
            client::log_line(Verbosity::Warnings, level, facility, message);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if let Some(stop) = refusal(client::on_error(&error, reason), reason) {
            let _ = self.events.send(Membership::Refused(stop));
        }
        self.trouble(error);
    }
}

impl ConsumerContext for MemberContext {
    fn rebalance(
        &self,
        consumer: &BaseConsumer<Self>,
        code: RespErr,
        list: &mut TopicPartitionList,
    ) {
        if consumer.closed() {
            // It waited until the group had ended, which would not answer.
            return;
        }
        let result = match code {
            RespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS => self.assigned(consumer, list),
            _ => self.revoked(consumer, list),
        };
        if let Err(error) = result {
            self.trouble(error);
        }
    }
}

impl MemberContext {
    fn trouble(&self, error: KafkaError) {
        self.in_trouble.store(true, Ordering::Relaxed);
        let _ = self.events.send(Membership::Trouble(error));
    }

    fn assigned(
        &self,
        consumer: &BaseConsumer<Self>,
        list: &mut TopicPartitionList,
    ) -> KafkaResult<()> {
        let had_joined = self.has_joined.swap(true, Ordering::Relaxed);
        // With an offset given, librdkafka does not ask for the committed one.
        list.set_all_offsets(Offset::Beginning)?;
        match consumer.rebalance_protocol() {
            RebalanceProtocol::Cooperative => consumer.incremental_assign(list)?,
            _ => consumer.assign(list)?,
        }
        consumer.pause(list)?;
        let partitions = partitions(list);
        if !partitions.is_empty() || !had_joined {
            let _ = self.events.send(Membership::Assigned(partitions));
        }
        Ok(())
    }

    fn revoked(&self, consumer: &BaseConsumer<Self>, list: &TopicPartitionList) -> KafkaResult<()> {
        let (released, wait) = std_mpsc::sync_channel(1);
        let partitions = partitions(list);
        let lost = consumer.assignment_lost();
        self.has_joined.store(!lost, Ordering::Relaxed);
        if !partitions.is_empty() {
            let _ = self.events.send(Membership::Revoked {
                partitions,
                lost,
                released,
            });
            // An error is the dropped sender: released. A time-out leaves the rest to the fence.
            let _ = wait.recv_timeout(Duration::from_millis(RELEASE_WAIT_MS));
        }
        match consumer.rebalance_protocol() {
            RebalanceProtocol::Cooperative => consumer.incremental_unassign(list),
            _ => consumer.unassign(),
        }
    }
}

fn partitions(list: &TopicPartitionList) -> Vec<i32> {
    list.elements()
        .iter()
        .map(|element| element.partition())
        .collect()
}

/// A member's number on its host, held by a socket that nobody speaks to.
struct HostMemberSlot {
    number: u32,
    // Held, not read.
    _socket: UnixDatagram,
}

impl HostMemberSlot {
    fn take(group_id: &str) -> Option<Self> {
        (0..MEMBERS_PER_HOST_MAX).find_map(|number| {
            let mut name = format!("walbraid {number} {group_id}").into_bytes();
            name.truncate(SOCKET_NAME_BYTES_MAX);
            let socket = bind(&name).ok()?;
            Some(Self {
                number,
                _socket: socket,
            })
        })
    }

    fn instance_id(&self, host: &str) -> String {
        format!("walbraid-{host}-{}", self.number)
    }
}

/// A socket whose name is in no directory.
#[cfg(target_os = "linux")]
fn bind(name: &[u8]) -> std::io::Result<UnixDatagram> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

#[cfg(not(target_os = "linux"))]
fn bind(_name: &[u8]) -> std::io::Result<UnixDatagram> {
    Err(std::io::ErrorKind::Unsupported.into())
}

pub fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .ok()
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty())
        .or_else(|| std::env::var("HOSTNAME").ok())
        .unwrap_or_else(|| "localhost".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_on_one_host_have_numbers_of_their_own_and_give_them_back() {
        for length in [10, 249] {
            let group = format!("{:x<length$}", std::process::id());
            let first = HostMemberSlot::take(&group).unwrap();
            let second = HostMemberSlot::take(&group).unwrap();
            assert_eq!((first.number, second.number), (0, 1));
            drop(first);
            assert_eq!(
                HostMemberSlot::take(&group).unwrap().instance_id("h"),
                "walbraid-h-0"
            );
        }
    }
}
