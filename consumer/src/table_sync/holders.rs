//! Distinguishes a lane that has paused for a table copy or a repair from one without a consumer.

use std::time::Duration;

use walbraid_reader::error::Failure;
use walbraid_subscriber::database::holder::{Holder, holders, waiting_holders};
use walbraid_subscriber::store::schema::{self, SchemaFeature};
use walbraid_wire::Sql;

const RETRIES: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Lanes other than `$2` that were running a moment ago, during or just after a copy.
const MAY_BE_PAUSED: &str = "
SELECT FROM walbraid.lanes
WHERE stream = $1 AND lane <> ALL ($2::int8[]) AND state = 'running'
  AND updated_at > now() - interval '5 s'
  AND EXISTS (SELECT FROM walbraid.table_sync
              WHERE stream = $1 AND (state <> 'ready' OR finished_at > now() - interval '5 s'))";

/// The sessions that hold the stream's lanes or wait at their stops, in the order of the lanes.
/// Waits up to a second for paused lanes to resume.
pub async fn settled_holders(sql: &Sql, stream: &str) -> Result<Vec<Holder>, Failure> {
    let mut found = waiting_holders(sql, stream).await?;
    found.extend(await_holders(sql, stream).await?);
    found.sort_by_key(|holder| holder.lane);
    Ok(found)
}

async fn await_holders(sql: &Sql, stream: &str) -> Result<Vec<Holder>, Failure> {
    if schema::supports(sql, SchemaFeature::TableSync).await? {
        for _ in 0..RETRIES {
            let found = holders(sql, stream).await?;
            let held: Vec<i64> = found.iter().map(|holder| holder.lane.into()).collect();
            if sql.execute(MAY_BE_PAUSED, &[&stream, &held]).await? == 0 {
                return Ok(found);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    holders(sql, stream).await
}
