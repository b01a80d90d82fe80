//! sysbench with a round trip of 50 ms on each link in turn, relative to no delay.
//!
//! The Kafka links are measured with a broker's default socket buffers too. That has no floor.

use std::fs;
use std::process::Command;

use walbraid_tests::workspace::root;

use super::drain::System;
use super::links::{NetworkLink, PacketPath};
use super::workload::Workload;
use super::{MEMORY_LIMIT_MB, measure};
use crate::summary::Verdict;

/// How many times the usual backlog is drained. Starting a process takes dozens of round trips,
/// which would otherwise hide the rate.
const BACKLOG_FACTOR: u32 = 4;
const WALSENDER_ONLY: &str = "producer.catch_up_bytes=0";
const TUNED_BUFFERS: &str = "socket.receive.buffer.bytes=-1\nsocket.send.buffer.bytes=-1\n";

/// Returns the result's lines, and whether every link reached the floor with a tuned broker.
pub(super) async fn run(rounds: u32, percent: u32) -> (String, bool) {
    let stack = std::env::var("WALBRAID_STACK_DIR").expect("a stack started by bin/stack");
    let file = format!("{stack}/home/kafka.properties");
    let original = fs::read_to_string(&file).unwrap();
    let restart_broker = |properties: &str| {
        fs::write(&file, properties).unwrap();
        for action in ["stop", "start"] {
            let mut command = Command::new(root().join("bin/stack"));
            let status = command.args([action, "kafka", "--dir", &stack]).status();
            assert!(status.unwrap().success(), "cannot {action} Kafka");
        }
    };
    let (mut lines, mut passed) = (Vec::new(), true);
    for (broker, is_tuned) in [("default", false), ("tuned", true)] {
        println!("== a {broker} broker");
        let buffers = if is_tuned { TUNED_BUFFERS } else { "" };
        restart_broker(&(add_listeners(&original) + buffers));
        let systems = list_systems(is_tuned);
        let series = measure(
            Workload::Sysbench,
            &systems,
            rounds,
            percent * BACKLOG_FACTOR,
        )
        .await;
        for (system, far) in systems.iter().zip(&series).skip(1) {
            let name = format!("{system}, {broker} broker");
            let ratio = series[0].seconds().over(&far.seconds());
            let running = series[0].running_seconds().over(&far.running_seconds());
            println!("{name}: ratio {ratio}; after the first row {running}");
            if matches!(system, System::Proxied(_, settings) if !settings.is_empty()) {
                continue;
            }
            let (ratio, megabytes) = (ratio.median(), far.peak_megabytes());
            let verdict = Verdict {
                name: &name,
                ratio,
                floor: 0.85,
                target: 0.95,
            };
            let result = match is_tuned {
                true => verdict.to_string(),
                false => format!("{name} {ratio:.2} (no floor)"),
            };
            lines.push(format!("{result}, peak memory {megabytes:.0} MB"));
            passed &= (verdict.passed() || !is_tuned) && megabytes < MEMORY_LIMIT_MB;
        }
    }
    restart_broker(&original);
    (lines.join("\n"), passed)
}

/// The first system has no delay.
fn list_systems(is_tuned: bool) -> Vec<System> {
    let links: &[NetworkLink] = match is_tuned {
        true => &NetworkLink::ALL,
        false => &[NetworkLink::ProducerKafka, NetworkLink::ConsumerKafka],
    };
    let mut systems = vec![System::Proxied(None, String::new())];
    let delay = |link: &NetworkLink| System::Proxied(Some(*link), String::new());
    systems.extend(links.iter().map(delay));
    if is_tuned {
        // Catching up through SQL must beat the walsender on the producer's links.
        for link in [NetworkLink::Publisher, NetworkLink::ProducerKafka] {
            systems.push(System::Proxied(Some(link), WALSENDER_ONLY.to_owned()));
        }
    }
    systems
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
