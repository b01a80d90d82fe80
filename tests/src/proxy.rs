//! A TCP proxy in front of a server, for faults of the network.
//!
//! It can hold bytes back (a peer that is there but silent: a half-open connection) and cut (every
//! connection is reset, new ones are refused until `pass`). It changes no bytes, apart
//! from the port that a Kafka broker advertises, and those passed to `corrupt_once`.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

const CHUNK_BYTES: usize = 64 * 1024;
/// Bytes on the way in one direction.
const WINDOW_BYTES: usize = 4 << 20;
/// Longer chunks hold records, and are not searched for the broker's address.
const METADATA_BYTES_MAX: usize = 8 * 1024;
/// After so many reads that each followed the last within `GATHER`, small ones gather that long.
const CLOSE_READS: u32 = 64;
const GATHER: Duration = Duration::from_millis(1);

/// What the network does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Weather {
    /// Bytes pass, each chunk this much later.
    Passing(Duration),
    /// Bytes are held back, connections stay.
    Frozen,
    /// Nothing connects; what was connected is gone.
    Cut,
}

/// A proxy on a port of its own.
pub struct Proxy {
    address: SocketAddr,
    weather: watch::Sender<Weather>,
    carried_bytes: Arc<AtomicU64>,
    bytes_per_second: Arc<AtomicU64>,
    bytes_to_corrupt: Arc<Mutex<Option<Vec<u8>>>>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// A proxy for the server at `target` (host and port).
    pub async fn to(target: &str) -> Self {
        Self::start(target, false).await
    }

    /// A proxy for a single plaintext broker. Clients are told the proxy's port as the broker's.
    pub async fn to_kafka(target: &str) -> Self {
        Self::start(target, true).await
    }

    async fn start(target: &str, is_kafka: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (weather, seen) = watch::channel(Weather::Passing(Duration::ZERO));
        let carried_bytes = Arc::new(AtomicU64::new(0));
        let bytes_per_second = Arc::new(AtomicU64::new(0));
        let bytes_to_corrupt = Arc::default();
        let link = Link {
            target: target.to_owned(),
            advertised_port: is_kafka.then(|| address.port()),
            weather: seen,
            carried_bytes: Arc::clone(&carried_bytes),
            bytes_per_second: Arc::clone(&bytes_per_second),
            bytes_to_corrupt: Arc::clone(&bytes_to_corrupt),
        };
        let task = tokio::spawn(link.serve(listener));
        Self {
            address,
            weather,
            carried_bytes,
            bytes_per_second,
            bytes_to_corrupt,
            task,
        }
    }

    /// The port to connect to.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The host and port to connect to.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// How many bytes have passed, both ways.
    pub fn carried_bytes(&self) -> u64 {
        self.carried_bytes.load(Ordering::Relaxed)
    }

    /// Bytes pass, each chunk `delay` later than it came.
    pub fn pass(&self, delay: Duration) {
        self.weather.send_replace(Weather::Passing(delay));
    }

    /// Limits the rate of each connection, in each direction.
    pub fn limit_rate(&self, bytes_per_second: u64) {
        self.bytes_per_second
            .store(bytes_per_second, Ordering::Relaxed);
    }

    /// Flips the lowest bit of the last byte when these bytes next pass within one chunk.
    pub fn corrupt_once(&self, bytes: Vec<u8>) {
        *self.bytes_to_corrupt.lock().unwrap() = Some(bytes);
    }

    /// Bytes are held back until `pass`; nobody is told.
    pub fn freeze(&self) {
        self.weather.send_replace(Weather::Frozen);
    }

    /// Every connection ends, and none is made until `pass`.
    pub fn cut(&self) {
        self.weather.send_replace(Weather::Cut);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Clone)]
struct Link {
    target: String,
    advertised_port: Option<u16>,
    weather: watch::Receiver<Weather>,
    carried_bytes: Arc<AtomicU64>,
    /// Zero for no limit.
    bytes_per_second: Arc<AtomicU64>,
    bytes_to_corrupt: Arc<Mutex<Option<Vec<u8>>>>,
}

