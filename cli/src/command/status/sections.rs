//! The sections that follow the verdict. The text and the page both show this list.
//!
//! Invariant: a [`StatusFact`] has only names, states and figures, because the page shows all of it
//! without a login. For the other sections, each form chooses its details.

use std::time::Duration;

use walbraid_admin::command::status::export::ExportReport;
use walbraid_admin::command::status::report::StreamReport;
use walbraid_admin::command::status::{PublisherStatus, SubscriberStatus};
use walbraid_admin::config::StreamServers;
use walbraid_admin::servers::table_sync::copy_targets::list;
use walbraid_schemas::error::Reason;

/// The lags of the stages are routine unless one is at least this long.
const STAGE_LAG_MIN: Duration = Duration::from_secs(5);

/// One part of a report. The subscriber is `None` if it was not reached.
pub(super) enum StatusSection<'a> {
    Servers(StreamServers),
    Fact(StatusFact),
    /// The current activity of the lanes and their schema changes.
    Lanes,
    Copies(Option<&'a SubscriberStatus>),
    Marks(Option<&'a SubscriberStatus>),
    Reports(Option<&'a SubscriberStatus>),
    Export(&'a ExportReport),
}

/// One line with a label.
#[derive(Default)]
pub(super) struct StatusFact {
    /// In lower case.
    pub(super) label: &'static str,
    pub(super) summary: String,
    /// The tables for which the summary does not hold, each with its reason.
    pub(super) exceptions: Vec<String>,
    pub(super) warnings: Vec<Reason>,
    /// Whether the text shows the summary only with `--verbose`.
    pub(super) is_routine: bool,
}

impl StatusFact {
    fn new(label: &'static str, summary: impl Into<String>) -> Self {
        Self {
            label,
            summary: summary.into(),
            ..Self::default()
        }
    }
}

/// The sections that apply to this stream, in the order of the text.
pub(super) fn list_sections<'a>(report: &'a StreamReport<'_>) -> Vec<StatusSection<'a>> {
    let mut sections = vec![StatusSection::Servers(StreamServers::of(report.config))];
    sections.extend(list_facts(report).into_iter().map(StatusSection::Fact));
    if report.config.lone_export().is_none() {
        let subscriber = report.subscriber.as_ref();
        sections.extend([StatusSection::Lanes, StatusSection::Copies(subscriber)]);
        if let Some(SubscriberStatus { scrub, .. }) = subscriber {
            let rows = StatusFact {
                exceptions: scrub.describe_omitted(),
                ..StatusFact::new("rows", scrub.describe_comparison())
            };
            let scrub = StatusFact::new("scrub", scrub.describe_activity());
            sections.extend([rows, scrub].map(StatusSection::Fact));
        }
        sections.push(StatusSection::Marks(subscriber));
        sections.push(StatusSection::Reports(subscriber));
    }
    sections.extend(report.export.as_ref().map(StatusSection::Export));
    sections
}

fn list_facts(report: &StreamReport<'_>) -> Vec<StatusFact> {
    let mut facts = vec![StatusFact::new("producer", report.describe_producer())];
    let map = report.config.schema_map();
    if !map.is_empty() {
        facts.push(StatusFact::new("schemas", map.to_string()));
    }
    if let Some(closure) = (report.subscriber.as_ref()).and_then(|one| one.closure.as_ref()) {
        facts.push(StatusFact::new("closed", closure));
    }
    if let Some(state) = report.failover.describe() {
        facts.push(StatusFact {
            warnings: report.failover.list_reasons(),
            ..StatusFact::new("failover", state)
        });
    }
    if let Some(standby) = &report.standby {
        facts.push(StatusFact {
            warnings: standby.list_warnings(),
            ..StatusFact::new("standby", standby.describe())
        });
    }
    facts.push(StatusFact {
        warnings: report.list_retention_warnings(),
        is_routine: (report.retention.as_ref()).is_some_and(|one| !one.is_limited()),
        ..StatusFact::new("retention", report.describe_retention())
    });
    facts.extend(report.publisher.iter().flat_map(list_uncovered));
    let is_short = |(_, lag): &(&str, Option<Duration>)| *lag < Some(STAGE_LAG_MIN);
    facts.push(StatusFact {
        is_routine: report.list_stage_lags().iter().all(is_short),
        ..StatusFact::new("lag by stage", report.describe_stage_lags())
    });
    facts
}

/// The tables and columns that the stream does not carry.
fn list_uncovered(publisher: &PublisherStatus) -> Vec<StatusFact> {
    let mut left_out = Vec::from_iter(publisher.left_out.iter().map(ToString::to_string));
    left_out.retain(|table| !publisher.excluded.contains(table));
    let mut facts = Vec::new();
    for (label, names) in [("left out", &left_out), ("excluded", &publisher.excluded)] {
        if !names.is_empty() {
            facts.push(StatusFact::new(label, list(names)));
        }
    }
    facts
}
