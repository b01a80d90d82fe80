//! The progress of table copies, by table.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use walbraid_schemas::metric_set;

/// A stream and a table. The series of a table share the texts.
#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct CopyLabels {
    stream: Arc<str>,
    table: Arc<str>,
}

/// The same, and the state of the table's copy.
#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct CopyStateLabels {
    stream: Arc<str>,
    table: Arc<str>,
    state: &'static str,
}

type CopyGauges = Family<CopyLabels, Gauge>;

metric_set! {
    /// The gauges of the process that loads copies.
    pub struct CopyMetrics {
        state: Family<CopyStateLabels, Gauge> => "copy_state",
            "1 for the current state of a table's copy";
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
        self.state.clear();
        for family in [&self.rows, &self.bytes, &self.seconds_left, &self.failures] {
            family.clear();
        }
        let stream = Arc::<str>::from(stream);
        for sample in samples {
            let labels = CopyLabels {
                stream: stream.clone(),
                table: sample.table.into(),
            };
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
            let labels = CopyStateLabels {
                stream: labels.stream,
                table: labels.table,
                state: sample.state,
            };
            self.state.get_or_create(&labels).set(1);
        }
    }
}
