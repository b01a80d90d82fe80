//! Keeps the stored drift up to date, beside a running consumer.
//!
//! A round compares the schemas only if a catalog or the reports have changed. While copies or a
//! migration would soon outdate the result, only every second round does. A difference is stored
//! once the stream has passed the comparison without a schema change, or once it has outlasted
//! several such passes. No session is held between rounds.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walbraid_consumer::ddl::{DdlReport, clear_reports, read_reports};
use walbraid_producer::read_catalog_version;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::reports::{find_absent, forget_absent};
use walbraid_subscriber::store::schema_maps::read_foreign_targets;

use super::comparison::{APPLICATION, DriftComparison, DriftSurvey, is_being_built};
use super::{DRIFT_HINT, list_drifted};
use crate::config::Config;
use crate::schema::ddl::catch_up::read_last_change;
use crate::schema::ddl::reports;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::subscriber::progress::request_heartbeat;
use crate::stream::stream_state::{StreamAnswer, StreamState, WalTarget};

const COMPARISON_TIME_MAX: Duration = Duration::from_secs(150);
const ROUND_TIME_MAX: Duration = Duration::from_secs(200);

/// How long one round waits for the stream. The next round goes on waiting.
const CATCH_UP: Duration = Duration::from_secs(15);

/// A difference that this many comparisons in a row have found is drift, even among migrations.
const SIGHTINGS_MIN: u32 = 3;

/// After this many failed rounds in a row, `status` learns that the drift is not known.
const FAILURES_MAX: u32 = 3;

/// A short interval is lengthened to this multiple of a comparison's duration, up to a limit that
/// is both a multiple of the interval and absolute.
const PAUSE_FACTOR: u32 = 10;
const LENGTHENING_MAX: u32 = 50;
const LENGTHENED_PAUSE_MAX: Duration = Duration::from_secs(150);

/// The number of objects that one round logs.
const LOGGED_MAX: usize = 20;

const ROW_TYPE_USERS: &str = r#"
SELECT FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
JOIN pg_depend ON refclassid = t.tableoid AND refobjid = ANY (ARRAY[t.oid, typarray])
WHERE typtype = 'c' AND replace(nspname, '"', '') = $1 AND replace(typname, '"', '') = $2
    AND deptype = 'n' AND classid IN ('pg_class'::regclass, 'pg_type'::regclass) LIMIT 1"#;

/// Watches for drift until the future is dropped. `show_count` gets the number of drifted objects.
pub async fn watch(config: &Config, show_count: impl Fn(usize)) -> ! {
    let interval = Duration::from_millis(config.consumer.replication.drift_interval_ms);
    let mut monitor = DriftMonitor {
        config,
        survey: DriftSurvey::default(),
        judged: None,
        pending: None,
        absent: None,
        sightings: Vec::new(),
        failures: 0,
        has_postponed: false,
        comparison_time: Duration::ZERO,
    };
    let pause_max = (interval.saturating_mul(LENGTHENING_MAX)).min(LENGTHENED_PAUSE_MAX);
    loop {
        let pause = (monitor.comparison_time * PAUSE_FACTOR).min(pause_max);
        sleep(interval.max(pause)).await;
        match timeout(ROUND_TIME_MAX, Box::pin(monitor.run_round())).await {
            Ok(Ok(count)) => show_count(count),
            // The consumer itself reports a subscriber that it cannot use.
            Ok(Err(stop)) => tracing::debug!("could not look for drift: {stop}"),
            Err(_) => tracing::debug!("could not look for drift: no answer"),
        }
    }
}

/// Everything that the result of a comparison depends on.
#[derive(PartialEq)]
struct ComparisonInput {
    catalog_versions: [String; 2],
    reports: Vec<DdlReport>,
    is_being_built: bool,
    /// The schemas that other streams are mapped to.
    foreign_targets: BTreeMap<String, String>,
}

/// Reports whose object neither server had. Until the stream has passed `target`, a rename of that
/// object may be on its way.
struct AbsentReports {
    reports: Vec<DdlReport>,
    target: WalTarget,
}

struct DriftMonitor<'a> {
    config: &'a Config,
    survey: DriftSurvey,
    /// The input of the last comparison, if it left nothing open.
    judged: Option<ComparisonInput>,
    /// A comparison that the stream has not passed yet.
    pending: Option<(ComparisonInput, DriftComparison)>,
    absent: Option<AbsentReports>,
    /// The suspects of the last comparison, and how many in a row have found each.
    sightings: Vec<(DdlReport, u32)>,
    failures: u32,
    /// The last round left its comparison to the next.
    has_postponed: bool,
    comparison_time: Duration,
}

