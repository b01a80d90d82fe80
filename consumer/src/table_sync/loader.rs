//! Loads table copies. The loader runs beside lane 0 and has no connection while it is idle.
//!
//! A table passes through these steps, each of which commits on the subscriber:
//!
//! 1. The lanes pause and resume with the table's changes parked (`table_sync::gate`).
//! 2. The producer is asked for a copy (`feed`). Its snapshot is therefore later than every change
//!    that was applied instead of parked.
//! 3. Each chunk is loaded or staged together with its number (`load`). Staged chunks replace the
//!    table's rows in one transaction. An automatic copy spares the subscriber's own (`kept_rows`).
//! 4. Deferred indexes are built (`ddl_order`). An engine applies the changes after the snapshot
//!    (`parked`, `replay`), until few are left or their number stops falling (`backlog`).
//! 5. The lanes pause, the last parked changes are applied, and the table is ready (`handover`).
//!
//! In two-way replication, step 2 waits for the other streams (`horizon`), and step 3 keeps the
//! newer writes of other nodes (`merge`).
//!
//! `coordinator` chooses the next step. After a temporary error, it starts again from the stored
//! state. A permanent error fails only that table's copy, which is retried with a new snapshot.
//! A promotion ends all copies in another way (`finish`).

mod backlog;
mod context;
mod coordinator;
mod ddl;
mod ddl_order;
mod feed;
mod finish;
mod generated;
mod handover;
mod horizon;
mod job;
mod kept_rows;
mod load;
mod merge;
mod own_columns;
mod parked;
mod plan;
mod refreshes;
mod repair;
mod replay;
mod sessions;
mod store;
mod table;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

pub(crate) use self::context::LoaderContext;
use self::coordinator::LoadCoordinator;
use self::ddl::FailedDdlRetry;
pub use self::finish::EndedCopy;
pub(crate) use self::finish::finish_copies;
pub(crate) use self::kept_rows::{ParkedOutcome, apply_parked};
pub(crate) use self::plan::mark_narrowed;
use walbraid_reader::error::{Failure, Retry, in_time};

/// The pause after a permanent error that affects all tables, such as a missing Kafka ACL.
const BLOCKED_PAUSE: Duration = Duration::from_secs(10);

/// Works whenever `wake` is notified. It may be dropped at any point.
pub(crate) async fn run(context: LoaderContext, wake: Arc<Notify>) -> ! {
    let context = Arc::new(context);
    tokio::select! {
        never = load_copies(&context, &wake) => never,
        never = feed::request_inventories(&context) => never,
    }
}

async fn load_copies(context: &Arc<LoaderContext>, wake: &Notify) -> ! {
    let mut retry = Retry::new("copying tables");
    let mut is_first = true;
    let mut failed_ddl = FailedDdlRetry::default();
    loop {
        tokio::select! {
            () = wake.notified() => {}
            () = failed_ddl.wait() => {}
        }
        let attempt = async {
            let coordinator = LoadCoordinator::open(context, is_first).await?;
            is_first = false;
            coordinator.run(&mut retry, &mut failed_ddl).await
        };
        match Box::pin(attempt).await {
            Ok(()) => retry.worked(),
            Err(Failure::Fenced | Failure::Shutdown) => {}
            Err(Failure::Transient(transient)) => {
                tokio::time::sleep(retry.failed(&transient)).await;
            }
            Err(Failure::Definite(stop)) => {
                tracing::error!(
                    event = "table_copy_failed",
                    hint = stop.hint,
                    "cannot copy tables: {}",
                    stop.message
                );
                let stored = store::fail_all(context, &stop);
                // The error is in the log even if it cannot be stored.
                let _ = in_time(context.answer_limit(), stored).await;
                tokio::time::sleep(BLOCKED_PAUSE).await;
            }
        }
    }
}
