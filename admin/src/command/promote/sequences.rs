//! Sets the sequences beyond every value that the lost publisher may have given out.
//!
//! A sequence continues after its own value and its rows, plus a margin for the lost
//! transactions, whose ids other systems may have seen. If no column shows its values, each change
//! since the last poll counts as one value.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use walbraid_schemas::Stop;
use walbraid_schemas::envelope::sequences::SequenceName;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::sequences::next_value::SequenceUses;

use super::history::SubscriberStream;
use super::scope::PromotionScope;
use crate::command::cutover::obstacle::CutoverObstacle;
use crate::command::cutover::sequence_writer::{
    CatalogSequence, NEEDS_PRIVILEGES, SequenceState, SequenceWriter, read_targets,
};
use crate::operator::Operator;
use crate::servers::startup::refusal::PATIENCE;

/// The margin is the larger of this many values and this much time at the sequence's recent rate.
const MARGIN_STEPS: i128 = 1_000;
const MARGIN_SECONDS: f64 = 10.0;

/// At least this many margins must remain after the margin.
const MARGINS_LEFT: i128 = 100;

const UNKNOWN_VALUE: &str = "has no known value: no column shows it, and \"sequences.mode\" is not \
    \"replicate\". Set it with setval() beyond every value that was used.";

const UNPOLLED: &str = "may be behind the rows: no column shows its value, and that may have moved \
    since the last poll. Set it with setval() beyond every value that was used.";

/// The measurements from the topic that determine the sequences' margins.
pub(super) struct SequenceMargins {
    /// Values per second.
    rates: BTreeMap<SequenceName, f64>,
    /// The applied changes since the last poll, if they could be counted.
    unpolled_changes: Option<u64>,
}

impl SequenceMargins {
    /// The margins of a promotion that has nothing to add to the polled values.
    pub(super) fn of_rehearsal() -> Self {
        Self {
            rates: BTreeMap::new(),
            unpolled_changes: Some(0),
        }
    }

    /// Reads the last polls from the topic. Without them, every margin is the smallest.
    pub(super) async fn measure(
        stream: &SubscriberStream,
        reads_topic: bool,
        operator: &dyn Operator,
    ) -> Result<Self, Stop> {
        let mut margins = Self {
            rates: BTreeMap::new(),
            unpolled_changes: None,
        };
        if !reads_topic || !stream.config.consumer.replication.replicates_sequences {
            return Ok(margins);
        }
        let lanes = stream.read_positions().await?;
        let (survey, newest) = (stream.survey_topic(lanes.count()), lanes.find_newest());
        let end_lsn = newest.map(|lane| lane.applied_lsn).unwrap_or_default();
        let read = async {
            for (name, rate) in survey.measure_sequence_rates().await.ok()? {
                let name = OnPublisher::new(name).rename(stream.config.schema_map());
                margins.rates.insert(name, rate);
            }
            margins.unpolled_changes = Some(survey.count_unpolled_changes(end_lsn).await.ok()?);
            Some(())
        };
        if tokio::time::timeout(4 * PATIENCE, read).await != Ok(Some(())) {
            operator
                .report("warning   the polls of the sequences could not be read from the topic");
        }
        Ok(margins)
    }

    /// The wanted margin, in steps of `increment`.
    fn count_steps(&self, sequence: &CatalogSequence, increment: i64) -> i128 {
        let is_same = |polled: &SequenceName| {
            polled.schema == sequence.schema
                && (polled.name == sequence.name
                    || polled.owner.is_some() && polled.owner == sequence.owner)
        };
        let rates = self.rates.iter().filter(|(polled, _)| is_same(polled));
        let rate = rates.map(|(_, rate)| *rate).fold(0.0, f64::max);
        let steps = (rate * MARGIN_SECONDS / increment.unsigned_abs() as f64).ceil();
        MARGIN_STEPS.max(steps as i128)
    }
}

/// The result of advancing one sequence.
#[derive(Default)]
struct SequenceOutcome {
    problem: Option<String>,
    margin_steps: i128,
}

