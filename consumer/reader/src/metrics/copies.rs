//! The progress of table copies, by table.

use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_schemas::metric_set;

use super::label::LabelText;

type CopyGauges = Family<Vec<(&'static str, LabelText)>, Gauge>;

metric_set! {
    /// The gauges of the process that loads copies.
    pub struct CopyMetrics {
        state: CopyGauges => "copy_state", "1 for the current state of a table's copy";
        rows: CopyGauges => "copy_rows", "Rows received for a table's copy";
        bytes: CopyGauges => "copy_bytes", "Bytes received for a table's copy";
        seconds_left: CopyGauges => "copy_seconds_left",
            "Estimated time until all rows are received";
        failures: CopyGauges => "copy_failures", "Failed attempts of an unfinished copy";
    }
}

/// One table's values.
pub struct CopySample {
    pub table: String,
    pub state: &'static str,
    pub rows: u64,
    pub bytes: u64,
    pub time_left: Option<Duration>,
    pub failures: u32,
}

impl CopyMetrics {
    /// Replaces all values.
    pub fn replace(&self, stream: &str, samples: impl IntoIterator<Item = CopySample>) {
        for family in [
            &self.state,
            &self.rows,
            &self.bytes,
            &self.seconds_left,
            &self.failures,
        ] {
            family.clear();
        }
        for sample in samples {
            let mut labels = vec![("stream", stream.into()), ("table", sample.table.into())];
            for (family, value) in [
                (&self.rows, Some(sample.rows)),
                (&self.bytes, Some(sample.bytes)),
                (
                    &self.seconds_left,
                    sample.time_left.map(|left| left.as_secs()),
                ),
                (&self.failures, Some(sample.failures.into())),
            ] {
                if let Some(value) = value {
                    family
                        .get_or_create(&labels)
                        .set(i64::try_from(value).unwrap_or(i64::MAX));
                }
            }
            labels.push(("state", sample.state.into()));
            self.state.get_or_create(&labels).set(1);
        }
    }
}
