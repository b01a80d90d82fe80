//! Applies a loaded table's parked changes in commit order, and deletes them in the same
//! transaction. The snapshot holds every transaction that commits below its LSN.
//!
//! After a merge, earlier changes are applied too (see `merge`). In a mesh, each transaction
//! commits by itself with its original time, against which the changes of other nodes compete.
//!
//! Conflict rules apply as in the lanes. A conflict that would stop a lane fails the copy.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio_postgres::types::PgLsn;
use walbraid_apply::binding::Builder;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::unpack_parked;
use walbraid_schemas::{Change, Lsn, StopKind, Table};

use super::context::LoaderContext;
use super::horizon::CopyHorizon;
use super::pipeline::ChangePipeline;
use super::plan;
use super::sessions::redact;
use crate::config::OnMissing;
use crate::control::state::time_of;
use crate::error::Failure;
use crate::subscriber::catalog::Session;
use crate::subscriber::target::set_handling;
use crate::table_sync::writers::has_conflict_rules;

/// Starts a transaction in which rows are found by index, as in an apply session.
pub(super) const BEGIN: &str = "BEGIN; SET LOCAL enable_seqscan = off";

/// How long one table may keep a session before others get their turn.
const TURN: Duration = Duration::from_millis(700);

/// The end of the next batch of whole transactions.
const BATCH_END: &str = "
SELECT commit_lsn FROM walbraid.parked_writer
WHERE table_id = $1 AND commit_lsn >= $2 AND commit_lsn < $3
ORDER BY commit_lsn OFFSET 500 LIMIT 1";

/// The next rows, up to about 2 MB.
const PAGE: &str = "
SELECT commit_lsn, position, definition, changes
FROM (SELECT *, sum(length(changes)) OVER (ORDER BY commit_lsn, position) - length(changes) AS sent
      FROM (SELECT * FROM walbraid.parked_writer
            WHERE table_id = $1 AND (commit_lsn, position) > ($2, $3) AND commit_lsn < $4
            ORDER BY commit_lsn, position LIMIT 512) page) sized
WHERE sent < 2000000 ORDER BY commit_lsn, position";

const DELETE: &str = "
DELETE FROM walbraid.parked_writer WHERE table_id = $1 AND commit_lsn >= $2 AND commit_lsn < $3";

const STAMP: &str = "
WITH applied AS (
    DELETE FROM walbraid.parked_writer WHERE table_id = $1 AND commit_lsn = $2)
SELECT FROM pg_replication_origin_xact_setup('0/0', $3)";

const CUSTOM_PLANS: &str = "SET LOCAL plan_cache_mode = force_custom_plan";

/// The replay of one table.
#[derive(Debug)]
pub(super) struct TableReplay {
    table_id: i32,
    snapshot_lsn: Lsn,
    /// Changes from this commit time on are applied even if the snapshot holds them.
    replay_from: Option<SystemTime>,
    /// Whether [`Self::apply`] commits each transaction with its original time.
    pub(super) keeps_times: bool,
    /// Nothing is parked below this LSN.
    cleared: Lsn,
    mappings: HashMap<i64, Arc<Mapped>>,
}

impl TableReplay {
    pub(super) fn new(table_id: i32, snapshot_lsn: Lsn, horizon: Option<CopyHorizon>) -> Self {
        Self {
            table_id,
            snapshot_lsn,
            replay_from: horizon.and_then(|horizon| horizon.replay_from),
            keeps_times: horizon.is_some_and(|horizon| horizon.has_peers),
            cleared: Lsn(0),
            mappings: HashMap::new(),
        }
    }

    /// Applies changes below `reached` for one turn. Returns true if the turn was enough.
    pub(super) async fn catch_up(
        &mut self,
        session: &Session,
        context: &LoaderContext,
        reached: Lsn,
    ) -> Result<bool, Failure> {
        let began = Instant::now();
        while self.cleared < reached && began.elapsed() < TURN {
            session.batch_execute(BEGIN).await?;
            let (from, to) = (self.start(), PgLsn::from(reached.0));
            let end = match session
                .query(BATCH_END, &[&self.table_id, &from, &to])
                .await?
                .first()
            {
                Some(row) => Lsn(u64::from(row.try_get::<_, PgLsn>(0)?) + 1),
                None => reached,
            };
            self.apply(session, context, end).await?;
            session.batch_execute("COMMIT").await.map_err(redact)?;
            self.cleared = end;
        }
        Ok(began.elapsed() < TURN)
    }

    fn start(&self) -> PgLsn {
        let first = Some(self.snapshot_lsn).filter(|_| self.replay_from.is_none());
        self.cleared.max(first.unwrap_or_default()).0.into()
    }

