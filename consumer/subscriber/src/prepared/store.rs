//! Reads a prepared transaction back from the store when its COMMIT PREPARED arrives.

pub mod watch;

use walbraid_apply::transaction::prepared::Wanted;
use walbraid_apply::transaction::unit::Ending;
use walbraid_reader::error::Failure;
use walbraid_wire::Sql;

use crate::prepared::piece::StoredPiece;
use crate::prepared::statements::StoreStatements;

/// What the store has of a prepared transaction.
pub enum PreparedLookup {
    /// It is there, in so many records.
    Prepared { pieces: u32 },
    /// It is not; what is, in a sentence.
    Other(String),
    /// Some of its records are not there, in a sentence.
    Torn(String),
}

/// Looks for a prepared transaction.
pub async fn find(sql: &Sql, lane_id: i32, wanted: &Wanted) -> Result<PreparedLookup, Failure> {
    let statements = StoreStatements::new(lane_id, sql.server_encoding());
    let count = statements.count_pieces(&wanted.gid, wanted.xid);
    if let Some(row) = count.run(sql).await?.pop() {
        let (pieces, there): (i32, i64) = (row.try_get(0)?, row.try_get(1)?);
        return Ok(match i64::from(pieces) == there && pieces > 0 {
            true => PreparedLookup::Prepared {
                pieces: pieces.unsigned_abs(),
            },
            false => {
                PreparedLookup::Torn(format!("Only {there} of its {pieces} records are stored."))
            }
        });
    }
    let row = statements.describe(&wanted.gid).run(sql).await?.pop();
    let description = row.map(|row| row.try_get(0)).transpose()?;
    Ok(PreparedLookup::Other(description.unwrap_or_default()))
}

/// The next records of a prepared transaction, from the one of that number on.
pub async fn read(
    sql: &Sql,
    lane_id: i32,
    gid: &str,
    from: u32,
) -> Result<Vec<StoredPiece>, Failure> {
    let statements = StoreStatements::new(lane_id, sql.server_encoding());
    let rows = statements.read_pieces(gid, from).run(sql).await?;
    rows.iter()
        .map(|row| Ok(StoredPiece::from_row(row)?))
        .collect()
}

/// Replaces a transaction's records by its applied marker, in the caller's transaction.
pub async fn mark_applied(
    sql: &Sql,
    lane_id: i32,
    wanted: &Wanted,
    ending: &Ending,
) -> Result<(), Failure> {
    let statements = StoreStatements::new(lane_id, sql.server_encoding());
    let commit = statements.commit(&wanted.gid, wanted.xid, Some(ending));
    Ok(commit.run(sql).await.map(drop)?)
}
