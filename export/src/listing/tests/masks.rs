//! Tests that a table escapes neither its masks nor the outbox by a new name or by its case.

use walbraid_debezium::{ColumnMask, MaskKind};
use walbraid_schemas::pattern::Pattern;
use walbraid_schemas::table::facts::TableFacts;

use super::{Edit, OID, TestExport, build_member, define_table, parse_pattern};
use crate::listing::check_former_name;

const UNMASKED: &str = "cannot export column \"v\" of table public.u without a mask";
const NO_OUTBOX: &str =
    "cannot export table public.u, which \"export.outbox_tables\" no longer matches";

fn add_mask(export: &mut TestExport, pattern: &str) {
    let (columns, kind) = (parse_pattern(pattern), MaskKind::Hash);
    let masks = &mut export.config.events.masks;
    masks.columns.push(ColumnMask { columns, kind });
}

fn mask_and_exclude(export: &mut TestExport, column: &str) {
    add_mask(export, &format!("public.t.{column}"));
    export.config.events.exclude_columns = vec![parse_pattern(&format!("public.u.{column}"))];
}

#[test]
fn a_renamed_table_is_refused_if_it_leaves_a_mask_or_the_outbox() {
    let cases: &[(&str, Edit<TestExport>, Option<&str>)] = &[
        ("no settings", |_| {}, None),
        (
            "old name",
            |one| add_mask(one, "public.t.v"),
            Some(UNMASKED),
        ),
        ("both names", |one| add_mask(one, "public.?.v"), None),
        ("excluded column", |one| mask_and_exclude(one, "v"), None),
        (
            "excluded key",
            |one| mask_and_exclude(one, "id"),
            Some("cannot export column \"id\" of table public.u without a mask"),
        ),
        ("outbox", TestExport::make_outbox, Some(NO_OUTBOX)),
    ];
    let (table, mut facts) = (define_table("u", &["id", "v"]), TableFacts::default());
    facts.oid = OID;
    for &(case, edit, expected) in cases {
        let mut export = TestExport::with_table();
        edit(&mut export);
        // Rows under the new name come both before and after the inventory that shows it.
        let before = check_former_name(&export.state, &export.config, (&table, &facts));
        export.follow_members(vec![build_member(OID, "u")]);
        let after = check_former_name(&export.state, &export.config, (&table, &facts));
        assert_eq!(before, after, "{case}");
        let message = after.err().map(|stop| stop.message);
        assert_eq!(message.as_deref(), expected, "{case}");
    }
}

#[test]
fn a_pattern_that_misses_only_by_case_is_refused() {
    let cases: &[(&[(&str, &str)], _)] = &[
        (&[("hash", "public.*.émail")], Some("hash_columns")),
        (&[("hash", "public.users.Émail")], Some("hash_columns")),
        (&[("hash", "PUBLIC.\"Users\".É*")], Some("hash_columns")),
        (&[("hash", "public.parent.émail")], Some("hash_columns")),
        (&[("cut", "*.*.émail")], Some("truncate_columns")),
        (
            &[("hash", "*.*.émail"), ("cut", "*.*.Émail")],
            Some("hash_columns"),
        ),
        (&[("hash", "*.*.émail"), ("hash", "*.*.Émail")], None),
        (&[("hash", "*.*.émail"), ("exclude", "*.*.Émail")], None),
        (
            &[("hash", "*.*.ID"), ("exclude", "*.*.id")],
            Some("hash_columns"),
        ),
        (&[("hash", "\"public\".\"Users\".\"émail\"")], None),
        (&[("exclude", "*.*.émail")], Some("exclude_columns")),
        (&[("exclude", "*.*.émail"), ("exclude", "*.*.Émail")], None),
        (&[("include", "public.users.id")], Some("include_columns")),
        (&[("include", "public.Users.id")], None),
        (&[("table", "public.user*")], Some("exclude_tables")),
        (&[("table", "\"public\".\"users\"")], None),
    ];
    let (table, mut facts) = (
        define_table("Users", &["id", "Émail"]),
        TableFacts::default(),
    );
    facts.ancestors = vec![("public".to_owned(), "Parent".to_owned())];
    for &(settings, expected) in cases {
        let mut config = TestExport::new().config;
        for &(setting, text) in settings {
            let (columns, events) = (Pattern::of_columns(text).unwrap(), &mut config.events);
            match setting {
                "table" => config
                    .exclude_tables
                    .push(Pattern::of_tables(text).unwrap()),
                "exclude" => events.exclude_columns.push(columns),
                "include" => events.include_columns.push(columns),
                _ => {
                    let kind = match setting {
                        "hash" => MaskKind::Hash,
                        _ => MaskKind::Truncated(1),
                    };
                    events.masks.columns.push(ColumnMask { columns, kind });
                }
            }
        }
        let refusal = config.check_pattern_case((&table, &facts)).err();
        let is_expected = match (&refusal, expected) {
            (Some(stop), Some(key)) => stop.message.contains(key),
            (refusal, key) => refusal.is_none() && key.is_none(),
        };
        assert!(is_expected, "{settings:?}: {refusal:?}");
    }
}
