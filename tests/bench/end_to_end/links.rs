//! The four links of a stream, of which one can add a round trip of 50 ms.
//!
//! Proxies delay the bytes of the PostgreSQL links. That would hide the limit of a broker's socket
//! buffers, so `tests/stack/distance.py` delays the IP packets of the Kafka links.

use std::fmt;
use std::time::Duration;

use walbraid_tests::bed::Bed;
use walbraid_tests::proxy::Proxy;
use walbraid_tests::session::with_port;

use crate::distance::address;

const ONE_WAY: Duration = Duration::from_millis(25);

/// A path through the TUN device, and the broker's listener at its end.
pub(super) struct PacketPath {
    pub(super) listener: &'static str,
    /// The host and port on which the broker listens.
    pub(super) local: String,
    /// The host and port to which clients connect.
    pub(super) remote: String,
}

impl PacketPath {
    /// The path without delay, and the one with it.
    pub(super) fn list() -> [Self; 2] {
        let paths = std::env::var("WALBRAID_BENCH_PATHS");
        let paths = paths.expect("bin/bench runs this benchmark in a network namespace");
        let hosts = Vec::from_iter(paths.split(' '));
        // The ports are free, because the namespace belongs to this run.
        [("NEAR", 0, 9192), ("FAR", 2, 9193)].map(|(listener, at, port)| Self {
            listener,
            local: format!("{}:{port}", hosts[at]),
            remote: format!("{}:{port}", hosts[at + 1]),
        })
    }
}

/// A network path between a walbraid process and a server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NetworkLink {
    Publisher,
    ProducerKafka,
    ConsumerKafka,
    Subscriber,
}

impl fmt::Display for NetworkLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Publisher => "publisher to producer",
            Self::ProducerKafka => "producer to Kafka",
            Self::ConsumerKafka => "Kafka to consumer",
            Self::Subscriber => "consumer to subscriber",
        })
    }
}

/// The proxies of one drain, and the settings that lead each process through them.
pub(super) struct LinkProxies {
    _proxies: [Proxy; 2],
    pub(super) producer: Vec<String>,
    pub(super) consumer: Vec<String>,
}

impl LinkProxies {
    /// Every link passes a proxy or the TUN device, so that all drains pay the same CPU time.
    pub(super) async fn start(bed: &Bed, delayed: Option<NetworkLink>) -> Self {
        let proxies = [
            Proxy::to(&address(&bed.publisher_url)).await,
            Proxy::to(&address(&bed.subscriber_url)).await,
        ];
        match delayed {
            Some(NetworkLink::Publisher) => proxies[0].pass(ONE_WAY),
            Some(NetworkLink::Subscriber) => proxies[1].pass(ONE_WAY),
            _ => {}
        }
        let [near, far] = PacketPath::list();
        let kafka = |link: NetworkLink| {
            let path = if delayed == Some(link) { &far } else { &near };
            format!("--set=kafka.bootstrap.servers={}", path.remote)
        };
        let url = |side: &str, url: &str, proxy: &Proxy| {
            format!("--set={side}.url={}", with_port(url, proxy.port()))
        };
        Self {
            producer: vec![
                url("publisher", &bed.publisher_url, &proxies[0]),
                kafka(NetworkLink::ProducerKafka),
            ],
            consumer: vec![
                kafka(NetworkLink::ConsumerKafka),
                url("subscriber", &bed.subscriber_url, &proxies[1]),
            ],
            _proxies: proxies,
        }
    }
}
