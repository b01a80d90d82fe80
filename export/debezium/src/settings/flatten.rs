//! The options of flattened events, which are those of Debezium's `ExtractNewRecordState`.

/// The `export.flatten_*` keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlattenSettings {
    /// The event of a DELETE.
    pub deletes: FlatDeletes,
    /// The fields of the envelope that follow the row's own.
    pub fields: Vec<AddedField>,
    /// The fields of the envelope that become headers.
    pub headers: Vec<AddedField>,
}

/// The flattened event of a DELETE.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FlatDeletes {
    /// A record without a value.
    #[default]
    Tombstone,
    /// The old row. All rows then have the field `__deleted`.
    Rewrite,
    /// No event.
    Drop,
}

/// A field of the envelope, under the name that it has in a flattened event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddedField {
    pub(crate) field: EnvelopeField,
    /// The name of the added field or header.
    pub name: String,
}

/// A field of the envelope that has a single value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EnvelopeField {
    Operation,
    /// The time of the event, in units of this many nanoseconds.
    EventTime(i64),
    /// The time of the commit, in units of this many nanoseconds.
    CommitTime(i64),
    Version,
    Connector,
    Prefix,
    Snapshot,
    Database,
    Sequence,
    Schema,
    Table,
    Xid,
    Lsn,
    Xmin,
    Origin,
    OriginLsn,
    TransactionId,
    TotalOrder,
    TableOrder,
}

/// A name without its block means the first field that has it.
const FIELD_PATHS: &[(&str, EnvelopeField)] = &[
    ("op", EnvelopeField::Operation),
    ("ts_ms", EnvelopeField::EventTime(1_000_000)),
    ("ts_us", EnvelopeField::EventTime(1_000)),
    ("ts_ns", EnvelopeField::EventTime(1)),
    ("source.ts_ms", EnvelopeField::CommitTime(1_000_000)),
    ("source.ts_us", EnvelopeField::CommitTime(1_000)),
    ("source.ts_ns", EnvelopeField::CommitTime(1)),
    ("source.version", EnvelopeField::Version),
    ("source.connector", EnvelopeField::Connector),
    ("source.name", EnvelopeField::Prefix),
    ("source.snapshot", EnvelopeField::Snapshot),
    ("source.db", EnvelopeField::Database),
    ("source.sequence", EnvelopeField::Sequence),
    ("source.schema", EnvelopeField::Schema),
    ("source.table", EnvelopeField::Table),
    ("source.txId", EnvelopeField::Xid),
    ("source.lsn", EnvelopeField::Lsn),
    ("source.xmin", EnvelopeField::Xmin),
    ("source.origin", EnvelopeField::Origin),
    ("source.origin_lsn", EnvelopeField::OriginLsn),
    ("transaction.id", EnvelopeField::TransactionId),
    ("transaction.total_order", EnvelopeField::TotalOrder),
    (
        "transaction.data_collection_order",
        EnvelopeField::TableOrder,
    ),
];

impl AddedField {
    /// Reads `FIELD` or `FIELD=NAME`. By default, `source.lsn` gets the name `__source_lsn`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(2, '=').map(str::trim);
        let path = parts.next()?;
        let is_meant = |known: &str| known == path || known.rsplit('.').next() == Some(path);
        let field = FIELD_PATHS.iter().find(|(known, _)| is_meant(known))?.1;
        let default_name = || format!("__{}", path.replace('.', "_"));
        let name = parts.next().map_or_else(default_name, str::to_owned);
        (!name.is_empty()).then_some(Self { field, name })
    }
}
