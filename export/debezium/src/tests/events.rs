//! The events that each kind of change gives.

use walbraid_schemas::{OldKind, OldTuple};

use super::*;

impl TableCase {
    fn encode_old(&self, texts: &[&str]) -> OldTuple {
        let is_full = self.table.identity == Identity::Full;
        OldTuple {
            kind: if is_full { OldKind::Full } else { OldKind::Key },
            row: self.encode_row(texts).into(),
        }
    }

    fn insert(&self, new: &[&str]) -> Result<Vec<Json>, EncodeError> {
        self.encode(RowChange::Insert {
            new: &self.encode_row(new),
        })
    }

    fn update(&self, old: Option<&[&str]>, new: &[&str]) -> Result<Vec<Json>, EncodeError> {
        let old = old.map(|old| self.encode_old(old));
        self.encode(RowChange::Update {
            old: old.as_ref(),
            new: &self.encode_row(new),
        })
    }

    fn delete(&self, old: &[&str]) -> Result<Vec<Json>, EncodeError> {
        self.encode(RowChange::Delete {
            old: &self.encode_old(old),
        })
    }

    fn without_key(mut self) -> Self {
        self.facts["primary_key"] = json!([]);
        self.with_full_identity()
    }
}

/// Each event as its key's `id`, `op`, `before` and `after`.
fn summarize(events: Result<Vec<Json>, EncodeError>) -> Json {
    let summarize_event = |event: &Json| {
        let value = &event["value"];
        json!([
            event["key"]["id"],
            value["op"],
            value["before"],
            value["after"]
        ])
    };
    events.unwrap().iter().map(summarize_event).collect()
}

#[test]
fn an_insert_has_the_whole_envelope() {
    let value = json!({
        "before": null, "after": {"id": 1}, "transaction": null, "op": "c",
        "ts_ms": 2000, "ts_us": 2_000_001, "ts_ns": 2_000_001_000,
        "source": {
            "version": "3.6.1.walbraid", "connector": "postgresql", "name": "p", "db": "db",
            "ts_ms": 1234, "ts_us": 1_234_567, "ts_ns": 1_234_567_000, "snapshot": "false",
            "sequence": "[\"100\",\"200\"]", "schema": "public", "table": "t", "txId": 9,
            "lsn": 200, "xmin": null, "origin": null, "origin_lsn": null,
        },
    });
    let event = json!({"key": {"id": 1}, "value": value, "header": null});
    assert_eq!(TableCase::new().insert(&["1"]), Ok(vec![event]));
}

