//! Masked columns, and the settings for times that must not merge keys.

use walbraid_schemas::{OldKind, OldTuple};

use super::*;

fn masked(case: TableCase, pattern: &str, kind: MaskKind) -> TableCase {
    case.with_settings(|settings| {
        let columns = parse_patterns(&[pattern]).remove(0);
        settings.masks.columns.push(ColumnMask { columns, kind });
        settings.masks.salt = Ok("salt".to_owned());
    })
}

#[test]
fn a_column_of_any_type_is_masked_as_text() {
    // The output of `printf salt7 | sha256sum`.
    let hash = "2ab204d76cdcec4609d290441fed2eec4186d288ca47c40cc7dd661a0de1b0d0";
    for (type_name, modifier, kind, text, expected) in [
        ("text", -1, MaskKind::Fixed(3), NULL, json!("***")),
        ("date", -1, MaskKind::Fixed(2), "infinity", json!("**")),
        ("varchar", 4 + 8, MaskKind::Hash, "7", json!(hash)),
        ("int8", -1, MaskKind::Hash, "7", json!(hash)),
        ("text", -1, MaskKind::Hash, NULL, json!(null)),
        ("text", -1, MaskKind::Truncated(3), "ab😀", json!("ab")),
        ("int8", -1, MaskKind::Truncated(2), "1234", json!("12")),
        ("_text", -1, MaskKind::Truncated(2), "{ab}", json!("{a")),
    ] {
        let case = masked(TableCase::of_type(type_name, modifier), "public.t.v", kind);
        assert_eq!(case.convert(text), Ok(expected), "{type_name} {kind:?}");
    }
}

#[test]
fn a_masked_value_is_in_no_key_header_or_old_row() {
    let case = TableCase::of_type("text", -1).with_full_identity();
    let case = masked(
        masked(case, "public.t.v", MaskKind::Fixed(1)),
        "t",
        MaskKind::Hash,
    );
    let old = OldTuple {
        kind: OldKind::Full,
        row: case.encode_row(&["1987654321", "secret"]).into(),
    };
    let new = case.encode_row(&["1987654322", UNCHANGED]);
    let events = json!(
        case.encode(RowChange::Update {
            old: Some(&old),
            new: &new
        })
        .unwrap()
    );
    assert_eq!(events.as_array().unwrap().len(), 3);
    let text = events.to_string();
    assert!(
        !text.contains("secret") && !text.contains("198765432"),
        "{text}"
    );
}

#[test]
fn masks_and_units_that_would_merge_keys_or_miss_a_column_are_refused() {
    let case = || TableCase::of_type("text", -1);
    assert_refused(
        masked(case(), "public.t.id", MaskKind::Fixed(1)).build(),
        "hash_columns",
    );
    assert_refused(
        masked(case(), "public.t.w", MaskKind::Hash).build(),
        "public.t.w",
    );
    assert!(
        masked(case(), "public.t.w*", MaskKind::Hash)
            .build()
            .is_ok()
    );
    let unsalted =
        masked(case(), "t", MaskKind::Hash).with_settings(|s| s.masks.salt = Err("x".into()));
    assert_refused(unsalted.build(), "hash_salt_file");

    let rounded = TableCase::of_type("timestamp", -1)
        .with_full_identity()
        .with_settings(|s| {
            (s.times, s.key_columns) = (TimeMode::Connect, parse_patterns(&["public.t.v"]));
        });
    assert_refused(rounded.convert("2024-01-01 00:00:00.0001"), "text_columns");
}

#[test]
fn a_partition_does_not_escape_the_settings_of_its_parent() {
    let mut partition =
        TableCase::of_type("text", -1).with_fact("default", json!("'secret'::text"));
    partition.facts["ancestors"] = json!([["public", "parent"]]);
    let outbox = partition
        .clone()
        .with_settings(|s| s.outbox.tables = parse_patterns(&["parent"]));
    assert_refused(outbox.build(), "export.outbox_tables");
    let partition = masked(partition, "public.parent.v", MaskKind::Hash);
    assert_refused(partition.build(), "a mask");
    let encoder = masked(partition, "public.t.v", MaskKind::Hash)
        .build()
        .unwrap();
    assert!(!encoder.value_schema().unwrap().contains("secret"));
}
