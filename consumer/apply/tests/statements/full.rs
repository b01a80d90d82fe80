//! Tables under REPLICA IDENTITY FULL: how their rows are found, and what their old rows tell.

use walbraid_apply::change::binding::{BuildError, Builder};
use walbraid_apply::change::referenced_key;
use walbraid_schemas::envelope::{Change, OldKind, OldTuple};
use walbraid_schemas::row::Value;
use walbraid_schemas::table::Identity;

use Value::{Int, Null, Unchanged};

use crate::tables::{
    FOUND, built, check, delete, finds, locks, mapped, relation, table, text_of, tuple, update,
};

#[test]
fn full_identity_uses_the_subscribers_primary_key() {
    let table = table(Identity::Full, &["a:int4", "id:int4"]);
    let target = mapped(&table, relation(&["id:int4", "a:int4"], &[0]));
    check(
        &target,
        &update(&table, Some(&[Null, Int(3)]), &[Int(5), Int(3)]),
        "UPDATE ONLY \"s\".\"t\" AS t SET \"a\" = $1, \"id\" = $2 WHERE t.\"id\" = $3 | 5, 3, 3",
    );
    check(
        &target,
        &delete(&table, &[Null, Int(3)]),
        "DELETE FROM ONLY \"s\".\"t\" AS t WHERE t.\"id\" = $1 | 3",
    );
}

#[test]
fn full_identity_without_a_key_takes_exactly_one_row() {
    let table = table(Identity::Full, &["a:int4", "j:json"]);
    let target = mapped(&table, relation(&["a:int4", "j:json"], &[]));
    let sql = built(&target, &delete(&table, &[Int(1), Null]));
    let same = |output: &str, stored: &str, sent: &str| {
        let (stored, sent) = (text_of(output, stored), text_of(output, sent));
        format!("{stored} OPERATOR(pg_catalog.=) {sent}")
    };
    let null = "IS NOT DISTINCT FROM NULL";
    let equal = format!(
        "(s.\"a\" = $1 OR (s.\"a\" {null} AND $1 {null})) \
         AND ({} OR (s.\"j\" {null} AND $2 {null}))",
        same("json_out", "s.\"j\"", "$2")
    );
    let text = same("json_out", "s.\"j\"", "$2::json");
    let identical = locks(&equal, &format!("AND ({text} OR s.\"j\" {null}) LIMIT 1"));
    let any = locks(&equal, "LIMIT 1");
    let finds = finds(&format!("COALESCE({identical}, {any})"));
    let expected =
        format!("{finds} | 1, null ; DELETE FROM ONLY \"s\".\"t\" AS t WHERE {FOUND} | ");
    assert_eq!(sql, expected);
}

#[test]
fn a_null_of_an_indexed_column_makes_another_statement() {
    let table = table(Identity::Full, &["a:int4", "b:int4"]);
    let target = mapped(&table, relation(&["a:int4 indexed", "b:int4 indexed"], &[]));
    let check = |old: &[Value<'_>], found: &str, parameters: &str| {
        let finds = finds(&locks(found, "LIMIT 1"));
        let change = format!("DELETE FROM ONLY \"s\".\"t\" AS t WHERE {FOUND} | ");
        let expected = format!("{finds} | {parameters} ; {change}");
        assert_eq!(built(&target, &delete(&table, old)), expected);
    };
    check(&[Int(1), Int(2)], "s.\"a\" = $1 AND s.\"b\" = $2", "1, 2");
    check(
        &[Null, Int(2)],
        "s.\"a\" IS NOT DISTINCT FROM NULL AND s.\"b\" = $1",
        "2",
    );
    check(
        &[Null, Null],
        "s.\"a\" IS NOT DISTINCT FROM NULL AND s.\"b\" IS NOT DISTINCT FROM NULL",
        "",
    );
}

#[test]
fn nulls_of_many_indexed_columns_make_few_statements() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let published = names.map(|name| format!("{name}:int4"));
    let indexed = names.map(|name| format!("{name}:int4 indexed"));
    let table = table(Identity::Full, &published.each_ref().map(String::as_str));
    let target = mapped(
        &table,
        relation(&indexed.each_ref().map(String::as_str), &[]),
    );
    let sql = built(&target, &delete(&table, &[Null; 8]));
    // The last two are parameters, whatever they are.
    assert!(sql.contains("s.\"f\" IS NOT DISTINCT FROM NULL AND (s.\"g\" = $1 OR "));
    assert!(sql.contains(" | null, null ; "), "{sql}");
}

#[test]
fn under_a_full_identity_only_another_key_uproots_what_refers_to_it() {
    let table = table(Identity::Full, &["id:int4", "v:int4"]);
    let uproots = |acts_on: Vec<u32>, new: &[Value<'_>]| {
        let mut relation = relation(&["id:int4 indexed", "v:int4"], &[0]);
        relation.keys.acts_on = acts_on;
        let change = Change::Update {
            table: 0,
            old: Some(OldTuple {
                kind: OldKind::Full,
                row: tuple(&table, &[Int(1), Int(2)]),
            }),
            new: tuple(&table, new),
        };
        referenced_key::uproots(&change, &mapped(&table, relation).unwrap())
    };
    assert!(uproots(vec![7], &[Int(3), Int(2)]));
    assert!(!uproots(vec![7], &[Int(1), Int(3)]));
    assert!(!uproots(vec![7], &[Unchanged, Int(3)]));
    assert!(!uproots(vec![], &[Int(3), Int(2)]), "nothing refers to it");
}

#[test]
fn a_partition_with_a_key_of_its_own_sends_no_old_row() {
    let table = table(Identity::Full, &["id:int4", "v:int4", "n:int4"]);
    let check = |columns: &[&str], expected: &str| {
        let target = mapped(&table, relation(columns, &[0]));
        let change = update(&table, None, &[Int(1), Int(2), Int(3)]);
        assert_eq!(built(&target, &change), expected);
    };
    check(
        &["id:int4", "v:int4", "n:int4"],
        "UPDATE ONLY \"s\".\"t\" AS t SET \"v\" = $2, \"n\" = $3 WHERE t.\"id\" = $1 | 1, 2, 3",
    );
    // What an UPDATE may not name may have changed all the same.
    check(
        &["id:int4", "v:int4", "n:int4 always"],
        "WITH stays AS (UPDATE ONLY \"s\".\"t\" AS t SET \"v\" = $2 WHERE t.\"id\" = $1 \
         AND t.\"n\" OPERATOR(pg_catalog.=) $3 RETURNING 1), \
         gone AS (DELETE FROM ONLY \"s\".\"t\" AS t WHERE t.\"id\" = $1 \
         AND NOT (t.\"n\" OPERATOR(pg_catalog.=) $3) RETURNING t.*), \
         came AS (INSERT INTO \"s\".\"t\" (\"id\", \"v\", \"n\") OVERRIDING SYSTEM VALUE \
         SELECT $1, $2, $3 FROM gone RETURNING 1) \
         SELECT FROM stays UNION ALL SELECT FROM came | 1, 2, 3",
    );
    let keyless = mapped(&table, relation(&["id:int4", "v:int4", "n:int4"], &[]));
    let error = Builder::new(false)
        .build(
            &update(&table, None, &[Int(1), Int(2), Int(3)]),
            std::slice::from_ref(&keyless),
        )
        .unwrap_err();
    assert!(matches!(error, BuildError::OldRowNotSent { .. }), "{error}");
}
