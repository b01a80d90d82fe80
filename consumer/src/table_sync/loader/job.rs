//! One step of a table's copy, run on one session.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::table_sync::{Chunk, TableCopy};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::sequences;
use walbraid_subscriber::store::table_sync::horizon::CopyHorizon;

use super::context::LoaderContext;
use super::ddl_order::{self, StatementGroup};
use super::load::{self, TableLoad};
use super::plan::LoadPlan;
use super::replay::TableReplay;
use super::sessions::LoaderSession;
use super::store::SyncRow;

/// A step. Of one table's steps, only chunks and groups of statements run concurrently.
pub(super) enum LoadJob {
    Begin(Arc<TableCopy>),
    /// A large chunk has a permit.
    Chunk(Arc<LoadPlan>, Chunk, Option<OwnedSemaphorePermit>),
    Complete(TableLoad),
    BuildIndexes,
    RunGroup(StatementGroup),
    RaiseSequences,
    CatchUp(Box<TableReplay>, Lsn),
}

/// The result of a step that committed.
pub(super) enum LoadOutcome {
    Begun(TableLoad, Lsn),
    Chunk {
        was_large: bool,
    },
    Completed(Option<CopyHorizon>),
    /// The copy would have destroyed another writer's data, and was given up. The parked changes
    /// from this LSN on are applied.
    Withheld(Lsn),
    /// These must run before the table's other statements.
    GroupsDue(Vec<StatementGroup>),
    GroupEnded,
    IndexesBuilt,
    SequencesRaised,
    Replayed {
        replay: Box<TableReplay>,
        has_caught_up: bool,
    },
}

/// The session and the table of a step that loads rows.
#[derive(Clone, Copy)]
pub(super) struct StepContext<'a> {
    pub(super) session: &'a Session,
    pub(super) loader: &'a LoaderContext,
    pub(super) row: &'a SyncRow,
}

impl LoadJob {
    /// Runs the step. After an error the session must be discarded: a COPY that is refused at its
    /// start leaves the client out of step with the server.
    pub(super) async fn run(
        self,
        both: &mut LoaderSession,
        context: &LoaderContext,
        row: &SyncRow,
    ) -> Result<LoadOutcome, Failure> {
        let session = &both.sql;
        let step = StepContext {
            session,
            loader: context,
            row,
        };
        Ok(match self {
            Self::Begin(copy) => load::begin(step, &copy).await?,
            Self::Chunk(plan, chunk, permit) => {
                load::chunk(step, &plan, chunk).await?;
                LoadOutcome::Chunk {
                    was_large: permit.is_some(),
                }
            }
            Self::Complete(loaded) => {
                let outcome = load::complete(step, &loaded).await?;
                if !row.has_ddl {
                    load::analyze(step).await;
                }
                outcome
            }
            Self::BuildIndexes => {
                let groups = ddl_order::advance(session, context, Some(&row.name)).await?;
                if !groups.is_empty() {
                    return Ok(LoadOutcome::GroupsDue(groups));
                }
                load::analyze(step).await;
                LoadOutcome::IndexesBuilt
            }
            Self::RunGroup(ids) => {
                ddl_order::run_group(session, context, &ids, true).await?;
                LoadOutcome::GroupEnded
            }
            Self::RaiseSequences => {
                sequences::raise_past_copy(session, &row.name).await?;
                LoadOutcome::SequencesRaised
            }
            Self::CatchUp(mut replay, reached) => {
                let has_caught_up = replay.catch_up(both, context, reached).await?;
                LoadOutcome::Replayed {
                    replay,
                    has_caught_up,
                }
            }
        })
    }
}
