//! The progress of table copies, by table.

use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::label::LabelText;

type CopyGauges = Family<Vec<(&'static str, LabelText)>, Gauge>;

/// The gauges of the process that loads copies.
#[derive(Clone, Debug, Default)]
pub struct CopyMetrics {
    state: CopyGauges,
    rows: CopyGauges,
    bytes: CopyGauges,
    seconds_left: CopyGauges,
    failures: CopyGauges,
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
    fn families(&self) -> [(&'static str, &'static str, &CopyGauges); 5] {
        [
            (
                "copy_state",
                "1 for the current state of a table's copy",
                &self.state,
            ),
            ("copy_rows", "Rows received for a table's copy", &self.rows),
            (
                "copy_bytes",
                "Bytes received for a table's copy",
                &self.bytes,
            ),
            (
                "copy_seconds_left",
                "Estimated time until all rows are received",
                &self.seconds_left,
            ),
            (
                "copy_failures",
                "Failed attempts of an unfinished copy",
                &self.failures,
            ),
        ]
    }

    pub fn register(&self, registry: &mut Registry) {
        for (name, help, family) in self.families() {
            registry.register(name, help, family.clone());
        }
    }

    /// Replaces all values.
    pub fn replace(&self, stream: &str, samples: impl IntoIterator<Item = CopySample>) {
        for (_, _, family) in self.families() {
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
