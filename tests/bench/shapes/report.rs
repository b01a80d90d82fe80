//! The measurements of one shape over all rounds, and its row in the output.

use std::time::Duration;

use super::contest::Contender;
use super::workload::{CostMeasure, ShapeWorkload};
use crate::machine::Usage;
use crate::summary::{NATIVE_SECONDS_MIN, Samples};

const MEMORY_LIMIT_MB: f64 = 200.0;

/// The seconds that one contender took in each round.
#[derive(Default)]
struct ContenderCosts {
    /// Until the first row, if that is not part of `wall`.
    start: Samples,
    wall: Samples,
    subscriber_cpu: Samples,
    busiest_cpu: Samples,
}

#[derive(Default)]
pub(super) struct ShapeReport {
    native: ContenderCosts,
    walbraid: ContenderCosts,
    /// The highest peak of any producer or consumer.
    pub(super) peak_megabytes: f64,
}

pub(super) fn print_header(rounds: u32) {
    println!("Median (range) of {rounds} rounds. Above 1, walbraid is faster.");
    println!(
        "{:<14} {:<19} {:<19} {:<19} {:>8} {:>8} {:>8} {:>7}  floor (target)",
        "shape",
        "wall",
        "busiest stage's CPU",
        "subscriber's CPU",
        "native",
        "walbraid",
        "start",
        "memory"
    );
}

impl ShapeReport {
    /// Adds a turn. The first stage of `usage` is the subscriber. `start` is the time until the
    /// first row, which does not count as wall time.
    pub(super) fn record(&mut self, contender: Contender, usage: &Usage, start: Duration) {
        let costs = match contender {
            Contender::Native => &mut self.native,
            Contender::Walbraid => &mut self.walbraid,
        };
        costs.start.push(start.as_secs_f64());
        costs
            .wall
            .push(usage.elapsed.saturating_sub(start).as_secs_f64());
        costs.subscriber_cpu.push(usage.named[0].1);
        costs.busiest_cpu.push(usage.find_busiest_seconds());
        eprintln!("  {contender:?}: {usage}");
    }

    fn compute_ratios(&self, measure: CostMeasure) -> Samples {
        let Self {
            native, walbraid, ..
        } = self;
        match measure {
            CostMeasure::Wall => native.wall.over(&walbraid.wall),
            CostMeasure::SubscriberCpu => native.subscriber_cpu.over(&walbraid.subscriber_cpu),
        }
    }

    pub(super) fn list_misses(&self, workload: &ShapeWorkload) -> Vec<String> {
        let mut misses = Vec::new();
        let threshold = workload.threshold;
        if threshold.is_some_and(|limit| self.compute_ratios(limit.measure).median() < limit.floor)
        {
            misses.push("BELOW THE FLOOR".to_owned());
        }
        if self.peak_megabytes > MEMORY_LIMIT_MB {
            misses.push(format!("ABOVE {MEMORY_LIMIT_MB} MB"));
        }
        misses
    }

    pub(super) fn print_row(&self, workload: &ShapeWorkload) {
        let threshold = workload.threshold.map(|limit| {
            let measure = match limit.measure {
                CostMeasure::Wall => "wall",
                CostMeasure::SubscriberCpu => "CPU",
            };
            format!("{measure} {:.1}x ({:.1}x)", limit.floor, limit.target)
        });
        let mut remarks = vec![threshold.unwrap_or_else(|| "none".to_owned())];
        remarks.extend(self.list_misses(workload));
        if !workload.includes_start() && self.native.wall.median() < NATIVE_SECONDS_MIN {
            remarks.push(format!("native needs under {NATIVE_SECONDS_MIN} s"));
        }
        println!(
            "{:<14} {:<19} {:<19} {:<19} {:>6.2} s {:>6.2} s {:>6.2} s {:>4.0} MB  {}",
            workload.name,
            self.compute_ratios(CostMeasure::Wall).format_ratios(),
            (self.native.busiest_cpu.over(&self.walbraid.busiest_cpu)).format_ratios(),
            self.compute_ratios(CostMeasure::SubscriberCpu)
                .format_ratios(),
            self.native.wall.median(),
            self.walbraid.wall.median(),
            self.walbraid.start.median(),
            self.peak_megabytes,
            remarks.join(", ")
        );
    }
}
