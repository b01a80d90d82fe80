//! The statements with which `setup` continues a stream in a topic on another Kafka cluster.

use tokio_postgres::Client;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::chain::Position;

/// Replaces the progress of each lane. The caller holds the lanes' locks in a transaction, and no
/// transaction of a lane ends between its position and `quiet_until`.
pub async fn replace_positions(
    client: &Client,
    stream: &str,
    positions: &[Position],
    quiet_until: Lsn,
) -> Result<(), Failure> {
    let replace = "
        WITH moved AS (
            UPDATE walbraid.lanes SET applied_lsn = $3, flushed_lsn = $3, quiet_until_lsn = $5
            WHERE stream = $1 AND lane = $2 RETURNING id
        ), former AS (DELETE FROM walbraid.progress WHERE lane_id IN (TABLE moved))
        INSERT INTO walbraid.progress (lane_id, end_lsn, claim_offset)
        SELECT id, $3::pg_lsn, $4::int8 FROM moved";
    let quiet_until = PgLsn::from(quiet_until.0);
    for (lane, position) in (0_i32..).zip(positions) {
        let end = PgLsn::from(position.end_lsn.0);
        let claim = position.claim_offset;
        client
            .execute(replace, &[&stream, &lane, &end, &claim, &quiet_until])
            .await?;
    }
    Ok(())
}

/// Records that `setup` did not create the topic, so that `teardown` keeps it.
pub async fn disown_topic(client: &Client, stream: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET topic_made = false WHERE stream = $1";
    client.execute(update, &[&stream]).await?;
    Ok(())
}
