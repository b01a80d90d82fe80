//! Decides from a process's metrics whether it is ready: each of its parts works or stands by.
//!
//! A standby is ready, because a rolling update would otherwise wait for it for ever. Lag does not
//! count, and neither does an export beside a producer, whose error ends only the export.

use super::values;

/// Describes the first part that is not ready. `metrics` is the registry's text.
pub(super) fn find_unready_part(metrics: &str) -> Option<&'static str> {
    let has = |name| values(metrics, name).next().is_some();
    let sum = |name| values(metrics, name).sum::<f64>();
    let is_in_state = |state: &str| {
        let mut states = (metrics.lines()).filter(|line| line.starts_with(PRODUCER_STATE));
        states.any(|line| line.ends_with(&format!("state=\"{state}\"}} 1")))
    };
    let has_producer = has(PRODUCER_STATE);
    let applying = sum("walbraid_consumer_running") - sum("walbraid_consumer_retrying");
    let exporting = sum("walbraid_export_active") + sum(EXPORT_STANDBY);
    if has_producer && !is_in_state("Streaming") && !is_in_state("Standby") {
        Some("the producer is neither streaming nor standing by")
    } else if has(CONSUMER_STANDBY) && applying + sum(CONSUMER_STANDBY) < 1.0 {
        Some("the consumer is neither applying a lane nor standing by")
    } else if !has_producer && has(EXPORT_STANDBY) && exporting < 1.0 {
        Some("the exporter is neither exporting nor standing by")
    } else {
        None
    }
}

const PRODUCER_STATE: &str = "walbraid_producer_state";
const CONSUMER_STANDBY: &str = "walbraid_consumer_standby";
const EXPORT_STANDBY: &str = "walbraid_export_standby";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_ready_if_each_part_works_or_stands_by() {
        let producer = |state: &str| {
            let series = |state| format!("{PRODUCER_STATE}{{stream=\"s\",state=\"{state}\"}}");
            format!("{} 0\n{} 1\n", series("Streaming"), series(state))
        };
        let consumer = |standby: u8, running: u8, retrying: u8| {
            format!(
                "{CONSUMER_STANDBY} {standby}\nwalbraid_consumer_running {running}\n\
                 walbraid_consumer_retrying {retrying}\n"
            )
        };
        let export = |standby: u8, active: u8| {
            format!("{EXPORT_STANDBY} {standby}\nwalbraid_export_active {active}\n")
        };
        for (metrics, is_ready) in [
            (producer("Streaming"), true),
            (producer("Standby"), true),
            (producer("Connecting"), false),
            (producer("Stalled"), false),
            (consumer(0, 1, 0), true),
            (consumer(1, 0, 0), true),
            (consumer(0, 1, 1), false),
            (consumer(0, 0, 0), false),
            (export(0, 1), true),
            (export(1, 0), true),
            (export(0, 0), false),
            (producer("Standby") + consumer(0, 0, 0).as_str(), false),
            (producer("Streaming") + export(0, 0).as_str(), true),
        ] {
            assert_eq!(find_unready_part(&metrics).is_none(), is_ready, "{metrics}");
        }
    }
}
