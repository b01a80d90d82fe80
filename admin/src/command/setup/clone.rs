//! Starts a subscriber from a clone, which is a physical copy of the publisher.
//!
//! `--for-clone` creates a stream without a subscriber. `--from-clone` joins an existing stream at
//! the clone's position and requests no copy. It changes nothing until all checks have passed, and
//! then takes three steps, each of which can be repeated:
//!
//! 1. It announces the stream with the position, because a crash changes what the clone reports.
//! 2. It enters the list of subscribers.
//! 3. In one commit, it removes the inherited capture and stores the baseline, marks and lanes.

mod altered;
mod baseline;
mod inherited;
mod position;
mod repetition;
mod scope;
mod unplanned;

use walbraid_schemas::chain::Position;
use walbraid_schemas::inventory::{Inventory, TableName};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::clones::{self, CloneStart};
use walbraid_subscriber::store::fan_out as local;
use walbraid_subscriber::store::streams::{self, Stream};

use self::position::CloneLocator;
use super::join::BEGIN;
use super::source::SourceSetup;
use super::{SetupProgress, SetupRun, export};
use crate::operator::Operator;
use crate::servers::subscriber::{self, conflicts, fan_out, marks};
use crate::servers::table_sync::copy_targets;
use crate::stream::pending_clone::{self, AwaitedClone};

/// The members that have been changed since the clone's recovery, which resets the counters.
/// Aborted transactions count as writes, but not as changes since the last ANALYZE.
const WRITTEN_TABLES: &str = "
SELECT t FROM unnest($1::oid[]) t
WHERE NOT current_setting('track_counts')::bool
   OR pg_stat_get_tuples_inserted(t) + pg_stat_get_tuples_updated(t)
          + pg_stat_get_tuples_deleted(t) > 0
      AND pg_stat_get_mod_since_analyze(t) + pg_stat_get_analyze_count(t)
          + pg_stat_get_autoanalyze_count(t) > 0";

/// A row if the clone's present run began with the recovery that ended at `$1`. A crash resets the
/// counters, and a later restart hides the crash.
const FIRST_RUN: &str = "SELECT WHERE pg_last_wal_replay_lsn() <= $1::text::pg_lsn";

impl SourceSetup<'_> {
    /// Creates the stream that a clone will join. It does not need the subscriber.
    pub(super) async fn set_up_for_clone(
        &self,
        operator: &'static dyn Operator,
    ) -> Result<(), Stop> {
        let config = self.config;
        scope::refuse_unsuitable(config, self.publisher).await?;
        let mut made = SetupProgress::new(operator);
        made.option = Some("--for-clone");
        let founder = self.describe_founder(fan_out::AWAITED_CLONE.to_owned());
        let existing = self.create_missing_stream(founder, &mut made).await?;
        if let Some(existing) = &existing {
            if existing.is_listed {
                self.prepare_publisher(&mut made).await?;
            }
            self.report_existing(&mut made);
        }
        if existing.is_none_or(|existing| existing.is_listed) {
            self.create_side_topics(&mut made).await?;
            export::create_topics(config, &mut made).await?;
        }
        made.conclude();
        operator.report(
            "keep \"walbraid produce\" running, take the clone, and run \"walbraid setup \
             --from-clone\"",
        );
        if let Some(retention) = pending_clone::describe_retention(config).await {
            operator.report(&retention);
        }
        Ok(())
    }
}

/// The checked start of a clone.
struct ClonePlan {
    stream: Stream,
    producer_stream: String,
    start: CloneStart,
    positions: Vec<Position>,
    baseline: Inventory,
    /// The OIDs of the tables that DDL may have changed on the clone.
    altered: Vec<u32>,
}