    /// Applies and deletes the changes below `end`, in the caller's transaction. With
    /// `keeps_times`, it commits that transaction and leaves another one open.
    pub(super) async fn apply(
        &mut self,
        session: &Session,
        context: &LoaderContext,
        end: Lsn,
    ) -> Result<(), Failure> {
        let (mut lsn, mut position, end) = (self.start(), -1_i64, PgLsn::from(end.0));
        let mut builder = Builder::new(false).for_version(session.server_version().major);
        let mut pipeline = ChangePipeline::new(session);
        let mut narrowed: HashMap<i64, BTreeSet<usize>> = HashMap::new();
        // With `keeps_times`, the commit LSN and time of the changes that are not committed yet.
        let mut open: Option<(PgLsn, SystemTime)> = None;
        loop {
            let page = session
                .query(PAGE, &[&self.table_id, &lsn, &position, &end])
                .await?;
            if page.is_empty() {
                break;
            }
            for row in page {
                (lsn, position) = (row.try_get(0)?, row.try_get(1)?);
                let packed: Vec<u8> = row.try_get(3)?;
                let parked = unpack_parked(packed.into()).ok_or_else(damaged)?;
                let time = time_of(parked.commit_time_us);
                if Lsn(lsn.into()) < self.snapshot_lsn && Some(time) < self.replay_from {
                    continue;
                }
                if let Some(done) = open.take_if(|(open, _)| *open != lsn) {
                    self.mark(session, context, &mut pipeline, &mut narrowed, done.0)
                        .await?;
                    self.commit_as(session, done).await?;
                }
                open = self.keeps_times.then_some((lsn, time));
                let definition = row.try_get(2)?;
                let mapped = match self.mappings.entry(definition) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        pipeline.finish().await?;
                        new.insert(map(session, context, self.table_id, definition).await?)
                    }
                };
                if mapped.relation().hindrances.many_partitions && pipeline.is_unused() {
                    session.batch_execute(CUSTOM_PLANS).await?;
                }
                let source = (parked.xid, Lsn(lsn.into()), parked.commit_time_us);
                for change in parked.changes {
                    if let Change::Insert { new, .. } | Change::Update { new, .. } = &change {
                        narrowed
                            .entry(definition)
                            .or_default()
                            .extend(mapped.narrowed(new));
                    }
                    pipeline
                        .change(&mut builder, &change, mapped, source)
                        .await?;
                }
            }
            pipeline.finish().await?;
        }
        self.mark(session, context, &mut pipeline, &mut narrowed, lsn)
            .await?;
        if let Some(done) = open {
            self.commit_as(session, done).await?;
        }
        session
            .query(
                DELETE,
                &[&self.table_id, &PgLsn::from(self.cleared.0), &end],
            )
            .await?;
        Ok(())
    }

    /// Awaits the changes up to `lsn`, and marks the table for what they could not apply.
    async fn mark(
        &self,
        session: &Session,
        context: &LoaderContext,
        pipeline: &mut ChangePipeline<'_>,
        narrowed: &mut HashMap<i64, BTreeSet<usize>>,
        lsn: PgLsn,
    ) -> Result<(), Failure> {
        let stream = &context.stream.name;
        pipeline.finish().await?;
        if let Some(mapped) = self.mappings.values().next() {
            pipeline
                .report_missing(stream, mapped.table(), Lsn(lsn.into()))
                .await?;
        }
        for (definition, places) in std::mem::take(narrowed) {
            plan::mark_narrowed(session, stream, &self.mappings[&definition], places).await?;
        }
        Ok(())
    }

    /// Commits the parked transaction with this commit LSN and time, and begins the next.
    async fn commit_as(
        &self,
        session: &Session,
        (lsn, time): (PgLsn, SystemTime),
    ) -> Result<(), Failure> {
        session.query(STAMP, &[&self.table_id, &lsn, &time]).await?;
        let is_wide = |mapped: &Arc<Mapped>| mapped.relation().hindrances.many_partitions;
        let plans = if self.mappings.values().any(is_wide) {
            CUSTOM_PLANS
        } else {
            ""
        };
        let next = format!("COMMIT; {BEGIN}; {plans}");
        session.batch_execute(&next).await.map_err(redact)
    }
}

async fn map(
    session: &Session,
    context: &LoaderContext,
    table_id: i32,
    definition: i64,
) -> Result<Arc<Mapped>, Failure> {
    let select = "SELECT avro FROM walbraid.parked_definitions_writer
                  WHERE table_id = $1 AND definition = $2";
    let rows = session.query(select, &[&table_id, &definition]).await?;
    let avro = String::from_utf8_lossy(rows.first().ok_or_else(damaged)?.try_get(0)?);
    let table = Table::from_avro(&avro).map_err(|_| damaged())?;
    let (config, options) = (&context.config, &context.options);
    let is_guarded = has_conflict_rules(options, &table.schema, &table.name)
        || matches!(config.apply.on_missing, OnMissing::Error);
    let mapped = plan::map(session, context, Arc::new(table)).await?;
    if is_guarded {
        set_handling(session, config, options, &mapped).await?;
    }
    Ok(mapped)
}

fn damaged() -> Failure {
    Failure::definite(
        StopKind::Undecodable,
        "a parked change is damaged".to_owned(),
    )
}
