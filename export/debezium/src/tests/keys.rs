//! Keys across changes of a table's definition and of the settings.

use super::*;

/// A table whose key is its only column.
fn keyed(name: &str, type_name: &str, modifier: i32) -> TableCase {
    let mut case = TableCase::new();
    case.table.columns.clear();
    case.facts["columns"] = json!([]);
    case.facts["primary_key"] = json!([name]);
    case = case.with_column(name, type_name, modifier);
    case.table.columns[0].key = true;
    case.with_fact("number", json!(1))
}

fn of_type(type_name: &str) -> TableCase {
    keyed("id", type_name, -1)
}

fn numeric(precision: i32, scale: i32) -> TableCase {
    keyed("id", "numeric", numeric_modifier(precision, scale))
}

fn labelled(labels: &[&str]) -> TableCase {
    let facts = json!({"name": "public.kind", "labels": labels});
    of_type("public.kind").with_fact("type", facts)
}

fn as_strings(case: TableCase) -> TableCase {
    case.with_settings(|s| s.decimals = DecimalMode::String)
}

/// The key forms of a topic, kept as an exporter keeps them.
struct TopicCase {
    format: EventFormat,
    forms: Vec<KeyForm>,
    loss: Option<KeyLoss>,
}

impl TopicCase {
    fn of_each_format() -> [Self; 2] {
        [EventFormat::Avro, EventFormat::Json].map(|format| Self {
            format,
            forms: Vec::new(),
            loss: None,
        })
    }

    fn write_key(&mut self, case: &TableCase, row: &[&str]) -> Vec<u8> {
        let case = case.clone().with_settings(|s| s.format = self.format);
        let mut encoder = case.build().unwrap();
        self.forms = serde_json::from_value(json!(self.forms)).unwrap();
        let comparison = encoder.compare_key_forms(&mut self.forms);
        self.loss = comparison.loss;
        if comparison.needs_form {
            let changes = FieldChanges::default();
            let mut form = encoder.create_key_form(&self.forms, &changes).unwrap();
            form.id = form.id.map(|_| self.forms.len() as u32 + 1);
            self.forms.push(form);
        }
        encoder.set_key_forms(&self.forms);
        let (new, mut out) = (case.encode_row(row), EventBuffer::default());
        let change = RowChange::Insert { new: &new };
        encoder
            .encode(change, &example_source(), None, &mut out)
            .unwrap();
        out.iter().next().unwrap().key.unwrap().to_vec()
    }

    /// Leaves only what a reader of the topic can learn from `key`.
    fn forget_columns(&mut self, key: &[u8]) {
        let avro = KeyForm::of_avro(1, self.forms[0].schema.clone());
        self.forms = vec![KeyForm::of_json(key).unwrap_or(avro)];
    }
}

const UUID: &str = "0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a";
const STAMP: &str = "2024-01-01 00:00:00.5";

#[test]
fn settings_that_change_the_bytes_of_keys_are_noticed() {
    let hashed = |salt: &str| {
        of_type("text").with_settings(|s| {
            let columns = parse_patterns(&["t"]).remove(0);
            s.masks.columns = vec![ColumnMask {
                columns,
                kind: MaskKind::Hash,
            }];
            s.masks.salt = Ok(salt.to_owned());
        })
    };
    let binary = |mode| of_type("bytea").with_settings(|s| s.binary = mode);
    let routed = of_type("text").with_settings(|s| {
        let tables = parse_patterns(&["t"]).remove(0);
        s.routes = vec![TopicRoute {
            tables,
            topic: "all".into(),
        }];
    });
    for (before, after) in [
        (of_type("text"), hashed("a")),
        (hashed("a"), hashed("b")),
        (hashed("a"), of_type("text")),
        (binary(BinaryMode::Base64), binary(BinaryMode::Hex)),
        (binary(BinaryMode::Hex), binary(BinaryMode::Bytes)),
        (of_type("text"), routed.clone()),
        (routed, of_type("text")),
    ] {
        for mut topic in TopicCase::of_each_format() {
            let keys = [&before, &before].map(|case| topic.write_key(case, &["\\x01"]));
            assert!(topic.loss.is_none() && keys[0] == keys[1]);
            topic.write_key(&after, &["\\x01"]);
            assert!(topic.loss.is_some(), "{:?}", after.settings);
        }
    }
}

