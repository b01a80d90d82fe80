//! The keys of outbox records across migrations, and in topics of other writers.

use super::*;

/// A topic of the outbox, with the state of its table.
#[derive(Default)]
struct RoutedTopic {
    history: RoutedKeyHistory,
    table_forms: Vec<KeyForm>,
    is_marked: bool,
}

impl RoutedTopic {
    /// A topic whose last key is this one. Its Avro schema is `schema`.
    fn with_key(key: &[u8], schema: Option<&str>) -> Self {
        let form = match schema {
            Some(schema) => Some(KeyForm::of_avro(key[4].into(), schema.to_owned())),
            None => KeyForm::of_json_scalar(key),
        };
        let is_foreign = form.is_none();
        Self {
            history: RoutedKeyHistory::of_topic(Vec::from_iter(form), is_foreign, Some(key.len())),
            ..Self::default()
        }
    }

    fn write_row(&mut self, case: &TableCase, key: &str) -> Vec<u8> {
        let encoder = OutboxEncoder::new(&case.table, &case.read_facts(), &case.settings);
        let (mut encoder, new) = (encoder.unwrap(), case.encode_row(&["1", key]));
        self.is_marked |= encoder.follow_key(&mut self.table_forms).is_some();
        let record = encoder.encode(RowChange::Insert { new: &new }).unwrap();
        self.write_record(&case.settings, record.unwrap())
    }

    /// Each record is written as after a restart.
    fn write_record(&mut self, settings: &EventSettings, mut record: OutboxRecord) -> Vec<u8> {
        let mut keys = RoutedKeyEncoder::new(settings);
        self.history = serde_json::from_value(json!(self.history)).unwrap();
        self.is_marked |= keys.adopt_keys(&mut self.history, &record).is_some();
        keys.load_forms("t", &self.history, &record);
        if !keys.write_key("t", &mut record) {
            let mut form = keys.create_form(&self.history, &record).unwrap().unwrap();
            form.id = form.id.map(|_| 20 + self.history.forms.len() as u32);
            self.history.forms.push(form);
            keys.load_forms("t", &self.history, &record);
            assert!(keys.write_key("t", &mut record));
        }
        record.key.bytes.unwrap_or_default()
    }
}

const FORMATS: [&str; 4] = ["avro", "json", "bare", "raw"];

fn define_outbox(case: TableCase, format: &str) -> TableCase {
    case.with_settings(|s| {
        (s.outbox.route_column, s.outbox.payload_column) = ("id".into(), "id".into());
        (s.outbox.key_column, s.outbox.has_raw_key) = ("v".into(), format == "raw");
        s.has_json_schemas = format != "bare";
        if format != "avro" {
            s.format = EventFormat::Json;
        }
    })
}

fn plain(type_name: &str) -> TableCase {
    TableCase::of_type(type_name, -1)
}

fn required(type_name: &str) -> TableCase {
    plain(type_name).with_fact("is_required", json!(true))
}

fn hashed(length: i32) -> TableCase {
    TableCase::of_type("varchar", 4 + length).with_settings(|s| {
        let (columns, kind) = (parse_patterns(&["public.t.v"]).remove(0), MaskKind::Hash);
        s.masks.columns.push(ColumnMask { columns, kind });
        s.masks.salt = Ok("salt".to_owned());
    })
}

#[test]
fn a_key_keeps_its_bytes_across_a_migration_or_its_table_is_marked() {
    let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    let numeric = |digits, scale| TableCase::of_type("numeric", numeric_modifier(digits, scale));
    let with_default = plain("text").with_fact("default", json!("'x'::text"));
    let cases = [
        (plain("text"), "a", required("text"), "a", false),
        (required("text"), "a", plain("text"), "a", false),
        (plain("text"), "a", with_default, "a", false),
        (
            TableCase::of_type("varchar", 9),
            "a",
            plain("text"),
            "a",
            false,
        ),
        (plain("int4"), "7", required("int8"), "7", false),
        (required("int2"), "7", plain("text"), "7", false),
        (required("uuid"), uuid, plain("text"), uuid, false),
        (numeric(4, 2), "1.50", numeric(9, 4), "1.5000", false),
        (required("bytea"), "\\x01", plain("bytea"), "\\x01", false),
        (hashed(8), "7", hashed(20), "7", false),
        (plain("text"), "007", plain("int4"), "7", true),
        (plain("varchar"), "7", hashed(8), "7", true),
    ];
    for (index, (before, old_key, after, new_key, is_marked)) in cases.iter().enumerate() {
        for format in FORMATS {
            let mut topic = RoutedTopic::default();
            let old = topic.write_row(&define_outbox(before.clone(), format), old_key);
            let new = topic.write_row(&define_outbox(after.clone(), format), new_key);
            let expected = (!is_marked, *is_marked);
            assert_eq!((old == new, topic.is_marked), expected, "{index} {format}");
        }
    }
}