impl DriftMonitor<'_> {
    /// Returns the number of objects that have drifted.
    async fn run_round(&mut self) -> Result<usize, Stop> {
        let (config, stream) = (self.config, &self.config.stream);
        let subscriber = session::subscriber(config, APPLICATION).await?;
        let outcome = self.update_drift(&subscriber).await;
        self.failures = outcome.as_ref().map_or(self.failures + 1, |()| 0);
        match outcome {
            Ok(()) if self.has_postponed => {}
            Ok(()) => DdlReport::store_drift_failure(&subscriber, stream, None).await?,
            Err(stop) if self.failures >= FAILURES_MAX || !config.sides.publisher => {
                if self.failures == FAILURES_MAX && config.sides.publisher {
                    tracing::warn!(
                        event = "schemas_not_compared",
                        error = stop.message,
                        "cannot compare the schemas for drift; retrying"
                    );
                }
                DdlReport::store_drift_failure(&subscriber, stream, Some(&stop.message)).await?;
            }
            Err(stop) => tracing::debug!("could not compare the schemas: {stop}"),
        }
        let reports = read_reports(&subscriber, stream).await?;
        Ok(list_drifted(&reports).len())
    }

    async fn update_drift(&mut self, subscriber: &Session) -> Result<(), Stop> {
        let config = self.config;
        let has_postponed = std::mem::take(&mut self.has_postponed);
        if let Some(absent) = &self.absent {
            let state = StreamState::read_lanes(subscriber, &config.stream).await?;
            if state.has_reached(&absent.target) == StreamAnswer::Yes {
                forget_absent(subscriber, &config.stream, absent.reports.clone()).await?;
                self.absent = None;
            }
        }
        if self.pending.is_none() {
            let last_change = read_last_change(config, subscriber).await?;
            let (judged, absent) = (self.judged.as_ref(), &mut self.absent);
            let Some(input) = read_new_input(config, subscriber, judged, absent).await? else {
                return Ok(());
            };
            let is_confirming = self.judged.is_none() && !self.sightings.is_empty();
            let is_urgent = has_postponed || is_confirming || self.failures > 0;
            let is_migrating = read_last_change(config, subscriber).await? != last_change;
            if !is_urgent && (input.is_being_built || is_migrating) {
                (self.has_postponed, self.comparison_time) = (true, Duration::ZERO);
                return Ok(());
            }
            let began = Instant::now();
            let (reports, survey) = (&input.reports, &mut self.survey);
            let made = DriftComparison::make(config, reports, survey, COMPARISON_TIME_MAX).await;
            (self.judged, self.comparison_time) = (None, began.elapsed());
            self.pending = Some((input, made?));
        }
        let is_exact = match &self.pending {
            Some((_, comparison)) if !comparison.suspects.is_empty() => {
                comparison.is_exact(config, CATCH_UP).await?
            }
            _ => Some(true),
        };
        if let Some(is_exact) = is_exact
            && let Some((input, comparison)) = self.pending.take()
        {
            let is_final = self.store_drift(subscriber, &input, comparison, is_exact);
            if is_final.await? {
                self.judged = Some(input);
            }
        }
        Ok(())
    }

    /// Returns whether another comparison of the same input would tell nothing new.
    async fn store_drift(
        &mut self,
        subscriber: &Session,
        input: &ComparisonInput,
        comparison: DriftComparison,
        is_exact: bool,
    ) -> Result<bool, Stop> {
        let stream = &self.config.stream;
        replace_notes(subscriber, stream, &comparison.notes).await?;
        let earlier = std::mem::take(&mut self.sightings);
        for suspect in comparison.suspects {
            let seen = earlier.iter().find(|(one, _)| is_same(one, &suspect));
            let count = seen.map_or(1, |(_, count)| count.saturating_add(1));
            self.sightings.push((suspect, count));
        }
        let stored = Vec::from_iter(input.reports.iter().filter(|one| one.is_found_drift()));
        let (mut is_final, mut added) = (comparison.is_complete || input.is_being_built, 0);
        for (suspect, count) in &self.sightings {
            if stored.iter().any(|one| is_same(one, suspect)) {
                continue;
            } else if !is_exact && *count < SIGHTINGS_MIN {
                is_final = false;
                continue;
            }
            suspect.store(subscriber, stream).await?;
            added += 1;
            if added <= LOGGED_MAX {
                tracing::warn!(event = "schema_drift", hint = DRIFT_HINT, "{suspect}");
            }
        }
        if !comparison.is_complete {
            return Ok(is_final);
        }
        let is_gone = |one: &&DdlReport| {
            let mut suspects = self.sightings.iter().map(|(suspect, _)| suspect);
            suspects.all(|suspect| suspect.object != one.object)
        };
        let mut obsolete = Vec::from_iter(stored.into_iter().filter(is_gone).cloned());
        // The publisher's audit does not know whether the subscriber differs. While other objects
        // do, the report of a stored row type ends only with a repair: `schema apply` needs it.
        let repaired = obsolete.clone();
        for unseen in input.reports.iter().filter(|one| one.is_unseen()) {
            let is_repaired = repaired.iter().any(|one| !are_apart(one, unseen))
                && self.sightings.iter().all(|one| are_apart(&one.0, unseen));
            // Once all differences are stored, each of them is drift under its own name.
            let is_redundant = is_final
                && !self
                    .sightings
                    .iter()
                    .any(|one| have_same_whole(&one.0, unseen));
            if is_repaired
                || self.sightings.is_empty()
                || is_redundant && !is_stored_type(subscriber, unseen).await?
            {
                if !comparison.are_equal {
                    unseen.without_drift().store(subscriber, stream).await?;
                }
                obsolete.push(unseen.clone());
            }
        }
        clear_reports(subscriber, stream, &obsolete).await?;
        let is_settled =
            |one: &&DdlReport| one.is_harmful() && reports::is_settled(one, comparison.are_equal);
        let settled = Vec::from_iter(input.reports.iter().filter(is_settled).cloned());
        clear_reports(subscriber, stream, &settled).await?;
        if self.sightings.is_empty() && !obsolete.is_empty() {
            tracing::info!(
                event = "schema_drift_ended",
                "the schemas no longer show drift"
            );
        }
        Ok(is_final)
    }
}

