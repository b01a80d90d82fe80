//! One slice of the scrub: decides which tables get a turn, and stores the results.
//!
//! In the first half of a slice, all tables take turns, so that a large one delays no other. The
//! second half works on the tables that the current pass has not finished.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::Instant;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::work_table::is_work_table;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::scrubs::tables::{self, ScrubTableWriter};
use walbraid_subscriber::store::scrubs::{self, OmittedTable, PassProgress, ScrubRecord};
use walbraid_subscriber::store::table_sync::read_unready_progress;

use super::ScrubMemory;
use super::guard::{SNAPSHOT_TIME_MAX, SliceClock, SnapshotGuard};
use super::listing::{DefinitionStamps, read_estimates, read_stamps};
use super::method::TableEffort;
use super::table::{MARKED, MarkChange, PartOutcome, ScrubbedTable, SliceContext};
use crate::command::verify::align::ServerPair;
use crate::command::verify::compare::on_both;
use crate::command::verify::planner::TablePlanner;
use crate::command::verify::record::build_mark;
use crate::servers::session::Session;
use crate::servers::subscriber::marks::read as read_with_pending;

/// No range begins after the snapshots have been open for this long.
const STAGE_TIME: Duration = Duration::from_secs(1);
/// Up to this much of the wait for the consumer counts as work.
const ALIGNMENT_WORK_MAX: Duration = Duration::from_secs(1);
/// The number of tables that one slice can mark.
const SUSPECTS_MAX: usize = 100;

pub(super) struct ScrubSlice<'a> {
    context: SliceContext<'a>,
    memory: &'a mut ScrubMemory,
    planner: TablePlanner<'a>,
    /// In the order of their turns.
    tables: Vec<ScrubbedTable>,
    /// The published tables that the subscriber lacks.
    absent: Vec<TableName>,
    /// The tables with a mark that explains any difference.
    explained: HashSet<TableName>,
    /// The tables that await a copy.
    unready: HashSet<TableName>,
}

impl<'a> ScrubSlice<'a> {
    pub(super) async fn open(
        pair: &'a ServerPair<'a>,
        memory: &'a mut ScrubMemory,
        clock: &'a SliceClock,
        record: &ScrubRecord,
    ) -> Result<Self, Stop> {
        let mut slice = Self {
            context: SliceContext {
                pair,
                guard: SnapshotGuard::prepare(pair, clock).await?,
                pass: record.pass,
                is_whole_deferred: record.is_whole_deferred,
                now: scrubs::read_clock(&pair.control).await?,
                lsn: None,
            },
            planner: TablePlanner::prepare(pair, [&pair.source, &pair.control]).await?,
            memory,
            tables: Vec::new(),
            absent: Vec::new(),
            explained: HashSet::new(),
            unready: HashSet::new(),
        };
        slice.list_tables().await?;
        slice.read_exemptions(&pair.control).await?;
        Ok(slice)
    }

    async fn list_tables(&mut self) -> Result<(), Stop> {
        let pair = self.context.pair;
        let listing = &mut self.memory.listing;
        listing.refresh(pair).await?;
        let estimates =
            on_both(async |side| read_estimates([&pair.source, &pair.control][side]).await).await?;
        let mut records = tables::read(&pair.control, &pair.config.stream).await?;
        let were_short = std::mem::take(&mut listing.short);
        for (place, published) in listing.tables.iter().enumerate() {
            let name = published.name.clone();
            let Some(source) = estimates[0].get(published.publisher_name.publisher_names()) else {
                continue;
            };
            let Some(target) = estimates[1].get(&name) else {
                self.absent
                    .extend((!is_work_table(&name.schema, &name.name)).then_some(name));
                continue;
            };
            let mut record = records.remove(&target.oid).unwrap_or_default();
            let looks_short = target.rows * 2 < source.rows;
            listing.short.extend(looks_short.then_some(target.oid));
            // A table that seems to have lost its rows does not wait for its turn.
            let is_urgent = looks_short && !were_short.contains(&target.oid);
            if is_urgent {
                (record.turn_at, record.pass) = (None, 0);
            }
            let needs_storing = is_urgent || record.advanced_at.is_none();
            record.advanced_at.get_or_insert(self.context.now);
            self.tables.push(ScrubbedTable {
                name,
                oids: [source.oid, target.oid],
                place,
                estimated_rows: source.rows.max(1),
                record,
                needs_storing,
                is_marked: false,
                is_unverified: false,
                mark_change: None,
            });
        }
        self.tables
            .sort_by_cached_key(|one| (one.record.turn_at, !listing.short.contains(&one.oids[1])));
        Ok(())
    }

    async fn read_exemptions(&mut self, subscriber: &Session) -> Result<(), Stop> {
        let stream = &self.context.pair.config.stream;
        self.note_marks(marks::read(subscriber, stream).await?);
        let copies = read_unready_progress(subscriber, stream).await?;
        self.unready
            .extend(copies.into_iter().map(|copy| copy.table));
        Ok(())
    }

