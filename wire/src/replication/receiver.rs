//! Reads WAL data and keepalives from a walsender, and paces the reads.
//!
//! pgoutput sends each message separately. A reader that wakes for each one quadruples the
//! walsender's cost, but one that pauses adds latency under light load. So the reader is eager
//! while idle, and coalesces reads while busy. It starts to coalesce after `BUSY_READS` consecutive
//! reads less than `PAUSE` apart, and stops when a pause yields no data. During a pause the
//! socket's low-water mark is raised, because epoll would otherwise still wake for each message.
//! Only the timer ends a pause.
//!
//! The pause grows with the lag. Once the reader leaves data in the socket, TCP delays its
//! acknowledgements and the walsender's messages share packets, which saves it about 40 % of its
//! CPU time.
//!
//! Reads are cancel safe: neither data nor the current pause is lost.

use std::future::poll_fn;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::task::Poll;

use bytes::{Buf, Bytes};
use socket2::SockRef;
use tokio::time::{Duration, Instant};
use walbraid_schemas::Lsn;

use crate::error::Error;
use crate::error::server_error::{ServerError, Severity};
use crate::error::sqlstate::SqlState;
use crate::net::socket::set_low_water;
use crate::protocol::message::BackendMessage;
use crate::protocol::receiver::Receiver;

/// The shortest pause, during which messages accumulate in the socket.
const PAUSE: Duration = Duration::from_millis(1);
/// The longest pause, and the fraction of the lag that a pause may add to it.
const PAUSE_MAX: Duration = Duration::from_millis(64);
const LAG_PER_PAUSE: u32 = 16;
/// A pause is shortened if it accumulated more than this and more than a quarter of the socket's
/// buffer, so that a full buffer does not limit the rate. The low-water mark makes the kernel
/// provide at least this much.
const GATHER_LIMIT_MIN_BYTES: usize = 384 * 1024;
/// The number of consecutive reads, less than `PAUSE` apart, after which the reader coalesces.
const BUSY_READS: u32 = 16;
/// The buffer space for each read. It exceeds what a walsender writes during a pause.
const READ_BYTES: usize = 1024 * 1024;
/// Low-water mark of the socket during a pause.
const PAUSED_LOW_WATER_BYTES: i32 = 512 * 1024;

/// A message of the replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicationMessage {
    /// A message of the output plugin.
    XLogData(XLogData),
    Keepalive(Keepalive),
    /// The server has ended replication normally.
    End,
}

/// A message of the output plugin.
#[derive(Clone, PartialEq, Eq)]
pub struct XLogData {
    /// The WAL position that the message refers to. It is not monotonic.
    pub start: Lsn,
    /// The same as `start` for logical slots.
    pub end: Lsn,
    /// The server's clock, microseconds since 2000.
    pub server_time_us: i64,
    pub data: Bytes,
}

impl std::fmt::Debug for XLogData {
    /// Omits the data, because rows must not appear in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "XLogData({}, {} bytes)", self.start, self.data.len())
    }
}

/// The walsender's keepalive message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keepalive {
    /// Everything up to here was decoded and sent.
    pub wal_end: Lsn,
    /// The server's clock, microseconds since 2000.
    pub server_time_us: i64,
    /// The server wants a status update now, or it will end the session.
    pub reply_requested: bool,
}

/// The state of the read pacing.
enum ReadPace {
    /// Reads data as it arrives, and counts consecutive closely spaced reads.
    Eager {
        busy_reads: u32,
        last_read: Option<Instant>,
    },
    /// Lets messages accumulate until `until`.
    Pausing { until: Instant },
    /// The pause ended at `since`, and the accumulated data is being drained.
    Gathered { since: Instant, has_read: bool },
}

/// Reads what a walsender sends.
pub struct ReplicationReceiver {
    receiver: Receiver,
    socket: OwnedFd,
    pace: ReadPace,
    /// The length of the last pause, and the bytes read since.
    last_pause: Duration,
    gathered_bytes: usize,
    lag: Duration,
    /// A Unix socket has too small a buffer for long pauses.
    is_tcp: bool,
    /// The server's last warning, until data arrives again. The server repeats it every second.
    warned: Option<String>,
}

/// The setting that lists the standbys that a failover slot waits for. Messages contain its name in
/// every language.
const AWAITED_STAND_BYS: &str = "synchronized_standby_slots";

/// Whether a notice means that the stream omits changes. If a publication does not exist at some
/// WAL position, PostgreSQL 18 only warns and continues without its tables (`LoadPublications` in
/// pgoutput.c). Earlier versions raise an error. It is an error here too, because the omitted
/// changes are lost.
///
/// The warning about an unavailable standby has the same SQLSTATE. It omits nothing, because the
/// walsender waits.
fn leaves_out(notice: &ServerError) -> bool {
    notice.severity == Severity::Warning
        && notice.sqlstate == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE
        && !notice.message.contains(AWAITED_STAND_BYS)
}

