//! A TCP proxy in front of a server or a Kafka cluster, for faults of the network.
//!
//! It can delay or hold back all bytes, cut every connection, and deliver one request after its
//! client has given up (`late`). It changes no bytes, apart from the ports that Kafka's brokers
//! advertise, and those passed to `corrupt_once`.

mod connection;
mod late;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinSet;

use self::connection::ProxyListener;
use self::late::RequestTrap;
pub use self::late::{ClientFate, HeldRequest, KafkaRequest, RequestFilter};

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

/// The settings and counters that all connections of a proxy share.
struct ProxyNetwork {
    /// The proxy's port for each server's host and port.
    ports: BTreeMap<String, u16>,
    is_kafka: bool,
    weather: watch::Sender<Weather>,
    carried_bytes: AtomicU64,
    /// Zero for no limit.
    bytes_per_second: AtomicU64,
    bytes_to_corrupt: Mutex<Option<Vec<u8>>>,
    messages_for_workers: broadcast::Sender<Vec<u8>>,
    traps: Mutex<Vec<RequestTrap>>,
    seen_requests: Mutex<BTreeSet<KafkaRequest>>,
}

/// A proxy with one port for each server.
pub struct Proxy {
    network: Arc<ProxyNetwork>,
    _listeners: JoinSet<()>,
}

impl Proxy {
    /// A proxy for the server at `target` (host and port).
    pub async fn to(target: &str) -> Self {
        Self::start(target, false).await
    }

    /// A proxy for the server of a URL.
    pub async fn to_url(url: &str) -> Self {
        Self::to(find_server(url)).await
    }

    /// A proxy for all plaintext brokers of a cluster, separated by commas. Clients are told the
    /// proxy's ports as the brokers'.
    pub async fn to_kafka(brokers: &str) -> Self {
        Self::start(brokers, true).await
    }

    async fn start(targets: &str, is_kafka: bool) -> Self {
        let mut sockets = Vec::new();
        let mut ports = BTreeMap::new();
        for target in targets.split(',') {
            let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
            ports.insert(target.to_owned(), socket.local_addr().unwrap().port());
            sockets.push(socket);
        }
        let network = Arc::new(ProxyNetwork {
            ports,
            is_kafka,
            weather: watch::Sender::new(Weather::Passing(Duration::ZERO)),
            carried_bytes: AtomicU64::default(),
            bytes_per_second: AtomicU64::default(),
            bytes_to_corrupt: Mutex::default(),
            messages_for_workers: broadcast::Sender::new(16),
            traps: Mutex::default(),
            seen_requests: Mutex::default(),
        });
        let mut listeners = JoinSet::new();
        for (target, socket) in targets.split(',').zip(sockets) {
            let listener = ProxyListener {
                target: target.to_owned(),
                network: Arc::clone(&network),
            };
            listeners.spawn(listener.serve(socket));
        }
        Self {
            network,
            _listeners: listeners,
        }
    }

    /// The port to connect to.
    pub fn port(&self) -> u16 {
        *self.network.ports.values().next().unwrap()
    }

    /// The hosts and ports to connect to.
    pub fn address(&self) -> String {
        let ports = self.network.ports.values();
        Vec::from_iter(ports.map(|port| format!("127.0.0.1:{port}"))).join(",")
    }

    /// The URL with the proxy's address.
    pub fn address_in(&self, url: &str) -> String {
        url.replace(find_server(url), &self.address())
    }

    /// The same for PostgreSQL without TLS, so that the proxy can read what passes.
    pub fn url(&self, url: &str) -> String {
        format!("{}?sslmode=disable", self.address_in(url))
    }

    /// The URL with the proxy as the first of two hosts.
    pub fn before(&self, url: &str) -> String {
        let server = find_server(url);
        url.replace(server, &format!("{},{server}", self.address()))
    }

    /// Sends a message to every apply worker, as if the subscriber did.
    pub fn say_to_workers(&self, message: &[u8]) {
        self.network
            .messages_for_workers
            .send(message.to_vec())
            .unwrap();
    }

    /// How many bytes have passed, both ways.
    pub fn carried_bytes(&self) -> u64 {
        self.network.carried_bytes.load(Ordering::Relaxed)
    }

    /// Bytes pass, each chunk `delay` later than it came.
    pub fn pass(&self, delay: Duration) {
        self.network.weather.send_replace(Weather::Passing(delay));
    }

    /// Limits the rate of each connection, in each direction.
    pub fn limit_rate(&self, bytes_per_second: u64) {
        self.network
            .bytes_per_second
            .store(bytes_per_second, Ordering::Relaxed);
    }

    /// Flips the lowest bit of the last byte when these bytes next pass within one chunk.
    pub fn corrupt_once(&self, bytes: Vec<u8>) {
        *self.network.bytes_to_corrupt.lock().unwrap() = Some(bytes);
    }

    /// Bytes are held back until `pass`; nobody is told.
    pub fn freeze(&self) {
        self.network.weather.send_replace(Weather::Frozen);
    }

    /// Every connection ends, and none is made until `pass`.
    pub fn cut(&self) {
        self.network.weather.send_replace(Weather::Cut);
    }
}

fn find_server(url: &str) -> &str {
    let rest = url.split_once("//").unwrap().1;
    rest.split('/').next().unwrap().rsplit('@').next().unwrap()
}