    fn note_marks(&mut self, marks: Vec<Mark>) {
        let (mut different, mut unverified) = (HashSet::new(), HashSet::new());
        for mark in marks {
            let tables = match mark.kind() {
                MarkCause::Different => &mut different,
                MarkCause::Unverified => &mut unverified,
                _ => &mut self.explained,
            };
            tables.insert(mark.table);
        }
        for table in &mut self.tables {
            table.is_marked = different.contains(&table.name);
            table.is_unverified = unverified.contains(&table.name);
        }
    }

    /// Returns the OIDs of the tables that differ at one LSN.
    pub(super) async fn find_suspects(&mut self) -> Result<Vec<[u32; 2]>, Stop> {
        let pair = self.context.pair;
        on_both(async |side| {
            pair.sides()[side].begin(None).await?;
            pair.sides()[side].share().await
        })
        .await?;
        let guard = self.context.guard;
        let undecided = guard
            .watch_work(self.compare_tables((0..self.tables.len()).collect()))
            .await?;
        let suspects = guard.watch_work(self.compare_aligned(undecided)).await?;
        for at in &suspects {
            self.tables[*at].record.turn_at = None;
        }
        Ok(suspects
            .iter()
            .take(SUSPECTS_MAX)
            .map(|at| self.tables[*at].oids)
            .collect())
    }

    /// Marks the suspects that differ again. An old snapshot shows its rows through the newest
    /// catalog, so a table counts only if it has kept its definition since before this slice.
    pub(super) async fn confirm_suspects(&mut self, stamps: DefinitionStamps) -> Result<(), Stop> {
        let pair = self.context.pair;
        self.note_marks(Box::pin(read_with_pending(pair.config, &pair.control)).await?);
        let suspects = Vec::from_iter(
            (0..self.tables.len()).filter(|at| stamps.contains_key(&self.tables[*at].oids)),
        );
        let guard = self.context.guard;
        for at in guard.watch_work(self.compare_aligned(suspects)).await? {
            let table = &mut self.tables[at];
            if read_stamps(pair, &[table.oids]).await?.get(&table.oids) == stamps.get(&table.oids) {
                table.leave_out(self.context, MARKED);
                table.mark_change = self.context.lsn.map(MarkChange::Add);
            }
        }
        Ok(())
    }

    async fn compare_aligned(&mut self, queue: Vec<usize>) -> Result<Vec<usize>, Stop> {
        if queue.is_empty() {
            return Ok(queue);
        }
        let pair = self.context.pair;
        let rest = |reason: &str| Stop::new(StopKind::WaitTimedOut, reason);
        let clock = self.context.guard.clock;
        let began = Instant::now();
        clock.allow(pair.options.timeout + SNAPSHOT_TIME_MAX);
        let lsn = Box::pin(pair.align(None)).await;
        clock.allow(SNAPSHOT_TIME_MAX);
        let waited = began.elapsed().saturating_sub(ALIGNMENT_WORK_MAX);
        clock.waited.update(|time| time + waited);
        self.context.lsn =
            Some(lsn.map_err(|stop| rest(stop.detail.as_ref().unwrap_or(&stop.message)))?);
        if pair.is_in_doubt.get() {
            pair.end().await?;
            return Err(rest("a commit may be waiting for a standby"));
        }
        self.read_exemptions(pair.subscriber.main()).await?;
        self.compare_tables(queue).await
    }

    /// Uses the open snapshots, and ends them. Returns the tables that differ, or may differ.
    async fn compare_tables(&mut self, mut queue: Vec<usize>) -> Result<Vec<usize>, Stop> {
        let began = Instant::now();
        let mut outcomes = vec![PartOutcome::Advanced; self.tables.len()];
        for &at in queue
            .iter()
            .take_while(|_| began.elapsed() < STAGE_TIME / 2)
        {
            outcomes[at] = Box::pin(self.take_turn(at)).await?;
        }
        for &at in &queue {
            while outcomes[at] == PartOutcome::Advanced
                && self.tables[at].is_due(self.context)
                && began.elapsed() < STAGE_TIME
            {
                outcomes[at] = Box::pin(self.take_turn(at)).await?;
            }
        }
        self.context.pair.end().await?;
        queue.retain(|at| {
            matches!(
                outcomes[*at],
                PartOutcome::Different | PartOutcome::Undecided
            )
        });
        Ok(queue)
    }

