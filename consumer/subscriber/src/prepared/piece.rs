//! A stored record of a prepared transaction, with the schemas that no registry has.
//!
//! The engine passes a record to the store as opaque bytes, so its schemas travel in front of it.
//! A record starts with a zero byte, which JSON cannot contain. The store has a column for each.

use bytes::Bytes;
use tokio_postgres::Row;

/// A row of `walbraid.prepared_pieces`.
pub struct StoredPiece {
    /// The record as it was written.
    pub payload: Bytes,
    /// Empty with a registry, and in the rows of earlier releases.
    pub schemas: Vec<String>,
}

impl StoredPiece {
    /// The bytes that the engine must store for a record with these schemas.
    pub fn pack(payload: &Bytes, schemas: &[String]) -> Bytes {
        if schemas.is_empty() {
            return payload.clone();
        }
        let mut packed = schemas.join("\n").into_bytes();
        packed.extend_from_slice(payload);
        packed.into()
    }

    /// The values of the columns `schemas` and `payload`, if the record has schemas.
    pub(super) fn unpack(packed: &[u8]) -> Option<(&[u8], &[u8])> {
        let start = packed.iter().position(|byte| *byte == 0)?;
        (start > 0).then(|| packed.split_at(start))
    }

    pub(super) fn from_row(row: &Row) -> Result<Self, tokio_postgres::Error> {
        let payload: Vec<u8> = row.try_get("payload")?;
        let schemas: Option<&[u8]> = row.try_get("schemas")?;
        let schemas = String::from_utf8_lossy(schemas.unwrap_or_default());
        Ok(Self {
            payload: payload.into(),
            schemas: schemas.lines().map(str::to_owned).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_stored_unchanged_beside_its_schemas() {
        let payload = Bytes::from_static(b"\0\xff\xff\xff\xff\n\0");
        assert_eq!(StoredPiece::pack(&payload, &[]), payload);
        assert_eq!(StoredPiece::unpack(&payload), None);
        let packed = StoredPiece::pack(&payload, &["{}".to_owned(), "[]".to_owned()]);
        assert_eq!(
            StoredPiece::unpack(&packed),
            Some((&b"{}\n[]"[..], &payload[..]))
        );
    }
}
