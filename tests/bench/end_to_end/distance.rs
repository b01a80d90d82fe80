//! sysbench with a round trip of 50 ms on one link at a time, relative to no delay.

use std::fs;
use std::process::Command;

use walbraid_tests::workspace::root;

use super::drain::System;
use super::links::{NetworkLink, PacketPath};
use super::workload::Workload;
use super::{MEMORY_LIMIT_MB, measure};
use crate::summary::Verdict;

const KAFKA_LINKS: [NetworkLink; 2] = [NetworkLink::ProducerKafka, NetworkLink::ConsumerKafka];
const TUNED_BUFFERS: &str = "socket.receive.buffer.bytes=-1\nsocket.send.buffer.bytes=-1\n";

/// How many times the usual backlog is drained through a tuned broker. Starting a process takes
/// dozens of round trips, which would otherwise hide the rate. A default broker is slow enough.
const BACKLOG_FACTOR: u32 = 4;

/// Two links that drain the same backlog, and the broker's socket buffers.
#[derive(Clone, Copy)]
pub(super) struct DistancePart {
    links: [NetworkLink; 2],
    /// A broker with the default buffers has no floor.
    is_tuned: bool,
}

impl DistancePart {
    pub(super) fn named(name: &str) -> Option<Self> {
        let (links, is_tuned) = match name {
            "distance" => (KAFKA_LINKS, true),
            "distance_default" => (KAFKA_LINKS, false),
            "distance_postgres" => ([NetworkLink::Publisher, NetworkLink::Subscriber], true),
            _ => return None,
        };
        Some(Self { links, is_tuned })
    }

    /// Returns the result's lines, and whether both links reached the floor.
    pub(super) async fn run(self, rounds: u32, percent: u32) -> (String, bool) {
        let (broker, buffers, percent) = match self.is_tuned {
            true => ("tuned", TUNED_BUFFERS, percent * BACKLOG_FACTOR),
            false => ("default", "", percent),
        };
        println!("== a {broker} broker");
        let original = restart_broker(|properties| add_listeners(properties) + buffers);
        let mut systems = vec![System::Proxied(None)];
        systems.extend(self.links.map(|link| System::Proxied(Some(link))));
        let series = measure(Workload::Sysbench, &systems, rounds, percent).await;
        restart_broker(|_| original);

        let (mut lines, mut passed) = (Vec::new(), true);
        for (system, far) in systems.iter().zip(&series).skip(1) {
            let name = format!("{system}, {broker} broker");
            let ratio = series[0].seconds().over(&far.seconds());
            let running = series[0].running_seconds().over(&far.running_seconds());
            println!("{name}: ratio {ratio}; after the first row {running}");
            let (ratio, megabytes) = (ratio.median(), far.peak_megabytes());
            let verdict = Verdict {
                name: &name,
                ratio,
                floor: 0.85,
                target: 0.95,
            };
            let result = match self.is_tuned {
                true => verdict.to_string(),
                false => format!("{name} {ratio:.2} (no floor)"),
            };
            lines.push(format!("{result}, peak memory {megabytes:.0} MB"));
            passed &= (verdict.passed() || !self.is_tuned) && megabytes < MEMORY_LIMIT_MB;
        }
        (lines.join("\n"), passed)
    }
}

/// Restarts the broker with edited properties, and returns the earlier ones.
fn restart_broker(edit: impl FnOnce(&str) -> String) -> String {
    let stack = std::env::var("WALBRAID_STACK_DIR").expect("a stack started by bin/stack");
    let file = format!("{stack}/home/kafka.properties");
    let earlier = fs::read_to_string(&file).unwrap();
    fs::write(&file, edit(&earlier)).unwrap();
    for action in ["stop", "start"] {
        let mut command = Command::new(root().join("bin/stack"));
        let status = command.args([action, "kafka", "--dir", &stack]).status();
        assert!(status.unwrap().success(), "cannot {action} Kafka");
    }
    earlier
}

/// The broker's properties, with a listener for each path through the TUN device.
fn add_listeners(properties: &str) -> String {
    let mut text = String::new();
    for line in properties.lines() {
        text.push_str(line);
        for path in PacketPath::list() {
            let name = path.listener;
            text.push_str(&match line.split_once('=') {
                Some(("listeners", _)) => format!(",{name}://{}", path.local),
                Some(("advertised.listeners", _)) => format!(",{name}://{}", path.remote),
                Some(("listener.security.protocol.map", _)) => format!(",{name}:PLAINTEXT"),
                _ => String::new(),
            });
        }
        text.push('\n');
    }
    text
}
