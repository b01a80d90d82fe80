//! Holds a request until its client has given up, as TCP does when it retransmits from a closed
//! socket. The server's side of the connection stays open, so the request can still arrive.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{Proxy, ProxyNetwork};

/// A server can keep a request, such as a JoinGroup, much longer before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A kind of Kafka request, from one kind of client.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct KafkaRequest {
    /// The request's number in Kafka's protocol.
    pub api_key: i16,
    /// The `client.id`.
    pub client: String,
}

impl KafkaRequest {
    /// The request that starts `frame`, unless its header is incomplete.
    fn parse(frame: &[u8]) -> Option<Self> {
        let read_short = |at: usize| Some(i16::from_be_bytes(*frame.get(at..)?.first_chunk()?));
        let length = usize::try_from(read_short(12)?).unwrap_or_default();
        Some(Self {
            api_key: read_short(4)?,
            client: String::from_utf8_lossy(frame.get(14..14 + length)?).into_owned(),
        })
    }
}

/// Selects the request to hold.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestFilter {
    /// The next Kafka request of this kind.
    Kafka(KafkaRequest),
    /// Everything from these bytes on, if they pass within one chunk.
    Bytes(Vec<u8>),
}

/// How the client comes to give up.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ClientFate {
    /// It gets no response, and closes the connection itself.
    Timeout,
    /// Its side of the connection is closed at once.
    Reset,
}

pub(super) struct RequestTrap {
    filter: RequestFilter,
    pub(super) fate: ClientFate,
    sender: oneshot::Sender<HeldRequest>,
}

/// A request whose client still waits.
pub(super) struct CaughtRequest {
    pub(super) trap: RequestTrap,
    /// The request, and all that the client has sent after it.
    pub(super) bytes: Vec<u8>,
}

impl CaughtRequest {
    pub(super) fn hand_over(self, server: TcpStream) {
        let bytes = self.bytes;
        drop(self.trap.sender.send(HeldRequest { server, bytes }));
    }
}

/// A request whose client has given up.
pub struct HeldRequest {
    server: TcpStream,
    bytes: Vec<u8>,
}

impl HeldRequest {
    /// Sends it, and gives the server time to carry it out. The server may have closed its side.
    pub async fn deliver(mut self) {
        let mut response = vec![0; 1 << 16];
        while let Ok(1..) = self.server.try_read(&mut response) {}
        if self.server.write_all(&self.bytes).await.is_ok() {
            drop(timeout(RESPONSE_TIMEOUT, self.server.read(&mut response)).await);
        }
    }
}

impl Proxy {
    /// Holds the next matching request. The receiver gets it once the client has given up.
    /// Dropping the receiver earlier removes the trap.
    pub fn hold_request(
        &self,
        filter: RequestFilter,
        fate: ClientFate,
    ) -> oneshot::Receiver<HeldRequest> {
        let (sender, receiver) = oneshot::channel();
        self.network.traps.lock().unwrap().push(RequestTrap {
            filter,
            fate,
            sender,
        });
        receiver
    }

    /// The kinds of Kafka requests that have passed.
    pub fn list_requests(&self) -> BTreeSet<KafkaRequest> {
        self.network.seen_requests.lock().unwrap().clone()
    }
}

/// Follows the requests of one connection.
#[derive(Default)]
pub(super) struct RequestScanner {
    /// The bytes of the current Kafka request that have yet to arrive.
    remaining: usize,
    /// The start of a Kafka request whose header is incomplete.
    partial: Vec<u8>,
}

impl RequestScanner {
    /// Leaves in `chunk` the bytes that pass now.
    pub(super) fn scan(
        &mut self,
        network: &ProxyNetwork,
        chunk: &mut Vec<u8>,
    ) -> Option<CaughtRequest> {
        let mut traps = network.traps.lock().unwrap();
        traps.retain(|trap| !trap.sender.is_closed());
        chunk.splice(..0, self.partial.drain(..));
        let mut found = traps
            .iter()
            .enumerate()
            .find_map(|(index, trap)| match &trap.filter {
                RequestFilter::Bytes(wanted) => Some((index, memchr::memmem::find(chunk, wanted)?)),
                RequestFilter::Kafka(_) => None,
            });
        let mut start = self.remaining;
        while network.is_kafka && found.is_none() && start < chunk.len() {
            let Some(request) = KafkaRequest::parse(&chunk[start..]) else {
                self.partial = chunk.split_off(start);
                break;
            };
            network
                .seen_requests
                .lock()
                .unwrap()
                .insert(request.clone());
            let filter = RequestFilter::Kafka(request);
            found = traps
                .iter()
                .position(|trap| trap.filter == filter)
                .zip(Some(start));
            start += 4 + u32::from_be_bytes(*chunk[start..].first_chunk().unwrap()) as usize;
        }
        self.remaining = start.saturating_sub(chunk.len());
        found.map(|(index, start)| CaughtRequest {
            trap: traps.remove(index),
            bytes: chunk.split_off(start),
        })
    }
}