#[test]
fn a_key_change_is_a_delete_a_tombstone_and_a_create() {
    let case = TableCase::of_type("text", -1).with_fact("is_required", json!(true));
    let events = case.update(Some(&["1", NOT_SENT]), &["2", "a"]);
    let headers: Json = events
        .iter()
        .flatten()
        .map(|event| event["header"].clone())
        .collect();
    let (new, old) = (
        ["__debezium.newkey", r#"{"id":2}"#],
        ["__debezium.oldkey", r#"{"id":1}"#],
    );
    assert_eq!(headers, json!([new, new, old]));
    let expected = json!([
        [1, "d", {"id": 1, "v": ""}, null],
        [1, null, null, null],
        [2, "c", null, {"id": 2, "v": "a"}],
    ]);
    assert_eq!(summarize(events), expected);
}

#[test]
fn a_full_identity_keeps_the_primary_key_as_the_key() {
    let case = TableCase::of_type("text", -1).with_full_identity();
    let events = case.update(Some(&["1", "a"]), &["1", "b"]);
    assert_eq!(events.as_ref().unwrap()[0]["key"], json!({"id": 1}));
    assert_eq!(
        summarize(events),
        json!([[1, "u", {"id": 1, "v": "a"}, {"id": 1, "v": "b"}]])
    );
}

#[test]
fn a_tombstone_needs_a_key_and_the_setting() {
    let case = TableCase::new();
    assert_eq!(
        summarize(case.delete(&["1"])),
        json!([[1, "d", {"id": 1}, null], [1, null, null, null]])
    );
    assert_eq!(
        summarize(case.clone().without_key().delete(&["1"])),
        json!([[null, "d", {"id": 1}, null]])
    );
    let case = case.with_settings(|s| s.has_tombstones = false);
    assert_eq!(
        summarize(case.delete(&["1"])),
        json!([[1, "d", {"id": 1}, null]])
    );
}

#[test]
fn a_truncate_gives_an_event_only_on_request() {
    assert_eq!(TableCase::new().encode(RowChange::Truncate), Ok(Vec::new()));
    let case = TableCase::new().with_settings(|s| s.has_truncates = true);
    assert_eq!(
        summarize(case.encode(RowChange::Truncate)),
        json!([[null, "t", null, null]])
    );
    let flat = case.with_settings(|s| s.is_flattened = true);
    assert_refused(flat.encode(RowChange::Truncate), "export.truncates");
}

#[test]
fn flattened_events_are_rows_and_tombstones() {
    let case = TableCase::new().with_settings(|s| s.is_flattened = true);
    let events = case.update(Some(&["1"]), &["2"]).unwrap();
    let pairs: Json = events
        .iter()
        .map(|event| json!([event["key"], event["value"]]))
        .collect();
    assert_eq!(pairs, json!([[{"id": 1}, null], [{"id": 2}, {"id": 2}]]));
    assert_refused(case.without_key().delete(&["1"]), "export.key_columns");
}

#[test]
fn an_unchanged_toast_value_is_the_old_one_or_a_placeholder_or_refused() {
    let after = |case: TableCase, old| {
        Ok::<_, EncodeError>(case.update(old, &["1", UNCHANGED])?[0]["value"]["after"]["v"].take())
    };
    let placeholder = "__debezium_unavailable_value";
    for (type_name, expected) in [
        ("jsonb", json!(placeholder)),
        ("bytea", json!(STANDARD.encode(placeholder))),
        ("_varchar", json!([placeholder])),
        ("_int8", json!(placeholder.as_bytes())),
        (
            "public.hstore",
            json!(json!({placeholder: placeholder}).to_string()),
        ),
    ] {
        assert_eq!(after(TableCase::of_type(type_name, -1), None), Ok(expected));
    }
    let floats = TableCase::of_type("_float8", -1);
    assert_refused(after(floats.clone(), None), "export.text_columns");
    assert_refused(
        after(floats.clone(), Some(&["1", NOT_SENT])),
        "export.text_columns",
    );
    assert_eq!(
        after(floats.with_full_identity(), Some(&["1", "{1.5}"])),
        Ok(json!([1.5]))
    );
}

#[test]
fn a_toasted_key_comes_from_the_old_key() {
    let mut case = TableCase::of_type("text", -1);
    case.table.columns[1].key = true;
    let events = case
        .update(Some(&["1", "long"]), &["1", UNCHANGED])
        .unwrap();
    assert_eq!(
        (events.len(), &events[0]["key"]),
        (1, &json!({"id": 1, "v": "long"}))
    );
    assert_refused(case.update(None, &["1", UNCHANGED]), "export.key_columns");
}

#[test]
fn a_null_in_a_required_column_is_reported_until_the_facts_allow_it() {
    let mut case = TableCase::of_type("int4", -1).with_fact("is_required", json!(true));
    assert_eq!(
        case.convert(NULL),
        Err(EncodeError::NullInRequired { column: "v".into() })
    );
    let mut facts = case.read_facts();
    facts.allow_null("v");
    case.facts = serde_json::to_value(facts).unwrap();
    assert_eq!(case.convert(NULL), Ok(json!(null)));
}

#[test]
fn a_key_outside_the_replica_identity_allows_only_inserts() {
    let case = TableCase::of_type("text", -1)
        .with_settings(|s| s.key_columns = parse_patterns(&["public.t.v"]));
    assert_eq!(
        case.insert(&["1", "a"]).unwrap()[0]["key"],
        json!({"v": "a"})
    );
    assert_refused(case.update(None, &["1", "b"]), "export.key_columns");
    assert_refused(case.delete(&["1", NOT_SENT]), "export.key_columns");
    assert_eq!(
        case.with_full_identity()
            .update(Some(&["1", "a"]), &["1", "b"])
            .unwrap()
            .len(),
        3
    );
}

#[test]
fn a_key_that_the_facts_cannot_give_is_refused() {
    let mut dropped = TableCase::new();
    dropped.facts = json!({"database": "db", "a_future_member": 1});
    assert_eq!(dropped.insert(&["1"]).unwrap()[0]["key"], json!({"id": 1}));
    let dropped = dropped.with_full_identity();
    assert_refused(dropped.build(), "export.exclude_tables");
    assert!(
        dropped
            .with_settings(|s| s.key_columns = parse_patterns(&["public.t.id"]))
            .build()
            .is_ok()
    );

    let mut renamed = TableCase::new();
    renamed.facts["primary_key"] = json!(["new_name"]);
    assert_eq!(renamed.insert(&["1"]).unwrap()[0]["key"], json!({"id": 1}));
    assert_refused(renamed.with_full_identity().build(), "export.key_columns");
}

#[test]
fn column_filters_change_values_and_keep_keys() {
    let case = TableCase::of_type("text", -1).with_column("w", "text", -1);
    for (include, exclude, after) in [
        (&["public.t.v"][..], &[][..], json!({"v": "a"})),
        (
            &["public.other.v"],
            &["*.*.id"],
            json!({"v": "a", "w": "b"}),
        ),
        (&["public.t.?"], &["public.t.w"], json!({"v": "a"})),
    ] {
        let case = case.clone().with_settings(|s| {
            (s.include_columns, s.exclude_columns) =
                (parse_patterns(include), parse_patterns(exclude));
        });
        assert_eq!(
            summarize(case.insert(&["1", "a", "b"])),
            json!([[1, "c", null, after]])
        );
    }
}

#[test]
fn a_copied_line_must_have_one_valid_value_for_each_column() {
    for line in ["1", "1\ta\tb", "x\ta", "1\ta\\"] {
        let read = RowChange::Read {
            line: line.as_bytes(),
        };
        assert_refused(TableCase::of_type("text", -1).encode(read), "invalid row");
    }
}

#[test]
fn a_transaction_counts_neither_tombstones_nor_copies_nor_refused_changes() {
    for format in [EventFormat::Avro, EventFormat::Json] {
        let case = TableCase::of_type("numeric", -1).with_settings(|s| s.format = format);
        let (mut table, mut transaction) = (
            case.build().unwrap(),
            TransactionEncoder::new(&case.settings),
        );
        table.set_schema_ids(7, 8);
        transaction.set_schema_ids(7, 8);
        let (source, mut marks, mut rows) = (
            example_source(),
            EventBuffer::default(),
            EventBuffer::default(),
        );
        let old = case.encode_old(&["1", NOT_SENT]);
        for _ in 0..2 {
            marks.clear();
            rows.clear();
            transaction.begin(&source, &mut marks);
            let mut encode = |change: RowChange<'_>| {
                table
                    .encode(change, &source, Some(&mut transaction), &mut rows)
                    .is_ok()
            };
            assert!(!encode(RowChange::Update {
                old: Some(&old),
                new: &case.encode_row(&["2", "NaN"])
            }));
            assert!(encode(RowChange::Read { line: b"1\t1" }));
            assert!(encode(RowChange::Update {
                old: Some(&old),
                new: &case.encode_row(&["2", "1"])
            }));
            transaction.end(&source, &mut marks);
        }
        let rows = decode_events(&rows, table.key_schema(), table.value_schema());
        let blocks: Json = rows
            .iter()
            .map(|event| event["value"]["transaction"].clone())
            .collect();
        let block = |n| json!({"id": "9:200", "total_order": n, "data_collection_order": n});
        assert_eq!(blocks, json!([null, block(1), null, block(2)]));
        let marks = decode_events(&marks, transaction.key_schema(), transaction.value_schema());
        assert_eq!(marks[0]["key"], json!({"id": "9:200"}));
        let collections = json!([{"data_collection": "public.t", "event_count": 2}]);
        let end = json!({
            "status": "END", "id": "9:248", "event_count": 2, "data_collections": collections,
            "ts_ms": 1234,
        });
        assert_eq!(marks[1]["value"], end);
    }
}
