//! Tells real differences from the subscriber's own writes in a two-way stream.
//!
//! Such a write is a difference until the opposite stream has delivered it. The rows that differ
//! are therefore compared again at later LSNs. A row is cleared only once it was seen to be equal.

use std::collections::HashSet;
use std::time::Duration;

use walbraid_schemas::Stop;

use super::align::ServerPair;
use super::outcome::{VerifyOutcome, VerifyStatus};
use super::recheck::{self, BATCH_ROWS};

const PAUSE: Duration = Duration::from_millis(500);
const ROUNDS_MAX: u32 = 60;
/// The search ends after this many consecutive rounds that clear no row.
const IDLE_ROUNDS_MAX: u32 = 10;

/// Removes the differences that disappear by themselves.
pub(super) async fn clear(pair: &ServerPair<'_>, tables: &mut [VerifyOutcome]) -> Result<(), Stop> {
    let is_suspect = |table: &VerifyOutcome| {
        table.status == VerifyStatus::Different && table.comparison.can_be_rechecked()
    };
    let mut idle_rounds = 0;
    for round in 0..ROUNDS_MAX {
        if idle_rounds == IDLE_ROUNDS_MAX || !tables.iter().any(is_suspect) {
            break;
        }
        if round == 0 {
            tracing::info!("checking whether the differences are changes in flight");
        }
        tokio::time::sleep(PAUSE).await;
        idle_rounds += 1;
        pair.align(None).await?;
        for table in tables.iter_mut().filter(|table| is_suspect(table)) {
            if clear_table(pair, table).await? {
                idle_rounds = 0;
            }
        }
        pair.end().await?;
    }
    pair.meter.finish();
    Ok(())
}

/// Returns whether a difference has disappeared.
async fn clear_table(pair: &ServerPair<'_>, table: &mut VerifyOutcome) -> Result<bool, Stop> {
    let Some(plan) = &table.plan else {
        return Ok(false);
    };
    let mut remaining = HashSet::new();
    for batch in table.comparison.differences.chunks(BATCH_ROWS) {
        let Some(differences) = recheck::rows(pair, plan, batch).await? else {
            return Ok(false);
        };
        remaining.extend(differences.iter().map(|one| one.key_hash));
    }
    let (mut found, before) = (std::mem::take(&mut table.comparison), table.in_flight);
    for cleared in found
        .differences
        .extract_if(.., |one| !remaining.contains(&one.key_hash))
    {
        found.counts[cleared.kind as usize] -= cleared.count;
        table.in_flight += cleared.count;
    }
    table.record(found);
    Ok(table.in_flight > before)
}
