//! The publisher's scheduled jobs that a cutover has deactivated: a column of `walbraid.streams`.

use tokio_postgres::Client;
use walbraid_reader::error::Failure;

use crate::store::schema;

/// The jobs' IDs on the publisher.
pub async fn read(client: &Client, stream: &str) -> Result<Vec<i64>, Failure> {
    if !schema::is_installed(client).await? {
        return Ok(Vec::new());
    }
    let select =
        "SELECT ARRAY(SELECT unnest(paused_jobs) FROM walbraid.streams WHERE stream = $1) AS ids";
    Ok(client.query_one(select, &[&stream]).await?.try_get("ids")?)
}

pub async fn write(client: &Client, stream: &str, ids: &[i64]) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET paused_jobs = $2 WHERE stream = $1";
    client.execute(update, &[&stream, &ids]).await?;
    Ok(())
}
