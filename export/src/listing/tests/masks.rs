//! Tests that a table escapes no mask, exclusion or outbox by its name or case.

use walbraid_debezium::{ColumnMask, MaskKind};
use walbraid_schemas::Stop;
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::table::facts::{ColumnFacts, TableFacts};

use super::{
    Edit, OID, TestExport, add_column, build_inventory, build_member, define_table, name_table,
    parse_pattern,
};
use crate::config::ExportConfig;
use crate::encoders::follow_hidden_columns;
use crate::listing::{check_former_name, follow_inventory};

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

/// Replaces the filters. Each is a sign and a pattern: `-` excludes columns, `+` includes them, and
/// `!` excludes tables.
fn set_filters(config: &mut ExportConfig, filters: &str) {
    let parse = |sign| {
        let texts = filters.split(' ').filter_map(|one| one.strip_prefix(sign));
        Vec::from_iter(texts.map(|text| parse_pattern(&format!("public.{text}"))))
    };
    (config.events.exclude_columns, config.events.include_columns) = (parse('-'), parse('+'));
    config.exclude_tables = parse('!');
}

fn assert_refusal(result: Result<(), Stop>, key: Option<&str>, case: &str) {
    let message = result.err().map(|stop| stop.message);
    let found = message
        .as_deref()
        .and_then(|one| one.split("\"export.").nth(1)?.split('"').next());
    assert_eq!(
        (message.is_some(), found),
        (key.is_some(), key),
        "{case}: {message:?}"
    );
}

#[test]
fn a_partition_is_refused_if_an_exclusion_matches_only_its_parent() {
    let (table, mut facts) = (define_table("p_1", &["id", "v"]), TableFacts::default());
    facts.ancestors = vec![("public".to_owned(), "p".to_owned())];
    for (filters, expected) in [
        ("!p", Some("exclude_tables")),
        ("!P", Some("exclude_tables")),
        ("!q", None),
        ("-p.v", Some("exclude_columns")),
        ("-p.V", Some("exclude_columns")),
        ("-p*.v", None),
        ("-p.w", None),
        ("+p.id", Some("include_columns")),
        ("+p*.id", None),
        ("+p.id +p.v", None),
    ] {
        let mut config = TestExport::new().config;
        set_filters(&mut config, filters);
        assert_refusal(config.check_patterns((&table, &facts)), expected, filters);
    }
}

#[test]
fn a_column_that_is_generated_from_a_hidden_one_needs_a_decision() {
    // `#` masks a column. The source is `v`, which the catalog may already know as `renamed`.
    for (settings, generated, is_refused) in [
        ("", "g", false),
        ("#t.other -t.other", "g", false),
        ("#t.v", "g", true),
        ("-t.v", "g", true),
        ("+t.g*", "g", true),
        ("#t.v +t.*", "g", true),
        ("#t.v +t.* +*.g", "g", true),
        ("#t.v +t.* +t.\"g\"", "g", false),
        ("#t.v -t.\"g\"", "g", false),
        ("#t.v #t.g", "g", false),
        ("+t.id", "g", false),
        ("#t.v -t.id", "id", true),
        ("#t.v #t.id", "id", false),
    ] {
        let mut export = TestExport::new();
        set_filters(&mut export.config, settings);
        for mask in settings.split(' ').filter_map(|one| one.strip_prefix('#')) {
            add_mask(&mut export, &format!("public.{mask}"));
        }
        let table = define_table("t", &["id", "v", "other", "g"]);
        for source in ["v", "renamed"] {
            let mut facts = TableFacts::default();
            for column in table
                .columns
                .iter()
                .filter(|one| one.name != "v" || source == "v")
            {
                let mut one = ColumnFacts::default();
                one.name.clone_from(&column.name);
                if one.name == generated {
                    one.generated_from.push(source.to_owned());
                }
                facts.columns.push(one);
            }
            let result = export.config.check_patterns((&table, &facts));
            assert_eq!(
                result.is_err(),
                is_refused,
                "{settings}, {source}: {result:?}"
            );
        }
    }
}