fn is_same(one: &DdlReport, other: &DdlReport) -> bool {
    one.object == other.object && one.reason == other.reason
}

fn are_apart(one: &DdlReport, other: &DdlReport) -> bool {
    let subjects = one.subject().zip(other.subject());
    subjects.is_some_and(|(one, other)| one.is_apart_from(other))
}

fn have_same_whole(one: &DdlReport, other: &DdlReport) -> bool {
    let subjects = one.subject().zip(other.subject());
    subjects.is_some_and(|(one, other)| one.has_same_whole(other))
}

/// Whether the report is about a row type that a column or another type uses.
async fn is_stored_type(subscriber: &Session, report: &DdlReport) -> Result<bool, Stop> {
    let Some((schema, name)) = report.subject().and_then(|one| one.find_row_type()) else {
        return Ok(false);
    };
    let users = subscriber
        .fetch_all(ROW_TYPE_USERS, &[&schema, &name])
        .await?;
    Ok(!users.is_empty())
}

/// A note that is already stored keeps its time.
async fn replace_notes(
    subscriber: &Session,
    stream: &str,
    notes: &[DdlReport],
) -> Result<(), Stop> {
    let stored = DdlReport::read_notes(subscriber, stream).await?;
    let (kept, obsolete): (Vec<_>, Vec<_>) =
        (stored.into_iter()).partition(|one| notes.iter().any(|note| is_same(one, note)));
    clear_reports(subscriber, stream, &obsolete).await?;
    for note in notes {
        if !kept.iter().any(|one| is_same(one, note)) {
            note.store(subscriber, stream).await?;
        }
    }
    Ok(())
}

/// The input, unless it is the `judged` one. With a new input, it also renews `absent`.
async fn read_new_input(
    config: &Config,
    subscriber: &Session,
    judged: Option<&ComparisonInput>,
    absent: &mut Option<AbsentReports>,
) -> Result<Option<ComparisonInput>, Stop> {
    if !config.sides.publisher {
        let message = "the consumer has no \"publisher.url\"";
        return Err(Stop::new(StopKind::Usage, message));
    }
    let reports = read_reports(subscriber, &config.stream).await?;
    let publisher = session::primary(config, APPLICATION).await?;
    let source = read_catalog_version(&publisher).await;
    let target = read_catalog_version(subscriber).await;
    let input = ComparisonInput {
        catalog_versions: [source.or_stop("publisher")?, target.or_stop("subscriber")?],
        reports,
        is_being_built: is_being_built(config, subscriber).await?,
        foreign_targets: read_foreign_targets(subscriber, &config.stream).await?,
    };
    if judged == Some(&input) {
        return Ok(None);
    }
    let map = config.schema_map();
    let reports = find_absent((&publisher, subscriber), map, &input.reports).await?;
    if reports.is_empty() {
        *absent = None;
    } else if absent.as_ref().is_none_or(|known| known.reports != reports) {
        let lanes = StreamState::read_lanes(subscriber, &config.stream).await?;
        let target = WalTarget::read(&publisher, &lanes).await?;
        request_heartbeat(config, &publisher).await;
        *absent = Some(AbsentReports { reports, target });
    }
    Ok(Some(input))
}
