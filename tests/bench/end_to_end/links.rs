//! Proxies on all four links of a stream, of which one can add a round trip of 50 ms.

use std::fmt;
use std::time::Duration;

use walbraid_tests::bed::Bed;
use walbraid_tests::proxy::Proxy;
use walbraid_tests::session::with_port;

use crate::distance::address;

const ONE_WAY: Duration = Duration::from_millis(25);

/// A network path between a walbraid process and a server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NetworkLink {
    Publisher,
    ProducerKafka,
    ConsumerKafka,
    Subscriber,
}

impl NetworkLink {
    pub(super) const ALL: [Self; 4] = [
        Self::Publisher,
        Self::ProducerKafka,
        Self::ConsumerKafka,
        Self::Subscriber,
    ];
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
    _proxies: Vec<Proxy>,
    pub(super) producer: Vec<String>,
    pub(super) consumer: Vec<String>,
}

impl LinkProxies {
    /// Every link gets a proxy, so that all drains pay the same CPU time for them.
    pub(super) async fn start(bed: &Bed, delayed: Option<NetworkLink>) -> Self {
        let proxies = vec![
            Proxy::to(&address(&bed.publisher_url)).await,
            Proxy::to_kafka(&bed.topic.kafka).await,
            Proxy::to_kafka(&bed.topic.kafka).await,
            Proxy::to(&address(&bed.subscriber_url)).await,
        ];
        for (link, proxy) in NetworkLink::ALL.into_iter().zip(&proxies) {
            if Some(link) == delayed {
                proxy.pass(ONE_WAY);
            }
        }
        let kafka = |proxy: &Proxy| format!("--set=kafka.bootstrap.servers={}", proxy.address());
        let url = |side: &str, url: &str, proxy: &Proxy| {
            format!("--set={side}.url={}", with_port(url, proxy.port()))
        };
        Self {
            producer: vec![
                url("publisher", &bed.publisher_url, &proxies[0]),
                kafka(&proxies[1]),
            ],
            consumer: vec![
                kafka(&proxies[2]),
                url("subscriber", &bed.subscriber_url, &proxies[3]),
            ],
            _proxies: proxies,
        }
    }
}