/// Returns the sequences that cannot be set, or whose value is unknown.
pub(super) async fn advance(
    stream: &SubscriberStream,
    scope: &PromotionScope,
    margins: &SequenceMargins,
    is_rehearsal: bool,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let (sql, options) = (&stream.sql, &stream.config.consumer.replication);
    let mut sequences = read_targets(sql, &scope.relations, &scope.foreign).await?;
    sequences.retain(|one| {
        // A function or a client can use any sequence. One that cannot be read is likely another's.
        let may_be_used = one.state.is_some()
            || scope.schemas.contains(&one.schema)
            || options.schema_map.find_source(&one.schema).is_some();
        one.serves_scope.unwrap_or(may_be_used) && !options.excludes(&one.schema, &one.name)
    });
    let uses = SequenceUses::read(sql, &scope.tables).await?;
    let writer = SequenceWriter {
        subscriber: sql,
        uses: &uses,
        is_two_way: false,
        is_rehearsal,
        rows_arrive: is_rehearsal,
        statements: Cell::new(0),
    };
    let advance_one = |one| advance_sequence(&writer, one, margins, options.replicates_sequences);
    let outcomes = try_join_all(sequences.iter().map(advance_one)).await?;
    let mut obstacles = Vec::new();
    for (sequence, outcome) in sequences.iter().zip(outcomes) {
        if let Some(problem) = outcome.problem {
            obstacles.push(sequence.obstacle(&problem));
        } else if !is_rehearsal && outcome.margin_steps != MARGIN_STEPS {
            let name = quote::readable(&sequence.schema, &sequence.name);
            operator.report(&format!(
                "margin    {} values for {name}",
                outcome.margin_steps
            ));
        }
    }
    if !is_rehearsal {
        operator.report(&format!(
            "sequences {} advanced, with a margin of {MARGIN_STEPS} values unless listed",
            writer.statements.get()
        ));
    }
    Ok(obstacles)
}

async fn advance_sequence(
    writer: &SequenceWriter<'_>,
    sequence: &CatalogSequence,
    margins: &SequenceMargins,
    is_polled: bool,
) -> Result<SequenceOutcome, Stop> {
    let refuse = |problem: &str| SequenceOutcome {
        problem: Some(problem.to_owned()),
        margin_steps: 0,
    };
    let (uses, sql, oid) = (&writer.uses, writer.subscriber, sequence.oid);
    let Some(state) = sequence.state else {
        return Ok(refuse(NEEDS_PRIVILEGES));
    };
    if !is_polled && !uses.feeds_column(oid) {
        return Ok(refuse(UNKNOWN_VALUE));
    }
    let is_allowed = async |position: i128| match state.definition.find_next((position, false)) {
        Some(value) => uses.allows_value(sql, oid, value).await,
        None => Ok(false),
    };
    // After a restart on the publisher, the columns may no longer allow the subscriber's value.
    let is_kept = is_allowed(state.last_value.into()).await?;
    let own = if is_kept {
        state.last_value
    } else {
        state.definition.start
    };
    let last = i128::from(uses.find_last_row(sql, oid, own).await?);
    let (own, increment) = (i128::from(own), i128::from(state.definition.increment));
    // Whole steps keep the remainder of an interleaved sequence.
    let mut last = last - (last - own) % increment;
    let mut unpolled_steps = 0;
    if !uses.feeds_column(oid) {
        let Some(changes) = margins.unpolled_changes else {
            return Ok(refuse(UNPOLLED));
        };
        let beyond = last.saturating_add(i128::from(changes).saturating_mul(increment));
        if is_allowed(beyond).await? {
            (last, unpolled_steps) = (beyond, changes.into());
        } else if !state.definition.cycles {
            return Ok(refuse(UNPOLLED));
        }
    }
    let mut steps = margins
        .count_steps(sequence, state.definition.increment)
        .min(u64::MAX.into());
    let find_end =
        |steps: i128| last.saturating_add((MARGINS_LEFT * steps).saturating_mul(increment));
    while steps > 0 && !is_allowed(find_end(steps)).await? {
        steps /= 2;
    }
    let source = SequenceState {
        last_value: (last + steps * increment) as i64,
        is_called: true,
        ..state
    };
    let mut problem = writer.follow(sequence, source).await?;
    if problem.is_none()
        && let Some(next) = state.definition.find_next((source.last_value.into(), true))
        && uses.passes_partitions(sql, oid, next).await?
    {
        problem = Some(format!(
            "would continue at {next}, beyond the range partitions of its table. Create \
             partitions well past that value. For pg_partman, raise premake and run its \
             maintenance."
        ));
    }
    Ok(SequenceOutcome {
        problem,
        margin_steps: steps + unpolled_steps,
    })
}
