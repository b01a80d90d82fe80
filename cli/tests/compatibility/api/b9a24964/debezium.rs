//! What release b9a24964 added to `walbraid_debezium`.

use walbraid_schemas as schemas;

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use walbraid_debezium::{
        DecimalMode, EncodeError, EventBuffer, EventFormat, EventHeader, EventSettings,
        EventSource, KafkaEvent, OldRow, RowChange, SnapshotMark, TableEncoder, TransactionEncoder,
        UnknownTypeMode, topic_name,
    };
    aliases! { OldRow = &schemas::OldTuple; }
    calls! { topic_name(&EventSettings, &str, &str) -> String; }
    enumerates! { DecimalMode; Precise, Double, String; _ }
    implements! { DecimalMode; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    enumerates! { EncodeError; NullInRequired { column: String }, Refused(schemas::Stop) }
    implements! {
        EncodeError; Clone, Debug, Display, Eq, From<schemas::Stop>, PartialEq, Send, Sync,
            std::error::Error
    }
    implements! { EventBuffer; Debug, Default, Send, Sync }
    calls! {
        EventBuffer::clear(&mut EventBuffer) -> ();
        EventBuffer::len(&EventBuffer) -> usize;
        EventBuffer::is_empty(&EventBuffer) -> bool;
    }
    opaque_calls! {
        EventBuffer::iter(&EventBuffer) -> ExactSizeIterator<Item = KafkaEvent<'static>>;
    }
    enumerates! { EventFormat; Avro, Json; _ }
    implements! { EventFormat; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    readable! { EventHeader; name: &'static str, value: &[u8] }
    implements! { EventHeader; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    readable! {
        EventSettings; topic_prefix: String, format: EventFormat, decimals: DecimalMode,
            unknown_types: UnknownTypeMode, has_transaction_metadata: bool, has_truncates: bool,
            has_tombstones: bool, is_flattened: bool,
            include_columns: Vec<schemas::pattern::Pattern>,
            exclude_columns: Vec<schemas::pattern::Pattern>,
            key_columns: Vec<schemas::pattern::Pattern>,
            text_columns: Vec<schemas::pattern::Pattern>
    }
    implements! { EventSettings; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    readable! {
        EventSource; xid: u32, commit_lsn: schemas::Lsn, previous_end_lsn: schemas::Lsn,
            end_lsn: schemas::Lsn, commit_time_us: i64, now_us: i64, snapshot: SnapshotMark,
            origin: Option<schemas::Origin>
    }
    implements! { EventSource; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    readable! { KafkaEvent; key: Option<&[u8]>, value: Option<&[u8]>, header: Option<EventHeader> }
    implements! { KafkaEvent; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    enumerates! {
        RowChange; Read { line: &[u8] }, Insert { new: &[u8] }, Update { old: Option<OldRow>,
            new: &[u8] }, Delete { old: OldRow }, Truncate
    }
    implements! { RowChange; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { SnapshotMark; No, First, FirstInTable, Middle, LastInTable, Last }
    implements! { SnapshotMark; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    implements! { TableEncoder; Debug, Send, Sync }
    calls! {
        TableEncoder::new(&schemas::Table, &schemas::table::facts::TableFacts, &EventSettings)
            -> Result<TableEncoder, schemas::Stop>;
        TableEncoder::topic(&TableEncoder) -> &str;
        TableEncoder::avro_name(&TableEncoder) -> &str;
        TableEncoder::key_schema(&TableEncoder) -> Option<&str>;
        TableEncoder::value_schema(&TableEncoder) -> Option<&str>;
        TableEncoder::set_schema_ids(&mut TableEncoder, u32, u32) -> ();
        TableEncoder::encode(&mut TableEncoder, RowChange, &EventSource,
            Option<&mut TransactionEncoder>, &mut EventBuffer) -> Result<(), EncodeError>;
    }
    opaque_calls! { TableEncoder::key_columns(&TableEncoder) -> Iterator<Item = &'static str>; }
    implements! { TransactionEncoder; Debug, Send, Sync }
    calls! {
        TransactionEncoder::new(&EventSettings) -> TransactionEncoder;
        TransactionEncoder::topic(&TransactionEncoder) -> &str;
        TransactionEncoder::key_schema(&TransactionEncoder) -> Option<&str>;
        TransactionEncoder::value_schema(&TransactionEncoder) -> Option<&str>;
        TransactionEncoder::set_schema_ids(&mut TransactionEncoder, u32, u32) -> ();
        TransactionEncoder::begin(&mut TransactionEncoder, &EventSource, &mut EventBuffer) -> ();
        TransactionEncoder::end(&mut TransactionEncoder, &EventSource, &mut EventBuffer) -> ();
    }
    enumerates! { UnknownTypeMode; Stop, Omit, Bytes, Text; _ }
    implements! { UnknownTypeMode; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
};