impl Link {
    async fn serve(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let Ok((client, _)) = accepted else { return };
                    if *self.weather.borrow() != Weather::Cut {
                        connections.spawn(self.clone().carry(client));
                    }
                }
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn carry(self, client: TcpStream) {
        let Ok(server) = TcpStream::connect(&self.target).await else {
            return;
        };
        drop((client.set_nodelay(true), server.set_nodelay(true)));
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        let mut weather = self.weather.clone();
        tokio::select! {
            () = self.clone().pump(from_client, to_server) => {}
            () = self.clone().pump(from_server, to_client) => {}
            _ = weather.wait_for(|now| *now == Weather::Cut) => {}
        }
    }

    /// Carries one direction until its end; the end of one direction ends the connection. What is
    /// late does not hold up what comes behind it: any number of bytes are on the way at a time.
    async fn pump(self, mut from: OwnedReadHalf, to: OwnedWriteHalf) {
        let (came, coming) = mpsc::unbounded_channel();
        let window = Arc::new(Semaphore::new(WINDOW_BYTES));
        let delivering = self.deliver(coming, to);
        let taking = async move {
            let mut chunk = vec![0; CHUNK_BYTES];
            let (mut read_at, mut close_reads) = (Instant::now(), 0);
            while let Ok(length @ 1..) = from.read(&mut chunk).await {
                let bytes = chunk[..length].to_vec();
                let room = Arc::clone(&window).acquire_many_owned(length as u32).await;
                if came.send((Instant::now(), bytes, room.unwrap())).is_err() {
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
            () = taking => delivering.await,
        }
    }

    /// Kafka's responses give a broker as its host, directly followed by its port in four bytes.
    fn replace_port(&self, bytes: &mut [u8]) {
        let Some(own) = self.advertised_port else {
            return;
        };
        if bytes.len() > METADATA_BYTES_MAX {
            return;
        }
        let (host, port) = self.target.rsplit_once(':').unwrap();
        let broker = [host.as_bytes(), &port.parse::<u32>().unwrap().to_be_bytes()].concat();
        for at in memchr::memmem::find_iter(bytes, &broker).collect::<Vec<_>>() {
            bytes[at + host.len()..at + broker.len()]
                .copy_from_slice(&u32::from(own).to_be_bytes());
        }
    }

    fn corrupt_chunk(&self, chunk: &mut [u8]) {
        let mut pending = self.bytes_to_corrupt.lock().unwrap();
        if let Some(wanted) = pending.as_ref()
            && let Some(start) = memchr::memmem::find(chunk, wanted)
        {
            chunk[start + wanted.len() - 1] ^= 1;
            *pending = None;
        }
    }

    async fn deliver(
        mut self,
        mut coming: mpsc::UnboundedReceiver<(Instant, Vec<u8>, OwnedSemaphorePermit)>,
        mut to: OwnedWriteHalf,
    ) {
        while let Some((came, mut bytes, _room)) = coming.recv().await {
            self.replace_port(&mut bytes);
            self.corrupt_chunk(&mut bytes);
            let passing = self
                .weather
                .wait_for(|now| matches!(now, Weather::Passing(_)))
                .await;
            let Ok(Weather::Passing(delay)) = passing.map(|now| *now) else {
                return;
            };
            if came.elapsed() < delay {
                sleep_until(came + delay).await;
            }
            if to.write_all(&bytes).await.is_err() {
                return;
            }
            let length = bytes.len() as u64;
            self.carried_bytes.fetch_add(length, Ordering::Relaxed);
            let rate = self.bytes_per_second.load(Ordering::Relaxed);
            if let Some(us) = (length * 1_000_000).checked_div(rate) {
                sleep(Duration::from_micros(us)).await;
            }
        }
    }
}