impl ReplicationReceiver {
    pub(super) fn new(mut receiver: Receiver, socket: OwnedFd) -> ReplicationReceiver {
        receiver.set_read_bytes(READ_BYTES);
        let pace = ReadPace::Eager {
            busy_reads: 0,
            last_read: None,
        };
        ReplicationReceiver {
            receiver,
            is_tcp: SockRef::from(&socket)
                .local_addr()
                .is_ok_and(|address| !address.is_unix()),
            last_pause: PAUSE,
            gathered_bytes: 0,
            lag: Duration::ZERO,
            socket,
            pace,
            warned: None,
        }
    }

    /// Reports how long after its commit the current transaction was sent. The reader waits longer
    /// between reads while the lag is high.
    pub fn set_lag(&mut self, lag: Duration) {
        if self.is_tcp {
            self.lag = lag;
        }
    }

    /// The next message; waits for it.
    pub async fn next(&mut self) -> Result<ReplicationMessage, Error> {
        loop {
            if let Some(message) = self.try_next()? {
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    /// Drains a session that was asked to end, for at most `limit`. Closing a socket with unread
    /// data resets the connection, which the server logs as a lost client.
    ///
    /// Returns the error that ended the session, or `None` if the socket was closed at the timeout.
    pub async fn end(mut self, limit: Duration) -> Option<Error> {
        let reading = async {
            loop {
                if let Err(error) = self.next().await {
                    return error;
                }
            }
        };
        tokio::time::timeout(limit, reading).await.ok()
    }

    /// The next message if it has been read already; never waits.
    pub fn try_next(&mut self) -> Result<Option<ReplicationMessage>, Error> {
        loop {
            return match self.receiver.try_next()? {
                None => Ok(None),
                Some(BackendMessage::CopyData(data)) => {
                    let message = decode(data)?;
                    self.heard(&message);
                    Ok(Some(message))
                }
                Some(BackendMessage::CopyDone | BackendMessage::CommandComplete(_)) => {
                    Ok(Some(ReplicationMessage::End))
                }
                Some(BackendMessage::ErrorResponse(error)) => Err(Error::Server(error)),
                Some(BackendMessage::NoticeResponse(notice)) if leaves_out(&notice) => {
                    Err(Error::Server(notice))
                }
                Some(BackendMessage::NoticeResponse(notice))
                    if notice.severity == Severity::Warning =>
                {
                    self.warn(*notice);
                    continue;
                }
                Some(BackendMessage::NoticeResponse(notice)) => {
                    tracing::debug!("walsender: {}", notice.message);
                    continue;
                }
                Some(BackendMessage::ParameterStatus { .. }) => continue,
                Some(other) => Err(Error::Protocol(format!("{other:?} during replication"))),
            };
        }
    }

    /// The plugin's messages that have been read already. None is taken.
    pub fn peek_data(&self) -> impl Iterator<Item = &[u8]> {
        // Two LSNs and a time precede the data.
        let bodies = self.receiver.peek_copy_data();
        bodies.filter_map(|body| body.strip_prefix(b"w")?.get(3 * size_of::<u64>()..))
    }

    /// Logs a server warning, unless it repeats the previous one.
    fn warn(&mut self, notice: ServerError) {
        if self.warned.as_ref() != Some(&notice.message) {
            let detail = notice.detail.map(|detail| format!(". {detail}"));
            let detail = detail.as_deref().unwrap_or_default();
            tracing::warn!(
                event = "publisher_warning",
                "publisher: {}{detail}",
                notice.message
            );
            self.warned = Some(notice.message);
        }
    }

    /// Clears the last warning when data arrives, and logs that the publisher has resumed.
    fn heard(&mut self, message: &ReplicationMessage) {
        if matches!(message, ReplicationMessage::XLogData(_))
            && let Some(warning) = self.warned.take()
        {
            tracing::info!(
                event = "publisher_resumed",
                "publisher resumed sending after a warning: {warning}"
            );
        }
    }

    /// Reads once, after a pause if the pacing calls for one.
    async fn fill(&mut self) -> Result<(), Error> {
        if let ReadPace::Gathered { has_read: true, .. } = self.pace {
            // Over TLS, a read returns only one record. Read any others without waiting.
            match self.fill_at_once().await {
                Some(filled) => return filled.map(|bytes| self.gathered_bytes += bytes),
                None => self.pace = self.pause(Instant::now()),
            }
        }
        if let ReadPace::Pausing { until } = self.pace {
            tokio::time::sleep_until(until).await;
            set_low_water(&self.socket, 1);
            self.pace = ReadPace::Gathered {
                since: Instant::now(),
                has_read: false,
            };
        }
        self.gathered_bytes += self.receiver.fill().await?;
        let now = Instant::now();
        self.pace = match self.pace {
            ReadPace::Gathered { since, .. } if now.duration_since(since) < self.last_pause => {
                ReadPace::Gathered {
                    since,
                    has_read: true,
                }
            }
            // No data accumulated during the pause, so return to eager reads.
            ReadPace::Gathered { .. } | ReadPace::Pausing { .. } => ReadPace::Eager {
                busy_reads: 0,
                last_read: Some(now),
            },
            ReadPace::Eager {
                busy_reads,
                last_read,
            } => {
                let close = last_read.is_some_and(|last| now.duration_since(last) < PAUSE);
                match if close { busy_reads + 1 } else { 0 } {
                    BUSY_READS => self.pause(now),
                    busy_reads => ReadPace::Eager {
                        busy_reads,
                        last_read: Some(now),
                    },
                }
            }
        };
        Ok(())
    }

    /// Reads without waiting. `None` if no data is available.
    async fn fill_at_once(&mut self) -> Option<Result<usize, Error>> {
        let mut fill = pin!(self.receiver.fill());
        let polled = poll_fn(|cx| Poll::Ready(fill.as_mut().poll(cx))).await;
        match polled {
            Poll::Ready(filled) => Some(filled),
            Poll::Pending => None,
        }
    }

    fn pause(&mut self, now: Instant) -> ReadPace {
        let gathered_bytes = std::mem::take(&mut self.gathered_bytes);
        let is_filling = gathered_bytes > GATHER_LIMIT_MIN_BYTES
            && gathered_bytes > SockRef::from(&self.socket).recv_buffer_size().unwrap_or(0) / 4;
        self.last_pause = next_pause(self.last_pause, is_filling, self.lag);
        set_low_water(&self.socket, PAUSED_LOW_WATER_BYTES);
        ReadPace::Pausing {
            until: now + self.last_pause,
        }
    }
}

fn next_pause(last: Duration, is_filling: bool, lag: Duration) -> Duration {
    let pause = match is_filling {
        true => last * 3 / 4,
        false => last * 5 / 4 + PAUSE,
    };
    pause.min(lag / LAG_PER_PAUSE).clamp(PAUSE, PAUSE_MAX)
}

fn decode(mut data: Bytes) -> Result<ReplicationMessage, Error> {
    let refuse = |_| Error::Protocol("truncated replication message".to_owned());
    match data.try_get_u8().map_err(refuse)? {
        b'w' => Ok(ReplicationMessage::XLogData(XLogData {
            start: Lsn(data.try_get_u64().map_err(refuse)?),
            end: Lsn(data.try_get_u64().map_err(refuse)?),
            server_time_us: data.try_get_i64().map_err(refuse)?,
            data,
        })),
        b'k' => {
            let keepalive = Keepalive {
                wal_end: Lsn(data.try_get_u64().map_err(refuse)?),
                server_time_us: data.try_get_i64().map_err(refuse)?,
                reply_requested: data.try_get_u8().map_err(refuse)? != 0,
            };
            if data.has_remaining() {
                return Err(Error::Protocol("keepalive message is too long".to_owned()));
            }
            Ok(ReplicationMessage::Keepalive(keepalive))
        }
        other => {
            let kind = other.escape_ascii();
            Err(Error::Protocol(format!(
                "replication message '{kind}' is unknown"
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_long_only_while_lag_is_high_and_the_socket_has_room() {
        let settled = |is_filling, lag_ms| {
            let lag = Duration::from_millis(lag_ms);
            (0..100).fold(PAUSE * 8, |last, _| next_pause(last, is_filling, lag))
        };
        assert_eq!(settled(false, 5), PAUSE);
        assert_eq!(settled(false, 160), PAUSE * 10);
        assert_eq!(settled(false, 60_000), PAUSE_MAX);
        assert_eq!(settled(true, 60_000), PAUSE);
    }

    #[test]
    fn the_bytes_of_messages() {
        let check = |bytes: &[u8], expected: Result<ReplicationMessage, &str>| {
            let decoded = decode(Bytes::copy_from_slice(bytes)).map_err(|e| e.to_string());
            assert_eq!(
                decoded,
                expected.map_err(|text| format!("protocol error: {text}"))
            );
        };
        let mut wal = vec![b'w'];
        wal.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2]);
        wal.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 3]);
        wal.extend_from_slice(b"text");
        check(
            &wal,
            Ok(ReplicationMessage::XLogData(XLogData {
                start: Lsn(1),
                end: Lsn(2),
                server_time_us: 3,
                data: Bytes::from_static(b"text"),
            })),
        );
        let keepalive = [b'k', 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 8, 1];
        check(
            &keepalive,
            Ok(ReplicationMessage::Keepalive(Keepalive {
                wal_end: Lsn(9),
                server_time_us: 8,
                reply_requested: true,
            })),
        );
        check(&keepalive[..17], Err("truncated replication message"));
        check(
            &[&keepalive[..], &[0]].concat(),
            Err("keepalive message is too long"),
        );
        check(&wal[..20], Err("truncated replication message"));
        check(b"x", Err("replication message 'x' is unknown"));
        check(b"", Err("truncated replication message"));
    }
}
