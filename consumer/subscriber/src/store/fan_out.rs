//! The state of a subscriber that joins a stream which another subscriber created.
//!
//! Call [`announce`] and [`start`] inside a transaction.

use tokio_postgres::Client;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::chain::Position;
use walbraid_schemas::{Body, Envelope, Lsn};

use crate::store::schema_maps::SchemaClaim;
use crate::store::streams::{self, Stream};

/// The id under which this subscriber joined. `None` if its own setup created the slot.
pub async fn subscriber_id(client: &Client, stream: &str) -> Result<Option<String>, Failure> {
    let sql = "SELECT subscriber_id::text FROM walbraid.streams WHERE stream = $1";
    Ok(client
        .query_opt(sql, &[&stream])
        .await?
        .and_then(|row| row.get(0)))
}

/// Announces the stream as one whose slot this subscriber does not own, and returns its id.
pub async fn announce(client: &Client, stream: &Stream) -> Result<String, Failure> {
    announce_mapped(client, stream, &SchemaClaim::default()).await
}

/// Like [`announce`], with the checks of [`streams::announce_mapped`].
pub async fn announce_mapped(
    client: &Client,
    stream: &Stream,
    claim: &SchemaClaim,
) -> Result<String, Failure> {
    streams::announce_in_transaction(client, stream, claim).await?;
    let sql = "UPDATE walbraid.streams
               SET subscriber_id = coalesce(subscriber_id, gen_random_uuid()), incarnation = $2
               WHERE stream = $1 AND state = 'creating' RETURNING subscriber_id::text";
    let incarnation = uuid::Uuid::from_bytes(stream.incarnation.0);
    Ok(client
        .query_one(sql, &[&stream.name, &incarnation])
        .await?
        .get(0))
}

/// Makes an announced stream ready, with one lane at each position. No position may be above the
/// stream's start.
pub async fn start(
    client: &Client,
    stream: &Stream,
    positions: &[Position],
) -> Result<(), Failure> {
    streams::create_in_transaction(client, stream, positions.len() as u32).await?;
    let sql = "WITH lane AS (UPDATE walbraid.lanes SET applied_lsn = $3, flushed_lsn = $3
                             WHERE stream = $1 AND lane = $2 RETURNING id)
               INSERT INTO walbraid.progress (lane_id, end_lsn, claim_offset)
               SELECT id, $3, $4 FROM lane";
    for (lane, position) in (0_i32..).zip(positions) {
        let lsn = PgLsn::from(position.end_lsn.0);
        client
            .execute(sql, &[&stream.name, &lane, &lsn, &position.claim_offset])
            .await?;
    }
    Ok(())
}

/// Lets a COMMIT or ROLLBACK PREPARED pass without its PREPARE if that precedes the stream's start.
///
/// The subscriber then started from a copy. Taking the copy's snapshot waited for the prepared
/// transaction to end, so the copy has its rows. For a subscriber that starts where the slot
/// began, this changes nothing: the producer writes no PREPARE from before that point. A PREPARE
/// that is in the store is still applied.
pub fn waive_earlier_prepare(record: &mut Envelope, start_lsn: Lsn) {
    if let Body::Part(part) = &mut record.body
        && part.prepare_end_lsn <= start_lsn
    {
        part.prepare_end_lsn = Lsn::INVALID;
    }
}
