//! By what rows are found: which key, in which collation, and where a foreign key went before.

use walbraid_apply::change::binding::{BuildError, Builder};
use walbraid_apply::table::relation::{IndexColumn, Operator, UniqueIndex};
use walbraid_schemas::row::Value;
use walbraid_schemas::table::Identity;

use Value::{Int, NotSent, Null, Text};

use crate::tables::{built, check, delete, mapped, relation, table, update};

fn index(columns: &[usize]) -> Option<UniqueIndex> {
    let column = |&column: &usize| IndexColumn {
        column,
        equality: Operator::builtin("="),
        collation: None,
    };
    let columns = columns.iter().map(column).collect();
    Some(UniqueIndex { columns })
}

/// As its root, whose identity is another index: a partition logs its own primary key.
#[test]
fn a_partition_that_logs_less_than_its_root_is_found_by_its_primary_key() {
    let table = table(Identity::Index, &["!id:int4", "!u:int4", "v:int4"]);
    let mut own = relation(&["id:int4", "u:int4", "v:int4"], &[0]);
    own.replica_identity = index(&[0, 1]);
    let target = mapped(&table, own.clone());
    check(
        &target,
        &update(&table, None, &[Int(1), Int(8), Int(9)]),
        "UPDATE ONLY \"s\".\"t\" AS t SET \"u\" = $2, \"v\" = $3 WHERE t.\"id\" = $1 | 1, 8, 9",
    );
    let gone = delete(&table, &[Int(1), Null, NotSent]);
    check(
        &target,
        &gone,
        "DELETE FROM ONLY \"s\".\"t\" AS t WHERE t.\"id\" = $1 | 1",
    );
    // Nothing else could find it: that is no missing row.
    own.primary_key = None;
    let error = Builder::new(false)
        .build(&gone, &[mapped(&table, own)])
        .unwrap_err();
    assert!(matches!(error, BuildError::KeyNotLogged { .. }), "{error}");
    assert_eq!(
        error.to_string(),
        "key column \"u\" of relation \"s\".\"t\" was not logged by the publisher"
    );
}

/// A parameter has the collation of its type, which may be a domain with one of its own.
#[test]
fn a_value_is_compared_in_the_collation_of_its_column() {
    let own = |keys: &[usize]| {
        let mut own = relation(&["name:text"], keys);
        own.columns[0].collation = Some("pg_catalog.\"default\"".to_owned());
        own
    };
    let condition = "t.\"name\" = $1 COLLATE pg_catalog.\"default\"";
    let keyed = table(Identity::Default, &["!name:text"]);
    check(
        &mapped(&keyed, own(&[0])),
        &delete(&keyed, &[Text("kim")]),
        &format!("DELETE FROM ONLY \"s\".\"t\" AS t WHERE {condition} | kim"),
    );
    let full = table(Identity::Full, &["name:text"]);
    let sql = built(&mapped(&full, own(&[])), &delete(&full, &[Text("kim")]));
    let condition = condition.replace("t.", "s.");
    assert!(sql.contains(&format!("({condition} OR ")), "{sql}");
}

#[test]
fn a_row_that_follows_its_parent_is_also_found_as_it_is_to_become() {
    let table = table(Identity::Default, &["!p:int4", "!n:int4", "v:int4"]);
    let mut own = relation(&["p:int4", "n:int4", "v:int4"], &[0, 1]);
    own.triggers.follows = true;
    let target = mapped(&table, own);
    let was = "t.\"p\" = $4 AND t.\"n\" = $5";
    let is = "t.\"p\" = $1 AND t.\"n\" = $2";
    check(
        &target,
        &update(
            &table,
            Some(&[Int(1), Int(7), NotSent]),
            &[Int(2), Int(7), Int(3)],
        ),
        &format!(
            "UPDATE ONLY \"s\".\"t\" AS t SET \"p\" = $1, \"n\" = $2, \"v\" = $3 \
             WHERE ({is} OR ({was} AND NOT EXISTS (SELECT FROM ONLY \"s\".\"t\" AS t \
             WHERE {is}))) | 2, 7, 3, 1, 7"
        ),
    );
    // Its key is as it was.
    check(
        &target,
        &update(&table, None, &[Int(1), Int(7), Int(3)]),
        "UPDATE ONLY \"s\".\"t\" AS t SET \"v\" = $3 WHERE t.\"p\" = $1 AND t.\"n\" = $2 | 1, 7, 3",
    );
}
