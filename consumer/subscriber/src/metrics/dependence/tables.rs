//! Remembers which series name a table, so that they can be removed once it is dropped.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus_client::registry::Registry;

use super::cross_lane::WaitLabels;
use super::{KeyLabels, SerialLabels};
use crate::metrics::LaneMetrics;

#[derive(Debug, Eq, Hash, PartialEq)]
pub(super) enum SeriesLabels {
    Key(KeyLabels),
    Serial(SerialLabels),
    Wait(WaitLabels),
}

/// By stream and `schema.table`.
type SeriesByTable = HashMap<(String, Arc<str>), HashSet<SeriesLabels>>;

/// The series of each table.
#[derive(Clone, Debug, Default)]
pub(super) struct TableSeries(Arc<Mutex<SeriesByTable>>);

impl TableSeries {
    /// It is a member of a metric set, but no metric.
    #[allow(clippy::unused_self)]
    pub(super) fn register_in(&self, _: &mut Registry) {}

    fn lock(&self) -> MutexGuard<'_, SeriesByTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, stream: &str, table: &Arc<str>, labels: SeriesLabels) {
        let key = (stream.to_owned(), Arc::clone(table));
        self.lock().entry(key).or_default().insert(labels);
    }
}

impl LaneMetrics {
    /// The stream's tables that have series, each as `schema.table`.
    pub fn list_table_labels(&self) -> Vec<Arc<str>> {
        let series = self.families.dependence.tables.lock();
        let own = series
            .keys()
            .filter(|(stream, _)| *stream == self.labels.stream);
        own.map(|(_, table)| Arc::clone(table)).collect()
    }

    /// Removes the series of these tables, in all lanes.
    pub fn forget_tables(&self, tables: &[Arc<str>]) {
        let families = &self.families.dependence;
        for table in tables {
            let key = (self.labels.stream.clone(), Arc::clone(table));
            let series = families.tables.lock().remove(&key);
            for labels in series.unwrap_or_default() {
                match labels {
                    SeriesLabels::Key(labels) => _ = families.waits.remove(&labels),
                    SeriesLabels::Serial(labels) => _ = families.serial.remove(&labels),
                    SeriesLabels::Wait(labels) => families.cross_lane.remove(&labels),
                }
            }
        }
    }
}