impl SetupRun<'_> {
    /// Whether the configured stream is ready. A clone can inherit another stream of that name.
    pub(super) async fn is_stream_ready(&self) -> Result<bool, Stop> {
        Ok(matches!(self.find_own_stream().await?, Some((_, true))))
    }

    async fn find_own_stream(&self) -> Result<Option<(Stream, bool)>, Stop> {
        // A schema that this role cannot use is refused later.
        if subscriber::refuse_foreign_schema(self.subscriber)
            .await
            .is_err()
        {
            return Ok(None);
        }
        let found = streams::find_if_installed(self.subscriber, &self.config.stream).await?;
        Ok(found.filter(|(stream, _)| stream.other_than(&self.configured()).is_none()))
    }

    /// Makes the clone a subscriber. `given` is the value of the option.
    pub(super) async fn join_as_clone(
        &self,
        given: Option<Lsn>,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        let (config, clone) = (self.config, self.subscriber);
        let plan = Box::pin(self.plan_clone(given, made.operator)).await?;
        let (stream, start) = (&plan.stream, plan.start);
        Box::pin(self.check_migration(made.operator)).await?;

        self.install(made).await?;
        clone.run(BEGIN).await?;
        let id = local::announce(clone, stream).await?;
        clones::record(clone, &stream.name, &start).await?;
        clone.run("COMMIT").await?;

        self.source().report_existing(made);
        fan_out::register(config, &id, &plan.producer_stream, Some(start.lsn)).await?;
        AwaitedClone::end_waiting(config).await?;
        self.source().create_side_topics(made).await?;

        let (doubted, reason) = self.find_doubted_tables(&plan).await?;
        clone.run(BEGIN).await?;
        let had_capture = inherited::remove_capture(clone).await?;
        walbraid_subscriber::conflicts::mark_copied(clone, &stream.name).await?;
        walbraid_subscriber::marks::set_baseline(clone, &stream.name, plan.baseline).await?;
        clones::mark_tables(clone, &stream.name, &doubted, reason).await?;
        local::start(clone, stream, &plan.positions).await?;
        clone.run("COMMIT").await?;
        inherited::end_whole_rows(clone).await?;

        if had_capture {
            let removal = "removed the DDL capture and its signing key from the clone";
            made.operator.report(removal);
        }
        let (name, lsn, group) = (
            &stream.name,
            start.lsn,
            config.consumer.kafka.group_id.clone(),
        );
        made.say(
            true,
            &format!("stream \"{name}\" starting at {lsn}, with consumer group \"{group}\""),
        );
        if start.is_proven {
            let proof = "the position is proven by the clone's timeline history";
            made.operator.report(proof);
        }
        report_marks(made.operator, &doubted, reason);
        let next = "no row is copied; start \"walbraid consume\", and keep the producer running";
        made.operator.report(next);
        Ok(())
    }

    /// Runs all checks, and finds the clone's place in the topic. Changes nothing.
    async fn plan_clone(
        &self,
        given: Option<Lsn>,
        operator: &'static dyn Operator,
    ) -> Result<ClonePlan, Stop> {
        let (config, publisher, clone) = (self.config, self.publisher, self.subscriber);
        scope::refuse_unsuitable(config, publisher).await?;
        inherited::refuse_unrelated(publisher, clone).await?;
        let (mut own_id, mut stored) = (None, None);
        if self.find_own_stream().await?.is_some() {
            own_id = fan_out::joined_as(config, clone).await?;
            stored = clones::read(clone, &config.stream).await?;
        }
        let mut stream = self.configured();
        let Some(slot) = publisher.inspect_slot(&stream.slot).await? else {
            return Err(describe_missing_slot(&stream.slot));
        };
        self.source().usable(Some(&slot), &stream.slot)?;
        let (producer_stream, incarnation) =
            fan_out::find_shared_stream(config, clone, &slot, own_id.as_deref(), true).await?;
        inherited::refuse_leftovers(config, publisher, clone, incarnation, operator).await?;
        subscriber::refuse_foreign_schema(clone).await?;
        subscriber::refuse_before_setup(clone).await?;
        conflicts::refuse_before_setup(config, clone).await?;
        config.reach_registry().await?;
        self.compare_publications(&producer_stream).await?;

        let locator = CloneLocator {
            config,
            publisher,
            clone,
            operator,
        };
        let mut start = match stored {
            Some(stored) => repetition::continue_from(stored, given)?,
            None => locator.find_position(given).await?,
        };
        self.compare_with_roster(&mut start, own_id.as_deref(), operator)
            .await?;
        (stream.incarnation, stream.start_lsn) = (incarnation, start.lsn);
        let (positions, inherited_xids) = locator.find_lane_positions(incarnation, start).await?;
        let present = marks::inventory(config).await?;
        Ok(ClonePlan {
            stream,
            producer_stream,
            start,
            positions,
            altered: altered::find_altered(clone, &present, &inherited_xids).await?,
            baseline: baseline::read_baseline(config, present, start.lsn).await?,
        })
    }

    /// The replicated tables that may differ from the publisher's, and the reason.
    async fn find_doubted_tables(
        &self,
        plan: &ClonePlan,
    ) -> Result<(Vec<TableName>, &'static str), Stop> {
        let baseline = &plan.baseline;
        let list_all = || copy_targets::select(self.config, baseline.list_targets().cloned());
        if !plan.start.is_proven {
            return Ok((list_all(), "the clone's position is not proven"));
        }
        let lsn = plan.start.lsn.to_string();
        let first_run = self.subscriber.fetch_optional(FIRST_RUN, &[&lsn]).await?;
        if first_run.is_none() {
            let reason = "the clone has restarted, so local writes cannot be ruled out";
            return Ok((list_all(), reason));
        }
        let published = baseline.members.iter().filter(|one| !one.routes.is_empty());
        let oids = Vec::from_iter(published.map(|member| member.oid));
        let rows = self.subscriber.fetch_all(WRITTEN_TABLES, &[&oids]).await?;
        let written = (rows.iter().map(|row| row.get(0))).chain(plan.altered.iter().copied());
        let written = written.filter_map(|oid| baseline.find_member(oid));
        let written = written.filter(|one| !one.routes.is_empty());
        let tables = copy_targets::select(self.config, written.map(|one| one.target().clone()));
        Ok((tables, "rows may have been written on the clone"))
    }
}

fn report_marks(operator: &dyn Operator, tables: &[TableName], reason: &str) {
    if !tables.is_empty() {
        operator.report(&format!(
            "marked  {} ({}): {reason}; once the consumer has caught up, \"walbraid verify\" \
             clears the marks of equal tables",
            copy_targets::count(tables.len()),
            copy_targets::list(tables)
        ));
    }
}

fn describe_missing_slot(name: &str) -> Stop {
    let message = format!("there is no stream to join: slot \"{name}\" does not exist");
    Stop::new(StopKind::NotSetUp, message)
        .detail("The stream must be older than the clone, or the changes in between are lost.")
        .hint(
            "Check \"publisher.slot\". For a new stream, run \"walbraid setup --for-clone\", and \
             then take a new clone.",
        )
}
