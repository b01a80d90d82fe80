//! Tests which columns count as derived from a hidden one.

use serde_json::{Value, json};

use super::{OID, TestExport, build_member, define_table, parse_pattern};
use crate::listing::check_origins;
use crate::listing::origins::list_identifiers;

/// Checks rows with these columns. `numbers` has the catalog's number of each, or 0.
fn is_refused(export: &mut TestExport, names: &[&str], numbers: &[i16], mut facts: Value) -> bool {
    let present = names.iter().zip(numbers).filter(|(_, number)| **number > 0);
    facts["columns"] = present
        .map(|(name, number)| json!({"name": name, "number": number}))
        .collect();
    facts["oid"] = OID.into();
    facts["is_known"] = true.into();
    let facts = serde_json::from_value(facts).unwrap();
    check_origins(
        &mut export.state,
        &export.config,
        &define_table("t", names),
        &facts,
    )
    .is_err()
}

/// The table has `id` and `v`, and the unpublished `secret` is hidden.
fn start_export() -> TestExport {
    let mut export = TestExport::with_table();
    export.config.events.exclude_columns = vec![parse_pattern("public.t.secret")];
    export.follow_members(vec![build_member(OID, "t")]);
    export
}

#[test]
fn without_replicated_ddl_a_new_column_must_be_provably_plain() {
    for (case, numbers, doubtful, dropped, expected) in [
        ("added", [1, 2, 3], &[][..], &[][..], false),
        ("old columns altered", [1, 2, 3], &[1, 2], &[], false),
        ("old column dropped", [1, 0, 3], &[], &[2], false),
        ("expression dropped", [1, 2, 3], &[3], &[], true),
        ("dropped", [1, 2, 0], &[], &[3], true),
        ("name reused", [1, 2, 4], &[], &[3], true),
        ("old name reused", [1, 3, 4], &[3], &[2], true),
    ] {
        let facts = json!({"may_publish_generated": true, "doubtful_numbers": doubtful,
            "dropped_numbers": dropped});
        assert_eq!(
            is_refused(&mut start_export(), &["id", "v", "g"], &numbers, facts),
            expected,
            "{case}"
        );
    }
}

#[test]
fn a_derivation_is_remembered_after_the_catalog_has_lost_it() {
    for (source, expected) in [("secret", true), ("v", false)] {
        let mut export = start_export();
        let facts = json!({"derivations": {"g": [source]}});
        assert!(!is_refused(&mut export, &["id", "v"], &[1, 2], facts));
        assert_eq!(
            is_refused(&mut export, &["id", "v", "g"], &[1, 2, 3], json!({})),
            expected
        );
    }
}

#[test]
fn an_expression_gives_its_names_but_not_its_strings() {
    let found = list_identifiers(r#"(lower("E'""x") || 'it''s "b'::text || a_1"#);
    assert_eq!(Vec::from_iter(found), ["E'\"x", "a_1", "lower", "text"]);
}