#[test]
fn a_generated_column_is_recognized_under_its_former_name() {
    let mut export = TestExport::new();
    add_mask(&mut export, "public.t.v");
    let mut facts = TableFacts::default();
    for (number, name) in [(1, "id"), (3, "v"), (4, "renamed")] {
        let one = ColumnFacts {
            name: name.to_owned(),
            number: Some(number),
            ..ColumnFacts::default()
        };
        facts.columns.push(one);
    }
    facts.columns[2].generated_from.push("v".to_owned());
    for (columns, is_refused) in [(["id", "v", "g"], true), (["id", "other", "v"], false)] {
        let table = define_table("t", &columns);
        let result = export.config.check_patterns((&table, &facts));
        assert_eq!(result.is_err(), is_refused, "{columns:?}");
    }
}

#[test]
fn a_dropped_column_that_may_have_been_generated_needs_a_decision() {
    // Rows have `id` and `v`, as the inventory does, and `g`. The catalog has only `kept`.
    for (case, settings, kept, dropped, is_refused) in [
        ("masked source", "#t.v", "id v", vec![3], true),
        ("excluded source", "-t.v", "id v", vec![3], true),
        ("dropped source", "#t.v", "id", vec![2, 3], true),
        ("dropped table", "#t.v", "", vec![], true),
        ("nothing hidden", "-u.v", "id v", vec![3], false),
        ("masked", "#t.v #t.g", "id v", vec![3], false),
        ("excluded", "#t.v -t.g", "id v", vec![3], false),
        ("included", "#t.v +t.* +t.g", "id v", vec![3], false),
        ("ordinary drop", "#t.id", "id g", vec![2], false),
        ("rename", "#t.v", "id v", vec![], false),
        ("drop and rename", "#t.id", "id", vec![2], false),
        ("later column", "#t.v", "id v g", vec![4], false),
    ] {
        let table = define_table("t", &["id", "v", "g"]);
        let mut facts = TableFacts {
            oid: OID,
            is_known: !kept.is_empty(),
            dropped_numbers: dropped,
            ..TableFacts::default()
        };
        for (number, column) in (1..).zip(&table.columns) {
            if kept.split(' ').any(|name| name == column.name) {
                let mut one = ColumnFacts::default();
                one.name.clone_from(&column.name);
                one.number = Some(number);
                facts.columns.push(one);
            }
        }
        for may_publish in [false, true] {
            let mut export = TestExport::with_table();
            set_filters(&mut export.config, settings);
            for mask in settings.split(' ').filter_map(|one| one.strip_prefix('#')) {
                add_mask(&mut export, &format!("public.{mask}"));
            }
            facts.may_publish_generated = may_publish;
            let result = follow_hidden_columns(&mut export.state, &export.config, (&table, &facts));
            assert_eq!(
                result.is_err(),
                is_refused && may_publish,
                "{case}: {result:?}"
            );
        }
    }
}

/// Prepares events of the table with `OID`, whose second column has this name.
fn follow_names(export: &mut TestExport, table: &str, column: &str) -> Result<(), Stop> {
    follow_columns(export, table, &["id", column])
}

fn follow_columns(export: &mut TestExport, table: &str, columns: &[&str]) -> Result<(), Stop> {
    let mut facts = TableFacts::default();
    (facts.oid, facts.is_known) = (OID, true);
    for (number, &name) in (1..).zip(columns) {
        let mut one = ColumnFacts::default();
        (one.number, one.name) = (Some(number), name.to_owned());
        facts.columns.push(one);
    }
    let table = define_table(table, columns);
    follow_hidden_columns(&mut export.state, &export.config, (&table, &facts))
}

