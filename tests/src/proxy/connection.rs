//! Carries the connections to one server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use memchr::memmem;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::late::{CaughtRequest, ClientFate, RequestScanner};
use super::{ProxyNetwork, Weather};

const CHUNK_BYTES: usize = 64 * 1024;
/// Bytes on the way in one direction.
const WINDOW_BYTES: usize = 4 << 20;
/// Longer chunks hold records, and are not searched for the broker's address.
const METADATA_BYTES_MAX: usize = 8 * 1024;
/// After so many reads that each followed the last within `GATHER`, small ones gather that long.
const CLOSE_READS: u32 = 64;
const GATHER: Duration = Duration::from_millis(1);

/// Bytes on their way.
struct ProxyChunk {
    read_at: Instant,
    bytes: Vec<u8>,
    _room: OwnedSemaphorePermit,
}

/// The proxy's port for one server.
#[derive(Clone)]
pub(super) struct ProxyListener {
    pub(super) target: String,
    pub(super) network: Arc<ProxyNetwork>,
}

impl ProxyListener {
    pub(super) async fn serve(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let Ok((client, _)) = accepted else { return };
                    if *self.network.weather.borrow() != Weather::Cut {
                        connections.spawn(self.clone().carry(client));
                    }
                }
                Some(_) = connections.join_next() => {}
            }
        }
    }

    /// The end of either direction ends the connection.
    async fn carry(self, client: TcpStream) {
        let Ok(server) = TcpStream::connect(&self.target).await else {
            return;
        };
        drop((client.set_nodelay(true), server.set_nodelay(true)));
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = server.into_split();
        let connection = ProxyConnection {
            network: &self.network,
            is_worker: AtomicBool::new(false),
        };
        let mut weather = self.network.weather.subscribe();
        let mut caught = None;
        tokio::select! {
            () = connection.carry_requests(&mut from_client, &mut to_server, &mut caught) => {}
            () = connection.carry_responses(&mut from_server, &mut to_client) => {}
            _ = weather.wait_for(|now| *now == Weather::Cut) => {}
        }
        if let Some(caught) = caught {
            caught.hand_over(from_server.reunite(to_server).unwrap());
        }
    }
}

struct ProxyConnection<'a> {
    network: &'a ProxyNetwork,
    /// Whether the client's startup packet names it as an apply worker.
    is_worker: AtomicBool,
}

impl ProxyConnection<'_> {
    async fn carry_requests(
        &self,
        from: &mut OwnedReadHalf,
        to: &mut OwnedWriteHalf,
        caught: &mut Option<CaughtRequest>,
    ) {
        let (sender, mut chunks) = mpsc::unbounded_channel::<ProxyChunk>();
        let delivering = async {
            let mut scanner = RequestScanner::default();
            let mut is_first = true;
            while let Some(mut chunk) = chunks.recv().await {
                if std::mem::take(&mut is_first)
                    && memmem::find(&chunk.bytes, b" worker ").is_some()
                {
                    self.is_worker.store(true, Ordering::Relaxed);
                }
                if let Some(caught) = caught {
                    caught.bytes.extend(chunk.bytes);
                    continue;
                }
                *caught = scanner.scan(self.network, &mut chunk.bytes);
                let is_reset = caught
                    .as_ref()
                    .is_some_and(|one| one.trap.fate == ClientFate::Reset);
                if !self.deliver(chunk, to).await || is_reset {
                    return;
                }
            }
        };
        read_ahead(from, sender, delivering).await;
    }

    async fn carry_responses(&self, from: &mut OwnedReadHalf, to: &mut OwnedWriteHalf) {
        let (sender, mut chunks) = mpsc::unbounded_channel::<ProxyChunk>();
        let mut messages = self.network.messages_for_workers.subscribe();
        let delivering = async {
            let mut is_open = true;
            while is_open {
                is_open = tokio::select! {
                    chunk = chunks.recv() => {
                        let Some(mut chunk) = chunk else { return };
                        self.replace_ports(&mut chunk.bytes);
                        self.deliver(chunk, to).await
                    }
                    Ok(message) = messages.recv() => {
                        let is_worker = self.is_worker.load(Ordering::Relaxed);
                        !is_worker || to.write_all(&message).await.is_ok()
                    }
                };
            }
        };
        read_ahead(from, sender, delivering).await;
    }

    /// Kafka's responses give a broker as its host, directly followed by its port in four bytes.
    fn replace_ports(&self, bytes: &mut [u8]) {
        if !self.network.is_kafka || bytes.len() > METADATA_BYTES_MAX {
            return;
        }
        for (target, own) in &self.network.ports {
            let (host, port) = target.rsplit_once(':').unwrap();
            let broker = [host.as_bytes(), &port.parse::<u32>().unwrap().to_be_bytes()].concat();
            for at in Vec::from_iter(memmem::find_iter(bytes, &broker)) {
                bytes[at + host.len()..at + broker.len()]
                    .copy_from_slice(&u32::from(*own).to_be_bytes());
            }
        }
    }

    fn corrupt_chunk(&self, chunk: &mut [u8]) {
        let mut pending = self.network.bytes_to_corrupt.lock().unwrap();
        if let Some(wanted) = pending.as_ref()
            && let Some(start) = memmem::find(chunk, wanted)
        {
            chunk[start + wanted.len() - 1] ^= 1;
            *pending = None;
        }
    }

    /// Returns false if the connection has ended.
    async fn deliver(&self, mut chunk: ProxyChunk, to: &mut OwnedWriteHalf) -> bool {
        self.corrupt_chunk(&mut chunk.bytes);
        let mut weather = self.network.weather.subscribe();
        let passing = weather.wait_for(|now| matches!(now, Weather::Passing(_)));
        let Ok(Weather::Passing(delay)) = passing.await.map(|now| *now) else {
            return false;
        };
        if chunk.read_at.elapsed() < delay {
            sleep_until(chunk.read_at + delay).await;
        }
        if to.write_all(&chunk.bytes).await.is_err() {
            return false;
        }
        let length = chunk.bytes.len() as u64;
        self.network
            .carried_bytes
            .fetch_add(length, Ordering::Relaxed);
        let rate = self.network.bytes_per_second.load(Ordering::Relaxed);
        if let Some(us) = (length * 1_000_000).checked_div(rate) {
            sleep(Duration::from_micros(us)).await;
        }
        true
    }
}

/// Reads chunks until `delivering` ends, so that a delayed one does not hold up the next.
async fn read_ahead(
    from: &mut OwnedReadHalf,
    chunks: mpsc::UnboundedSender<ProxyChunk>,
    delivering: impl Future<Output = ()>,
) {
    let window = Arc::new(Semaphore::new(WINDOW_BYTES));
    let reading = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut read_at = Instant::now();
        let mut close_reads = 0;
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let room = Arc::clone(&window).acquire_many_owned(length as u32).await;
            let chunk = ProxyChunk {
                read_at: Instant::now(),
                bytes: buffer[..length].to_vec(),
                _room: room.unwrap(),
            };
            if chunks.send(chunk).is_err() {
                return;
            }
            // Forwarding each small message of a busy walsender would take half a core.
            let is_close = std::mem::replace(&mut read_at, Instant::now()).elapsed() < GATHER;
            close_reads = if is_close { close_reads + 1 } else { 0 };
            if close_reads >= CLOSE_READS && length < METADATA_BYTES_MAX {
                sleep(GATHER).await;
                read_at = Instant::now();
            }
        }
    };
    tokio::pin!(delivering);
    tokio::select! {
        () = &mut delivering => {}
        () = reading => delivering.await,
    }
}
