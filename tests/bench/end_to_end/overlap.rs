//! `overlap`: what several workers gain where large units conflict, and what they cost elsewhere.

use super::drain::System;
use super::measure;
use super::workload::Workload;

/// Three workers against one on cached data: the rate, and the CPU time of all processes.
const CACHED_FLOOR: f64 = 0.95;
const CACHED_TARGET: f64 = 1.3;
const CPU_LIMIT: f64 = 1.25;
const CPU_TARGET: f64 = 1.1;

/// One backlog, drained by a system and by the one that it is compared with.
struct WorkloadComparison {
    workload: Workload,
    /// The reference first.
    systems: [System; 2],
}

impl WorkloadComparison {
    fn list() -> Vec<Self> {
        let default = || System::Walbraid(String::new());
        let mut comparisons = vec![
            Self {
                workload: Workload::ColdPgbench,
                systems: [System::Native, default()],
            },
            Self {
                workload: Workload::Hot,
                systems: [System::Native, default()],
            },
            Self {
                workload: Workload::ColdApp,
                systems: [System::Walbraid("consumer.workers=1".to_owned()), default()],
            },
        ];
        let cached = [Workload::Pgbench, Workload::Sysbench, Workload::Mix];
        comparisons.extend(cached.map(|workload| Self {
            workload,
            systems: [1, 3].map(|workers| System::Consumer(format!("consumer.workers={workers}"))),
        }));
        comparisons
    }

    /// Returns the result's line, and whether it is within its limits.
    async fn run(&self, rounds: u32, percent: u32) -> (String, bool) {
        let series = measure(self.workload, &self.systems, rounds, percent).await;
        let (reference, measured) = (&series[0], &series[1]);
        let ratio = reference.seconds().over(&measured.seconds());
        println!("ratio {ratio}\n");
        let is_cached = matches!(self.systems[0], System::Consumer(_));
        let mut verdict = self.workload.verdict(ratio.median());
        if is_cached {
            (verdict.floor, verdict.target) = (CACHED_FLOOR, CACHED_TARGET);
        }
        let megabytes = measured.peak_megabytes();
        let mut line = format!(
            "{verdict} against {}; {:.1} % late changes, {:.1} % serial time, {megabytes:.0} MB",
            self.systems[0],
            measured.explained_percent("/changes/late_share").median(),
            measured.explained_percent("/serial_time_share").median(),
        );
        let mut passed = verdict.passed() && megabytes < super::MEMORY_LIMIT_MB;
        if is_cached {
            let cpu = measured
                .cpu_seconds()
                .over(&reference.cpu_seconds())
                .median();
            line += &format!("; {cpu:.2} times the CPU (limit {CPU_LIMIT}, target {CPU_TARGET})");
            passed &= cpu <= CPU_LIMIT;
        }
        (line, passed)
    }
}

/// Runs the comma-separated `parts`. Returns whether all are within their limits, or `None` if a
/// name is unknown.
pub(crate) async fn run(parts: &str, rounds: u32, percent: u32) -> Option<bool> {
    let all = WorkloadComparison::list();
    let chosen: Vec<&WorkloadComparison> = match parts {
        "all" => all.iter().collect(),
        _ => (parts.split(','))
            .map(|part| all.iter().find(|one| one.workload.name() == part))
            .collect::<Option<_>>()?,
    };
    let mut results = Vec::new();
    for comparison in chosen {
        results.push(comparison.run(rounds, percent).await);
    }
    for (line, _) in &results {
        println!("{line}");
    }
    Some(results.iter().all(|(_, passed)| *passed))
}
