//! Tests the deletes that are made from a topic's earlier events.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// An event of the row (1, `text`), and the encoder that is to delete it.
struct RemovalCase {
    key: Vec<u8>,
    value: Vec<u8>,
    encoder: RemovalEncoder,
    present: TableEncoder,
}

fn build_encoder(case: &TableCase, format: EventFormat) -> TableEncoder {
    let mut encoder = case
        .clone()
        .with_settings(|s| s.format = format)
        .build()
        .unwrap();
    let mut form = encoder
        .create_key_form(&[], &FieldChanges::default())
        .unwrap();
    form.id = (format == EventFormat::Avro).then_some(7);
    encoder.set_schema_ids(7, 8);
    encoder.set_key_forms(&[form]);
    encoder
}

fn prepare(earlier: &TableCase, text: &str, now: &TableCase, format: EventFormat) -> RemovalCase {
    let mut first = build_encoder(earlier, format);
    let mut out = EventBuffer::default();
    let new = &earlier.encode_row(&["1", text]);
    first
        .encode(RowChange::Insert { new }, &example_source(), None, &mut out)
        .unwrap();
    let settings = now.clone().with_settings(|s| s.format = format).settings;
    let mut encoder = RemovalEncoder::new(build_encoder(now, format), &settings, false);
    encoder.add_schema(8, first.value_schema());
    let event = out.iter().next().unwrap();
    RemovalCase {
        key: event.key.unwrap().to_vec(),
        value: event.value.unwrap().to_vec(),
        encoder,
        present: build_encoder(now, format),
    }
}

#[test]
fn the_old_row_has_only_the_fields_that_are_still_exported_alike() {
    let of = |type_name| TableCase::of_type(type_name, -1);
    let excluded = of("text").with_settings(|s| s.exclude_columns = parse_patterns(&["*.t.v"]));
    let masked = of("text").with_settings(|s| {
        let columns = parse_patterns(&["*.t.v"]).remove(0);
        s.masks.columns = vec![ColumnMask {
            columns,
            kind: MaskKind::Fixed(1),
        }];
    });
    let flat = of("text").with_settings(|s| {
        s.is_flattened = true;
        s.flatten.deletes = FlatDeletes::Rewrite;
        s.flatten.fields.extend(AddedField::parse("op"));
    });
    for (earlier, text, now, expected) in [
        (
            of("text"),
            "a\"}",
            of("text"),
            json!({"id": 1, "v": "a\"}"}),
        ),
        (
            of("_int4"),
            "{1,NULL}",
            of("_int8"),
            json!({"id": 1, "v": [1, null]}),
        ),
        (
            of("float8"),
            "0.5",
            of("float8").with_column("w", "bool", -1),
            json!({"id": 1, "v": 0.5, "w": null}),
        ),
        (of("int4"), "5", of("date"), json!({"id": 1, "v": null})),
        (of("text"), "secret", excluded, json!({"id": 1})),
        (
            of("text"),
            "secret",
            masked.clone(),
            json!({"id": 1, "v": null}),
        ),
        (masked.clone(), "secret", masked, json!({"id": 1, "v": "*"})),
        (
            flat.clone(),
            "a",
            flat,
            json!({"id": 1, "v": "a", "__deleted": "true", "__op": "d"}),
        ),
    ] {
        for format in [EventFormat::Avro, EventFormat::Json] {
            let mut case = prepare(&earlier, text, &now, format);
            let mut out = EventBuffer::default();
            let mut remove = |value: &[u8], out: &mut EventBuffer| {
                case.encoder
                    .encode_removal(&case.key, value, &example_source(), out)
            };
            assert_eq!(remove(&case.value, &mut out), RowRemoval::Written);
            let events =
                decode_events(&out, case.present.key_schema(), case.present.value_schema());
            let value = &events[0]["value"];
            assert_eq!(
                value.get("before").unwrap_or(value),
                &expected,
                "{format:?}"
            );
            assert_eq!(
                json!([events[1]["key"], events[1]["value"]]),
                json!([{"id": 1}, null])
            );
            if format == EventFormat::Json || now.settings.is_flattened {
                let delete = out.iter().next().unwrap().value.unwrap().to_vec();
                assert_eq!(remove(&delete, &mut out), RowRemoval::Needless);
            }
        }
    }
}

#[test]
fn a_key_in_a_routed_topic_is_deleted_only_if_it_names_the_table() {
    use KeyOwner::{AnyTable, OtherTable, Table, Unknown};
    for (route_keys, has_schemas, expected) in [
        (RouteKeys::Extended, true, [Table, OtherTable]),
        (RouteKeys::Extended, false, [Table, OtherTable]),
        (RouteKeys::Renamed, true, [AnyTable; 2]),
        (RouteKeys::Unchanged, true, [Table, Unknown]),
        (RouteKeys::Unchanged, false, [AnyTable; 2]),
    ] {
        let own = TableCase::of_type("text", -1).with_settings(|s| {
            let tables = parse_patterns(&["*"]).remove(0);
            s.routes = vec![TopicRoute {
                tables,
                topic: "all".to_owned(),
            }];
            s.route_keys = route_keys;
            s.has_json_schemas = has_schemas;
        });
        let other = own.clone().with_settings(|s| s.topic_prefix.insert(0, 'x'));
        let found = [&own, &other].map(|writer| {
            let case = prepare(writer, "a", &own, EventFormat::Json);
            case.encoder.find_owner(&case.key)
        });
        assert_eq!(found, expected, "{route_keys:?} {has_schemas}");
    }
}

#[test]
fn a_renamed_topic_is_repaired_except_for_the_events_of_another_export() {
    let own = TableCase::of_type("text", -1).with_settings(|s| {
        let tables = parse_patterns(&["*"]).remove(0);
        s.routes = vec![TopicRoute {
            tables,
            topic: "cdc_{table}".to_owned(),
        }];
        s.route_keys = RouteKeys::Unchanged;
        s.has_json_schemas = false;
    });
    let other = own.clone().with_settings(|s| s.topic_prefix.insert(0, 'x'));
    let mut shard = own.clone();
    shard.facts["database"] = "shard".into();
    for (writer, expected) in [
        (&own, RowRemoval::Written),
        (&other, RowRemoval::Foreign),
        (&shard, RowRemoval::Foreign),
    ] {
        let mut case = prepare(writer, "a", &own, EventFormat::Json);
        assert_eq!(case.encoder.find_owner(&case.key), KeyOwner::Table);
        let out = &mut EventBuffer::default();
        assert_eq!(
            case.encoder
                .encode_removal(&case.key, &case.value, &example_source(), out),
            expected
        );
    }
}

#[test]
fn a_damaged_event_gives_a_whole_delete_or_nothing() {
    let table = TableCase::of_type("_numeric", -1);
    for format in [EventFormat::Avro, EventFormat::Json] {
        let mut case = prepare(&table, "{1.5,2}", &table, format);
        for seed in 0..1_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut value = case.value.clone();
            let place = random.random_range(0..value.len());
            value[place] = random.random();
            value.truncate(random.random_range(place..4 * value.len()));
            let mut out = EventBuffer::default();
            let result =
                case.encoder
                    .encode_removal(&case.key, &value, &example_source(), &mut out);
            assert_eq!(
                out.len(),
                2 * usize::from(result == RowRemoval::Written),
                "seed {seed}"
            );
        }
    }
}