#[test]
fn only_a_key_that_no_earlier_form_holds_adds_one() {
    let mut topic = RoutedTopic::default();
    let small = topic.write_row(&define_outbox(plain("int4"), "avro"), "7");
    let wider = define_outbox(required("int8"), "avro");
    assert_eq!(topic.write_row(&wider, "3000000000")[4], 21);
    assert_eq!(topic.write_row(&wider, "7"), small);
    let schemas = Vec::from_iter(topic.history.forms.iter().map(|form| form.schema.as_str()));
    assert_eq!(schemas, [r#"["null","int"]"#, r#"["null","long"]"#]);
}

#[test]
fn a_key_continues_those_of_debezium_or_an_earlier_release() {
    let json_key = br#"{"schema":{"type":"string","optional":true},"payload":"7"}"#;
    let masked = r#"["null",{"type":"string","connect.parameters":{"masked":"true"}}]"#;
    let cases: [(_, _, &[u8], _, _); 9] = [
        (
            "avro",
            required("text"),
            b"\0\0\0\0\x09\x02\x027",
            Some(r#"["null","string"]"#),
            false,
        ),
        (
            "avro",
            plain("int8"),
            b"\0\0\0\0\x09\x0e",
            Some(r#""int""#),
            false,
        ),
        ("json", required("text"), json_key, None, false),
        ("bare", required("int8"), b"7", None, false),
        // The start of `printf salt7 | sha256sum`.
        (
            "avro",
            hashed(20),
            b"\0\0\0\0\x09\x02\x102ab204d7",
            Some(masked),
            false,
        ),
        ("raw", hashed(8), b"2ab204d7", None, false),
        ("json", hashed(8), json_key, None, true),
        ("raw", plain("text"), json_key, None, true),
        ("avro", plain("text"), b"text", None, true),
    ];
    for (index, (format, case, key, schema, is_marked)) in cases.into_iter().enumerate() {
        let (mut topic, case) = (
            RoutedTopic::with_key(key, schema),
            define_outbox(case, format),
        );
        for _ in 0..2 {
            let is_kept = topic.write_row(&case, "7") == key;
            assert_eq!(
                (is_kept, topic.is_marked),
                (!is_marked, is_marked),
                "{index}"
            );
        }
    }
}

#[test]
fn a_message_and_a_row_give_an_aggregate_the_same_key() {
    for format in ["avro", "json"] {
        let (mut topic, case) = (
            RoutedTopic::default(),
            define_outbox(required("text"), format),
        );
        let of_row = topic.write_row(&case, "a");
        let message = route_message(br#"{"v": "a"}"#, &case.settings);
        assert_eq!(topic.write_record(&case.settings, message), of_row);
    }
}

#[test]
fn a_payload_becomes_a_union_if_its_subject_has_one() {
    let settings = build_settings();
    let mut value = route_message(br#"{"payload": {"a": 1}}"#, &settings).value;
    let record = value.schema.clone().unwrap();
    let (union, text) = (format!(r#"["null",{record}]"#), r#"["null","string"]"#);
    assert!(value.needs_union(&[&record, &union, text]));
    assert!(!value.needs_union(&[&union, &record]) && !value.needs_union(&[text]));
    value.wrap_in_union();
    value.set_schema_id(8);
    assert!(!value.needs_union(&[&union]));
    let decoded = decode_record(&value.bytes.unwrap(), Some(&union), 8);
    assert_eq!((value.schema, decoded), (Some(union), json!({"a": 1})));
}