    /// Compares the next part of a table. Fails only if a session is lost.
    async fn take_turn(&mut self, at: usize) -> Result<PartOutcome, Stop> {
        let context = self.context;
        let table = &mut self.tables[at];
        let listing = &self.memory.listing;
        let effort = self.memory.efforts.entry(table.oids[1]).or_default();
        let began = Instant::now();
        table.needs_storing = true;
        let earlier_turn = table.record.turn_at.replace(context.now);
        let compared = async {
            if self.explained.contains(&table.name) {
                return Ok(table.leave_out(context, MARKED));
            }
            if self.unready.contains(&table.name) {
                return Ok(table.leave_out(context, "it was being copied"));
            }
            let Some(planned) = self
                .planner
                .plan_table(&listing.tables[table.place])
                .await?
            else {
                (table.is_marked, table.is_unverified) = (false, false);
                return Ok(table.finish_comparison(context));
            };
            match planned.plan.filter(|plan| plan.oids == table.oids) {
                Some(plan) => {
                    table
                        .compare_part(context, plan, effort, &listing.writers)
                        .await
                }
                None => planned.error.map_or(Ok(PartOutcome::Postponed), Err),
            }
        };
        let outcome = match compared.await {
            Ok(outcome) => outcome,
            Err(stop) => {
                let outcome = table.note_failure(context, effort, &stop, began.elapsed());
                if stop.kind == StopKind::SubscriberShape && outcome == PartOutcome::Postponed {
                    self.memory.listing.expire();
                }
                on_both(async |side| context.pair.sides()[side].main().run("SELECT").await).await?;
                outcome
            }
        };
        // It keeps its place until it has had a turn at one LSN.
        if outcome == PartOutcome::Undecided {
            table.record.turn_at = earlier_turn;
        }
        Ok(outcome)
    }

    pub(super) async fn store_results(mut self) -> Result<(), Stop> {
        let pair = self.context.pair;
        let sql = &pair.control;
        let stream = &pair.config.stream;
        let writer = ScrubTableWriter::prepare(sql, stream).await?;
        sql.run("BEGIN").await?;
        let changed = Vec::from_iter(self.tables.iter_mut().filter(|one| one.needs_storing));
        let stored = try_join_all(
            changed
                .iter()
                .map(|one| writer.store_record(one.oids[1], &one.record)),
        )
        .await?;
        for (table, is_stored) in changed.into_iter().zip(stored) {
            let mark = build_mark(&table.name, "the scrub");
            match table.mark_change {
                _ if !is_stored => table.record = Default::default(),
                Some(MarkChange::Add(lsn)) => {
                    marks::insert(sql, stream, &mark.seen_at(lsn)).await?;
                }
                Some(MarkChange::Clear) => {
                    marks::clear(sql, stream, &mark).await?;
                    let unverified = Mark::with_cause(mark.table, MarkCause::Unverified, "");
                    marks::clear(sql, stream, &unverified).await?;
                }
                None => {}
            }
        }
        let is_finished = !self.tables.iter().any(|one| one.is_due(self.context));
        let compared_at = self
            .tables
            .iter()
            .filter_map(|one| one.record.compared_at)
            .min();
        scrubs::store_coverage(
            sql,
            stream,
            compared_at.filter(|_| is_finished),
            &self.list_omitted(),
        )
        .await?;
        if is_finished {
            let listed = HashSet::<u32>::from_iter(self.tables.iter().map(|one| one.oids[1]));
            let efforts = &mut self.memory.efforts;
            efforts.retain(|relation, _| listed.contains(relation));
            efforts.values_mut().for_each(TableEffort::begin_pass);
            self.memory.listing.expire();
            self.context.pass += 1;
        }
        scrubs::store_pass(sql, stream, self.measure_progress()).await?;
        sql.run("COMMIT").await
    }

    fn measure_progress(&self) -> PassProgress {
        let waiting = self
            .tables
            .iter()
            .filter(|one| one.record.advanced_at.is_some());
        let longest = waiting.min_by_key(|one| one.record.advanced_at);
        PassProgress {
            pass: self.context.pass,
            share: self.estimate_share(),
            waiting_table: longest.map(|one| one.name.to_string()),
            waiting_since: longest.and_then(|one| one.record.advanced_at),
        }
    }

    fn list_omitted(&self) -> Vec<OmittedTable> {
        let omit = |table: &TableName, reason: &str| OmittedTable {
            table: table.to_string(),
            reason: reason.to_owned(),
        };
        let noted = self
            .tables
            .iter()
            .filter_map(|one| Some(omit(&one.name, one.record.note.as_ref()?)));
        let absent = self
            .absent
            .iter()
            .map(|name| omit(name, "the subscriber lacked it in the last pass"));
        let mut omitted = Vec::from_iter(noted.chain(absent));
        omitted.sort();
        omitted
    }

    fn estimate_share(&self) -> f64 {
        let mut done = 0;
        let mut total = 1;
        for table in &self.tables {
            let rows = table.estimated_rows;
            done += if table.is_due(self.context) {
                table.record.position.rows.min(rows)
            } else {
                rows
            };
            total += rows;
        }
        done as f64 / total as f64
    }
}
