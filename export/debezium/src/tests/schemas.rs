//! The names in schemas, and their adaptation to earlier versions.

use apache_avro::schema_compatibility::{Compatibility, SchemaCompatibility};

use super::*;

fn required(type_name: &str) -> TableCase {
    TableCase::of_type(type_name, -1).with_fact("is_required", json!(true))
}

fn render(case: &TableCase, is_flattened: bool, changes: &FieldChanges) -> String {
    let case = case
        .clone()
        .with_settings(|s| s.is_flattened = is_flattened);
    let encoder =
        TableEncoder::with_changes(&case.table, &case.read_facts(), &case.settings, changes);
    encoder.unwrap().value_schema().unwrap().to_owned()
}

fn can_read(written: &str, read: &str) -> bool {
    let [written, read] = [written, read].map(|text| Schema::parse_str(text).unwrap());
    matches!(
        SchemaCompatibility::can_read(&written, &read),
        Ok(Compatibility::Full)
    )
}

#[test]
fn new_and_newly_required_fields_are_compatible_with_all_versions_both_ways() {
    let with_default = required("bool").with_fact("default", json!("true"));
    for history in [
        vec![
            TableCase::new(),
            required("bool"),
            required("bool").with_column("w", "text", -1),
        ],
        vec![
            TableCase::of_type("bool", -1),
            with_default.clone(),
            required("bool"),
        ],
        vec![
            TableCase::new(),
            with_default,
            required("bool"),
            TableCase::new(),
        ],
    ] {
        for is_flattened in [false, true] {
            let mut versions = Vec::<String>::new();
            for case in &history {
                let earlier = Vec::from_iter(versions.iter().map(String::as_str));
                let own = render(case, is_flattened, &FieldChanges::default());
                let new = render(case, is_flattened, &FieldChanges::propose(&own, &earlier));
                assert_eq!(FieldConflict::find(&new, &earlier), None);
                for old in earlier.into_iter().filter(|_| is_flattened) {
                    assert!(can_read(old, &new) && can_read(&new, old), "{old}\n{new}");
                }
                versions.push(new);
            }
        }
    }
}

#[test]
fn a_conflict_names_its_field_and_its_cause() {
    for (before, after, cause) in [
        (required("text"), required("bool"), "from string to boolean"),
        (
            required("_int8"),
            required("_int4"),
            "array of int64 to array of int32",
        ),
        (required("int4"), required("int8"), "wider type"),
        (
            required("int4"),
            TableCase::of_type("int4", -1),
            "can now be NULL",
        ),
        (required("int4"), TableCase::new(), "was dropped"),
    ] {
        let [old, new] = [before, after].map(|one| render(&one, false, &FieldChanges::default()));
        let conflict = FieldConflict::find(&new, &[&old]).unwrap();
        assert!(
            conflict.field == "v" && conflict.detail.contains(cause),
            "{conflict:?}"
        );
    }
}

#[test]
fn avro_unicode_keeps_names_apart_as_debezium_does() {
    let mut case = TableCase::new();
    for name in ["名", "前", "a_b", "2ö", "я", "😀"] {
        case = case.with_column(name, "text", -1);
    }
    assert_refused(case.build(), "export.name_adjustment");
    case.settings.name_adjustment = NameAdjustment::AvroUnicode;
    let new = case.encode_row(&["1", "a", "b", "c", "d", "e", "f"]);
    let events = case.encode(RowChange::Insert { new: &new }).unwrap();
    let expected = json!({
        "id": 1, "_u540d": "a", "_u524d": "b", "a_u005fb": "c", "_u0032_u00f6": "d", "_u44f": "e",
        "_ud83d_ude00": "f",
    });
    assert_eq!(events[0]["value"]["after"], expected);
    for (table, topic, namespace) in [
        ("my a_b", "p.public.my_a_b", "p.public.my_u005fa_u005fb"),
        ("名", "p.public._u540d", "p.public._u005fu540d"),
        ("1-a", "p.public.1-a", "p.public._1_u002da"),
    ] {
        case.table.name = table.into();
        let encoder = case.build().unwrap();
        assert_eq!((encoder.topic(), encoder.avro_name()), (topic, namespace));
    }
}