#[test]
fn keys_without_a_schema_are_continued_only_in_the_same_form() {
    let bare = |case: TableCase| case.with_settings(|s| s.has_json_schemas = false);
    for (next, value, loss) in [
        (bare(of_type("int8")), "7", None),
        (bare(of_type("text")), "7", Some(KeyLoss::Columns)),
        (
            bare(keyed("other", "int4", -1)),
            "7",
            Some(KeyLoss::Columns),
        ),
        (of_type("int4"), "7", Some(KeyLoss::Format)),
    ] {
        let [_, mut topic] = TopicCase::of_each_format();
        let key = topic.write_key(&bare(of_type("int4")), &["7"]);
        assert_eq!(key, br#"{"id":7}"#);
        topic.forget_columns(&key);
        assert_eq!(topic.write_key(&next, &[value]) == key, loss.is_none());
        assert_eq!(topic.loss, loss);
    }
}

#[test]
fn a_float_key_in_text_form_keeps_its_released_digits() {
    let case = of_type("float8").with_settings(|s| s.text_columns = parse_patterns(&["t"]));
    for mut topic in TopicCase::of_each_format() {
        let key = topic.write_key(&case, &["9.999999999999999e+22"]);
        assert!(String::from_utf8_lossy(&key).contains("1e+23"), "{key:?}");
    }
}

#[test]
fn existing_keys_keep_their_bytes_and_new_ones_get_others() {
    let serial = of_type("int4").with_fact("default", json!("nextval('s'::regclass)"));
    let as_text = of_type("int4").with_settings(|s| s.text_columns = parse_patterns(&["t"]));
    let (decimal, free) = (numeric(4, 2), of_type("numeric"));
    let (later, upper) = ("2024-01-01 00:00:00.5001", UUID.to_uppercase());
    // The definitions, one value in both, and the values that need a further form.
    let cases: [(_, _, _, &[&str]); 15] = [
        (of_type("int2"), of_type("int4"), ["-32768"; 2], &["32768"]),
        (serial.clone(), of_type("int8"), ["7"; 2], &["2147483648"]),
        (serial, of_type("int4"), ["7"; 2], &[]),
        (
            of_type("int4"),
            of_type("text"),
            ["7"; 2],
            &["07", "+7", "7.0", "a"],
        ),
        (of_type("int4"), as_text, ["7"; 2], &[]),
        (of_type("int4"), numeric(9, 2), ["7", "7.00"], &["7.01"]),
        (
            decimal.clone(),
            numeric(8, 4),
            ["1.50", "1.5000"],
            &["1.5001", "100.0000"],
        ),
        (decimal.clone(), free.clone(), ["1.50"; 2], &["1.501"]),
        (
            decimal.clone(),
            as_strings(decimal.clone()),
            ["1.50"; 2],
            &["NaN"],
        ),
        (free, decimal, ["1.5", "1.50"], &[]),
        (of_type("uuid"), of_type("text"), [UUID; 2], &[&upper]),
        (keyed("id", "varchar", 9), of_type("text"), ["a"; 2], &[]),
        (labelled(&["a"]), labelled(&["b", "a"]), ["a"; 2], &[]),
        (labelled(&["a"]), of_type("text"), ["a"; 2], &[]),
        (
            keyed("id", "timestamp", 3),
            of_type("timestamp"),
            [STAMP; 2],
            &[later],
        ),
    ];
    for (index, (before, after, [was, is], others)) in cases.iter().enumerate() {
        for is_taken_over in [false, true] {
            for mut topic in TopicCase::of_each_format() {
                let key = topic.write_key(before, &[was]);
                if is_taken_over {
                    topic.forget_columns(&key);
                }
                assert_eq!(topic.write_key(after, &[is]), key, "case {index}");
                assert_eq!(topic.loss, None, "case {index}");
                let mut keys = vec![key];
                for other in *others {
                    let key = topic.write_key(after, &[other]);
                    assert!(!keys.contains(&key), "case {index}: {other}");
                    keys.push(key);
                }
                let forms = if others.is_empty() { 1 } else { 2 };
                assert_eq!(topic.forms.len(), forms, "case {index}");
            }
        }
    }
}

#[test]
fn digits_that_the_schema_does_not_show_are_kept() {
    let zoned = "2024-01-01 00:00:00.5+00";
    for (before, after, [was, is]) in [
        (
            keyed("id", "timestamptz", 3),
            of_type("timestamptz"),
            [zoned; 2],
        ),
        (
            as_strings(numeric(4, 2)),
            as_strings(numeric(8, 4)),
            ["1.50", "1.5000"],
        ),
        (as_strings(numeric(4, 2)), numeric(4, 2), ["1.50"; 2]),
    ] {
        for mut topic in TopicCase::of_each_format() {
            let key = topic.write_key(&before, &[was]);
            assert_eq!((topic.write_key(&after, &[is]), topic.loss), (key, None));
        }
    }
}

#[test]
fn a_renamed_or_reordered_key_keeps_its_fields() {
    for mut topic in TopicCase::of_each_format() {
        let key = topic.write_key(&of_type("int4"), &["7"]);
        assert_eq!(topic.write_key(&keyed("new", "int8", -1), &["7"]), key);
        assert_eq!(topic.forms[1].list_fields(), ["id"]);
        assert_eq!(topic.loss, None);
    }
    for mut topic in TopicCase::of_each_format() {
        let mut case = of_type("int4").with_column("v", "text", -1);
        case.table.columns[1].key = true;
        case.facts["primary_key"] = json!(["id", "v"]);
        let key = topic.write_key(&case, &["7", "a"]);
        case.facts["primary_key"] = json!(["v", "id"]);
        assert_eq!(
            (topic.write_key(&case, &["7", "a"]), topic.loss),
            (key, None)
        );
    }
}

#[test]
fn keys_that_cannot_keep_their_bytes_are_reported_once() {
    let (id, number) = (
        || "id".to_owned(),
        |case: TableCase| case.with_fact("number", json!(2)),
    );
    for (before, after, loss) in [
        (of_type("text"), of_type("int4"), KeyLoss::Type(id())),
        (of_type("float4"), of_type("float8"), KeyLoss::Type(id())),
        (
            keyed("id", "bpchar", 9),
            of_type("text"),
            KeyLoss::Type(id()),
        ),
        (
            of_type("int4"),
            number(keyed("k", "int4", -1)),
            KeyLoss::Columns,
        ),
        (
            of_type("int4"),
            number(of_type("int4")),
            KeyLoss::Replaced(id()),
        ),
        (
            labelled(&["1", "2"]),
            labelled(&["1", "3"]),
            KeyLoss::Label(id()),
        ),
    ] {
        for mut topic in TopicCase::of_each_format() {
            topic.write_key(&before, &["1"]);
            topic.write_key(&after, &["1"]);
            assert_eq!(topic.loss.as_ref(), Some(&loss));
            topic.write_key(&after, &["1"]);
            assert_eq!(topic.loss, None);
        }
    }
    let [mut topic, _] = TopicCase::of_each_format();
    topic.write_key(&of_type("int4"), &["1"]);
    topic.format = EventFormat::Json;
    topic.write_key(&of_type("int4"), &["1"]);
    assert_eq!(topic.loss, Some(KeyLoss::Format));
}

#[test]
fn a_nullable_index_is_the_key_only_if_it_is_named_or_has_one_null() {
    let mut case = TableCase::of_type("text", -1).with_full_identity();
    (case.facts["primary_key"], case.facts["unique_key"]) = (json!([]), json!(["v"]));
    let count = |case: &TableCase| case.build().unwrap().key_columns().count();
    assert_eq!(count(&case), 0);
    assert_eq!(
        count(&case.clone().with_fact("is_required", json!(true))),
        1
    );
    let named = parse_patterns(&["public.t.v"]);
    assert_eq!(
        count(&case.clone().with_settings(|s| s.key_columns = named)),
        1
    );
    case.facts["is_null_unique"] = json!(true);
    assert_eq!(count(&case), 1);
}
