//! What release b9a24964 added to `walbraid_schemas`.

use walbraid_consumer as consumer;
use walbraid_schemas as schemas;

const _: () = {
    use walbraid_schemas::{Heartbeat, Notice, Stop, Table};
    constructible! { Heartbeat; }
    implements! { Notice; From<&'static Stop> }
    calls! {
        Table::to_avro_with_facts(&Table, &schemas::table::facts::TableFacts) -> String;
        Table::find_facts(&Table, &str) -> Option<schemas::table::facts::TableFacts>;
    }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use walbraid_schemas::ddl::{
        CAPTURE_SCHEMA, ChangeSubject, CommandReport, DescriptionReason, EarlyRows, FORMAT,
        ObjectAddress, ObjectDescription, ObjectDrop, ObjectRename, PREFIX, PublicationCoverage,
        PublicationMove, RewriteChecksum, SchemaChange,
    };
    aliases! { ObjectAddress = (u32, u32, i32); }
    constants! {
        CAPTURE_SCHEMA: &str;
        FORMAT: u32;
        PREFIX: &str;
    }
    readable! {
        ChangeSubject; kind: String, schema: String, name: String, arguments: Option<String>,
            owner: String, is_superuser: bool, is_new: bool, is_needed: bool, is_partitioned: bool,
            is_unlogged: bool, coverage: Vec<PublicationCoverage>,
            former_coverage: Vec<PublicationCoverage>,
            target: Option<schemas::inventory::TableName>,
            former_target: Option<schemas::inventory::TableName>, moves: Option<PublicationMove>,
            drops: Vec<ObjectDrop>, renames: Vec<ObjectRename>, objects: Vec<ObjectDescription>,
            checksum: Option<RewriteChecksum>
    }
    implements! {
        ChangeSubject; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! {
        ChangeSubject::table_name(&ChangeSubject) -> schemas::inventory::TableName;
        ChangeSubject::is_table(&ChangeSubject) -> bool;
        ChangeSubject::is_dropped(&ChangeSubject) -> bool;
    }
    readable! {
        CommandReport; object: String, is_compared: bool, reason: Option<String>,
            coverage: Option<Vec<PublicationCoverage>>
    }
    implements! {
        CommandReport; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    enumerates! { DescriptionReason; New, Changed, Needed; _ }
    implements! {
        DescriptionReason; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    enumerates! { EarlyRows; Query, Script; _ }
    implements! {
        EarlyRows; Clone, Copy, Debug, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        ObjectDescription; reason: DescriptionReason, kind: String, address: ObjectAddress,
            parent: Option<ObjectAddress>, schema: String, name: String, facts: BTreeMap<String,
            String>, notes: BTreeMap<String, String>, needs: Vec<ObjectAddress>,
            columns: Vec<String>, calls: Vec<String>, references: Option<Vec<PublicationCoverage>>
    }
    implements! {
        ObjectDescription; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        ObjectDrop; kind: String, part: Option<String>, identity: Option<String>, is_implied: bool
    }
    implements! {
        ObjectDrop; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        ObjectRename; kind: String, schema: Option<String>, from: String, to: String,
            is_implied: bool
    }
    implements! {
        ObjectRename; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        PublicationCoverage; name: String, level: u32, root: Option<schemas::inventory::TableName>,
            columns: Option<Vec<String>>, is_filtered: bool
    }
    implements! {
        PublicationCoverage; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    enumerates! { PublicationMove; Joins, Leaves; _ }
    implements! {
        PublicationMove; Clone, Copy, Debug, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! { RewriteChecksum; columns: Vec<String>, changed: Vec<String>, sum: Option<String> }
    implements! {
        RewriteChecksum; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        SchemaChange; format: u32, tag: String, major: u32, zone: String, opens: Option<EarlyRows>,
            closes: bool, loss: Option<String>, slot: Option<String>, subjects: Vec<ChangeSubject>,
            reports: Vec<CommandReport>
    }
    implements! {
        SchemaChange; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! {
        SchemaChange::parse(&[u8]) -> Result<SchemaChange, schemas::Stop>;
        SchemaChange::of(&schemas::Part, &schemas::Change) -> Option<Result<SchemaChange,
            schemas::Stop>>;
        SchemaChange::to_json(&SchemaChange) -> Vec<u8>;
        SchemaChange::is_empty(&SchemaChange) -> bool;
        SchemaChange::restrict(&mut SchemaChange, &[String], &str) -> ();
    }
};

const _: () = {
    use walbraid_schemas::headers::visit;
    calls! { visit(&schemas::Envelope, fn(&'static str, &[u8])) -> (); }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_schemas::inventory::{
        ALTERED, COLUMN_KIND, ColumnHistory, Difference, Inventory, Member, MemberColumn,
        PUBLICATION_TABLES,
    };
    constants! {
        ALTERED: &str;
        COLUMN_KIND: &str;
        PUBLICATION_TABLES: &str;
    }
    implements! {
        ColumnHistory; Clone, Debug, Default, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! {
        ColumnHistory::differences(&ColumnHistory, &Inventory, &Inventory) -> Vec<Difference>;
        ColumnHistory::record(&mut ColumnHistory, &Inventory, &Inventory) -> ();
        ColumnHistory::forget_repeated(&mut ColumnHistory, fn(u32, &str) -> Option<&'static str>)
            -> bool;
    }
    opaque_calls! { ColumnHistory::members(&ColumnHistory) -> Iterator<Item = u32>; }
    readable! { Inventory; capture: i64 }
    calls! { Inventory::is_captured_until(&Inventory, &Inventory) -> bool; }
    readable! { Member; tree: i64, listings: Vec<(u32, i64)>, columns: Vec<MemberColumn> }
    readable! {
        MemberColumn; number: i16, name: String, kind: String, xid: u32, has_missing: bool,
            follows_table: bool
    }
    implements! {
        MemberColumn; Clone, Debug, Default, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
};

const _: () = {
    use walbraid_schemas::pattern::{Pattern, PatternError};
    aliases! {
        Pattern = consumer::config::Pattern;
        PatternError = consumer::config::PatternError;
    }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_schemas::sequences::{HEADER, SequenceBatch, SequenceName, SequenceValue};
    constants! { HEADER: &str; }
    readable! { SequenceBatch; starts_round: bool, values: Vec<SequenceValue> }
    implements! {
        SequenceBatch; Clone, Debug, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! {
        SequenceBatch::new(bool, Vec<SequenceValue>) -> SequenceBatch;
        SequenceBatch::encode(&SequenceBatch, usize) -> Vec<Vec<u8>>;
        SequenceBatch::decode(&[u8]) -> Option<SequenceBatch>;
    }
    readable! { SequenceName; schema: String, name: String, owner: Option<(String, String)> }
    implements! {
        SequenceName; Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! { SequenceName::new(String, String, Option<(String, String)>) -> SequenceName; }
    readable! { SequenceValue; sequence: SequenceName, value: i64, cycles: bool }
    implements! {
        SequenceValue; Clone, Debug, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! { SequenceValue::new(SequenceName, i64, bool) -> SequenceValue; }
};

const _: () = {
    use walbraid_schemas::snapshot::{Ledger, Message, TableCopy};
    calls! { Ledger::inventory_requests(&Ledger) -> u64; }
    enumerates! { Message; List { subscriber: String }; _ }
    readable! { TableCopy; facts: Option<Box<schemas::table::facts::TableFacts>> }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_schemas::table::facts::{ColumnFacts, QUERY, TableFacts, TypeFacts};
    constants! { QUERY: &str; }
    readable! {
        ColumnFacts; name: String, is_required: bool, default: Option<String>,
            column_type: TypeFacts, element_type: Option<TypeFacts>
    }
    implements! {
        ColumnFacts; Clone, Debug, Default, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    readable! {
        TableFacts; database: String, oid: u32, is_known: bool, primary_key: Vec<String>,
            unique_key: Vec<String>, columns: Vec<ColumnFacts>
    }
    implements! {
        TableFacts; Clone, Debug, Default, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
    calls! {
        TableFacts::find_column(&TableFacts, &str) -> Option<&ColumnFacts>;
        TableFacts::allow_null(&mut TableFacts, &str) -> ();
    }
    readable! {
        TypeFacts; name: String, domain: Option<String>, modifier: Option<i32>,
            labels: Option<Vec<String>>
    }
    implements! {
        TypeFacts; Clone, Debug, Default, Eq, PartialEq, Send, Sync, serde::Serialize,
            serde::de::DeserializeOwned
    }
};
