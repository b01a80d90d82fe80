//! `walbraid.copy_chunks`: the chunks of a table's current copy that are loaded or staged.
//!
//! The statements of [`super::table_sync::steps`] delete them.

use walbraid_reader::error::Failure;
use walbraid_schemas::table_sync::ChunkHeader;

use crate::database::catalog::Session;

/// A stored chunk, without its rows.
#[derive(Clone, Copy, Debug)]
pub struct StoredChunk {
    pub number: u64,
    pub checksum: u64,
}

/// The chunks of a table's copy.
pub async fn list(session: &Session, table_id: i32) -> Result<Vec<StoredChunk>, Failure> {
    let select = "SELECT number, checksum FROM walbraid.copy_chunks_writer WHERE table_id = $1";
    let mut chunks = Vec::new();
    for row in session.query(select, &[&table_id]).await? {
        chunks.push(StoredChunk {
            number: row.try_get::<_, i64>(0)?.cast_unsigned(),
            checksum: row.try_get::<_, i64>(1)?.cast_unsigned(),
        });
    }
    Ok(chunks)
}

/// Records a chunk. `staged` holds its rows, unless they are loaded directly into the table.
pub async fn insert(
    session: &Session,
    table_id: i32,
    header: &ChunkHeader,
    staged: Option<&[u8]>,
) -> Result<(), Failure> {
    let (number, checksum) = (header.number.cast_signed(), header.checksum.cast_signed());
    let insert = "INSERT INTO walbraid.copy_chunks_writer VALUES ($1, $2, $3, $4)";
    session
        .query(insert, &[&table_id, &number, &checksum, &staged])
        .await?;
    Ok(())
}

/// Appends the rows of a staged chunk to `rows`.
pub async fn append_staged(
    session: &Session,
    table_id: i32,
    number: i64,
    rows: &mut Vec<u8>,
) -> Result<(), Failure> {
    let select = "SELECT staged FROM walbraid.copy_chunks_writer
                  WHERE table_id = $1 AND number = $2";
    let chunk = session.query_one(select, &[&table_id, &number]).await?;
    rows.extend_from_slice(chunk.try_get(0)?);
    Ok(())
}
