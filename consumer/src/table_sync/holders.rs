//! Distinguishes a lane that has paused for a table copy or a repair from one without a consumer.

use std::time::Duration;

use walbraid_reader::error::Failure;
use walbraid_subscriber::database::holder::{Holder, holders, waiting_holders};
use walbraid_subscriber::store::lanes::copies::may_be_paused;
use walbraid_wire::Sql;

const RETRIES: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The sessions that hold the stream's lanes or wait at their stops, in the order of the lanes.
/// Waits up to a second for paused lanes to resume.
pub async fn settled_holders(sql: &Sql, stream: &str) -> Result<Vec<Holder>, Failure> {
    let mut found = waiting_holders(sql, stream).await?;
    found.extend(await_holders(sql, stream).await?);
    found.sort_by_key(|holder| holder.lane);
    Ok(found)
}

async fn await_holders(sql: &Sql, stream: &str) -> Result<Vec<Holder>, Failure> {
    for _ in 0..RETRIES {
        let found = holders(sql, stream).await?;
        let held: Vec<i64> = found.iter().map(|holder| holder.lane.into()).collect();
        if !may_be_paused(sql, stream, &held).await? {
            return Ok(found);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    holders(sql, stream).await
}
