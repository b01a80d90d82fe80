//! The measurements of one system over all rounds.

use std::time::Duration;

use serde_json::Value;

use crate::machine::Usage;
use crate::summary::Samples;

/// The result of one drain.
pub(super) struct Measurement {
    pub(super) usage: Usage,
    pub(super) first_row: Duration,
    /// Peak resident memory of each walbraid process.
    pub(super) peak_bytes: Vec<(&'static str, u64)>,
    pub(super) topic_bytes: u64,
    /// The lane of `explain --json`, or null for another system.
    pub(super) explained: Value,
}

#[derive(Default)]
pub(super) struct Series(Vec<Measurement>);

impl Series {
    pub(super) fn push(&mut self, measurement: Measurement) {
        self.0.push(measurement);
    }

    pub(super) fn seconds(&self) -> Samples {
        self.samples(|round| round.usage.elapsed.as_secs_f64())
    }

    pub(super) fn first_row_seconds(&self) -> Samples {
        self.samples(|round| round.first_row.as_secs_f64())
    }

    /// The time from the first row to the last.
    pub(super) fn running_seconds(&self) -> Samples {
        self.samples(|round| (round.usage.elapsed - round.first_row).as_secs_f64())
    }

    /// The CPU time of the producer plus the consumer.
    pub(super) fn own_cpu_seconds(&self) -> Samples {
        self.samples(|round| {
            let is_own = |name: &str| matches!(name, "producer" | "consumer");
            let own = round.usage.named.iter().filter(|(name, _)| is_own(name));
            own.map(|(_, seconds)| seconds).sum()
        })
    }

    /// The CPU time of walbraid and all servers.
    pub(super) fn cpu_seconds(&self) -> Samples {
        self.samples(|round| round.usage.named.iter().map(|(_, seconds)| seconds).sum())
    }

    /// The share at this JSON pointer in `explain --json`, or 0 if one worker applied everything.
    pub(super) fn explained_percent(&self, pointer: &str) -> Samples {
        self.samples(|round| {
            let share = round.explained.pointer(pointer).and_then(Value::as_f64);
            100.0 * share.unwrap_or_default()
        })
    }

    pub(super) fn busiest_stage_seconds(&self) -> Samples {
        self.samples(|round| round.usage.find_busiest_seconds())
    }

    pub(super) fn topic_megabytes(&self) -> Samples {
        self.samples(|round| round.topic_bytes as f64 / 1e6)
    }

    /// The highest peak of any process in any round.
    pub(super) fn peak_megabytes(&self) -> f64 {
        let peaks = self.0.iter().flat_map(|round| &round.peak_bytes);
        peaks.map(|(_, bytes)| *bytes).max().unwrap_or(0) as f64 / 1e6
    }

    pub(super) fn print(&self) {
        let Some(first) = self.0.first() else { return };
        let row = |label: &str, samples: Samples| {
            let [low, median, high] = [0.0, 0.5, 1.0].map(|share| samples.quantile(share));
            println!("  {label:<22}{median:>7.2} ({low:.2}–{high:.2})");
        };
        row("drain, s", self.seconds());
        row("first row, s", self.first_row_seconds());
        row("from then on, s", self.running_seconds());
        for (index, (name, _)) in first.usage.named.iter().enumerate() {
            let seconds = self.samples(|round| round.usage.named[index].1);
            row(&format!("{name} CPU, s"), seconds);
        }
        for (index, (name, _)) in first.peak_bytes.iter().enumerate() {
            let megabytes = self.samples(|round| round.peak_bytes[index].1 as f64 / 1e6);
            row(&format!("{name} memory, MB"), megabytes);
        }
        if first.topic_bytes > 0 {
            row("topic, MB", self.topic_megabytes());
        }
    }

    fn samples(&self, figure: impl Fn(&Measurement) -> f64) -> Samples {
        let mut samples = Samples::default();
        for round in &self.0 {
            samples.push(figure(round));
        }
        samples
    }
}