#[test]
fn a_new_name_is_refused_while_the_earlier_one_is_excluded() {
    // The filters before and after `t.v` gets the new names.
    for (before, after, (table, column), expected) in [
        ("-t.v", "-t.v", ("t", "w"), Some("exclude_columns")),
        ("-t.v", "-t.v", ("u", "v"), Some("exclude_columns")),
        ("-t.v", "-t.v -u.v", ("u", "w"), Some("exclude_columns")),
        ("-t.v", "-t.v -t.w", ("t", "w"), None),
        ("-t.v", "-t.x", ("t", "w"), None),
        ("-t.v", "", ("t", "v"), None),
        ("-*.v", "-*.v", ("u", "v"), None),
        ("-*.v", "-*.v +t.* +t.w", ("t", "w"), None),
        ("+t.id", "+t.id", ("u", "v"), Some("include_columns")),
        ("+t.id +t.w*", "+t.id +t.w*", ("t", "w"), None),
        ("!t", "!t", ("u", "v"), Some("exclude_tables")),
        ("!t", "", ("u", "v"), None),
        ("!t*", "!t*", ("u", "v"), None),
    ] {
        // A state of release 0.3.0 has no record from earlier events.
        for (had_events, is_listed) in [(true, true), (true, false), (false, true), (false, false)]
        {
            let mut export = TestExport::with_table();
            set_filters(&mut export.config, before);
            if had_events {
                follow_names(&mut export, "t", "v").unwrap();
            }
            if is_listed {
                let mut member = build_member(OID, table);
                member.columns[1].name = column.to_owned();
                export.follow_members(vec![member]);
            }
            set_filters(&mut export.config, after);
            let case = format!("{after}, {table}.{column}, {had_events}, {is_listed}");
            assert_refusal(follow_names(&mut export, table, column), expected, &case);
        }
    }
}

#[test]
fn a_root_without_events_keeps_its_exclusions() {
    const REFUSED: Option<&str> = Some("exclude_columns");
    // Each inventory has one partition: its number, its root, and its columns, with `-` for a
    // dropped one. The first is "1 t v id". The root's rows have their columns in another order.
    let cases: &[(&str, &[&str], &str, _)] = &[
        ("-t.v", &[], "t id w", REFUSED),
        ("-t.v", &[], "t id w v", REFUSED),
        ("-t.v", &[], "u id v", REFUSED),
        ("-t.v", &[], "t id v w", None),
        ("-t.v", &[], "t key v", None),
        ("-t.v", &["1 t w id"], "t id w", REFUSED),
        ("-t.v", &["1 t w id"], "t id x", REFUSED),
        ("-t.v", &["1 t w id"], "t id v", None),
        ("-t.v", &["1 t w id v"], "t id w v", REFUSED),
        ("-t.v", &["1 u v id", "1 u w id"], "u id w", REFUSED),
        ("-t.v", &["1 t w id", "2 t id w"], "t id w", REFUSED),
        ("-t.v", &["2 t id w"], "t id w", REFUSED),
        ("-t.v", &["1 t - id w"], "t id w", None),
        ("-t.v", &["2 t id - v"], "t id generated v", None),
        ("-t.v -t.w", &["1 t w id"], "t id w", None),
    ];
    for &(filters, inventories, rows, expected) in cases {
        let mut export = TestExport::new();
        set_filters(&mut export.config, filters);
        for (lsn, text) in (100..).zip(["1 t v id"].iter().chain(inventories)) {
            let words = Vec::from_iter(text.split(' '));
            let mut member = build_member(OID + words[0].parse::<u32>().unwrap(), "part");
            member.root = Some(name_table(words[1]));
            member.root_oid = Some(OID);
            member.columns.clear();
            member.last_column = 0;
            for name in &words[2..] {
                add_column(&mut member, name);
            }
            member.columns.retain(|one| one.name != "-");
            follow_inventory(
                &mut export.state,
                &export.config,
                build_inventory(lsn, vec![member]),
            );
        }
        let words = Vec::from_iter(rows.split(' '));
        let result = follow_columns(&mut export, words[0], &words[1..]);
        assert_refusal(result, expected, &format!("{inventories:?}, {rows}"));
    }
}
