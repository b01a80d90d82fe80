//! Rows, unique indexes, and values that go from row to row.

use walbraid_apply::mapping::Target;
use walbraid_schemas::row::Value::{self, Float8, Int, NotSent, Null, Text, Unchanged};
use walbraid_schemas::table::Identity;

use crate::tables::{check_wait, delete, insert, reasons, table, update};

/// A primary key and a unique column whose old value is not on the wire.
fn people() -> Target {
    table(1, "people", &["!id:int4", "email:text", "note:text"])
        .primary(11, &["id"])
        .unique(12, &["email"])
        .map()
}

fn person<'a>(id: i64, email: &'a str) -> [Value<'a>; 3] {
    [Int(id), Text(email), Null]
}

fn gone(id: i64) -> [Value<'static>; 3] {
    [Int(id), NotSent, NotSent]
}

#[test]
fn rows() {
    let people = people();
    let add = |id, email| insert(&people, &person(id, email));
    check_wait("other rows", &[add(1, "a"), add(2, "b")], false);
    check_wait(
        "the same row",
        &[add(1, "a"), delete(&people, &gone(1))],
        true,
    );
    let set = |id, email| update(&people, &[], &person(id, email));
    check_wait(
        "an insert and its update",
        &[add(1, "a"), set(1, "b")],
        true,
    );
    let moved = update(&people, &gone(1), &person(5, "a"));
    check_wait(
        "a row moves to the key",
        &[moved.clone(), delete(&people, &gone(5))],
        true,
    );
    check_wait("a row moves from the key", &[moved, add(1, "c")], true);
    let other = table(2, "others", &["!id:int4", "email:text", "note:text"]);
    let other = other.primary(21, &["id"]).unique(22, &["email"]).map();
    let changes = [add(1, "a"), insert(&other, &person(1, "a"))];
    check_wait("the same values in another table", &changes, false);
}

#[test]
fn a_value_is_handed_over_whose_old_value_is_unknown() {
    let people = people();
    let add = |id, email| insert(&people, &person(id, email));
    let remove = |id| delete(&people, &gone(id));
    let set = |id, email| update(&people, &[], &person(id, email));
    check_wait("taken after a free", &[remove(3), add(7, "x")], true);
    check_wait(
        "taken after an update that frees",
        &[set(3, "y"), add(8, "x")],
        true,
    );
    check_wait(
        "a free after a taker of another row",
        &[add(7, "x"), remove(3)],
        false,
    );
    check_wait(
        "frees do not wait for each other",
        &[remove(3), remove(4)],
        false,
    );
    check_wait(
        "takers do not wait for each other",
        &[add(7, "x"), add(8, "y")],
        false,
    );
    check_wait("both take one value", &[add(7, "x"), add(8, "x")], true);
    // A partition with a key of its own sends no old row, though its root is FULL.
    let mut full = table(1, "people", &["!id:int4", "!email:text", "!note:text"]);
    full.table.identity = Identity::Full;
    let full = full.primary(11, &["id"]).unique(12, &["email"]).map();
    let changes = [
        update(&full, &[], &person(3, "y")),
        insert(&full, &person(8, "x")),
    ];
    check_wait("taken after a partition's update", &changes, true);
    let none = insert(&people, &[Int(9), Null, Null]);
    check_wait("a NULL takes nothing", &[remove(3), none], false);
    assert_eq!(reasons(&remove(3)), ["unknown_old_value"]);
    assert!(reasons(&add(3, "x")).is_empty());
}

#[test]
fn one_key_comes_and_goes_in_three_transactions() {
    let people = people();
    let add = |id, email| insert(&people, &person(id, email));
    let steps = [add(1, "a"), delete(&people, &gone(1)), add(1, "a")];
    check_wait("second after first", &steps[..2], true);
    check_wait("third after second", &steps[1..], true);
    check_wait("third after first", &steps, true);
}

#[test]
fn toasted_columns() {
    let pairs = table(1, "pairs", &["!id:int4", "a:text", "b:text"]);
    let pairs = pairs.primary(11, &["id"]).unique(12, &["a", "b"]).map();
    let both = update(&pairs, &[], &[Int(1), Unchanged, Unchanged]);
    let other = insert(&pairs, &[Int(2), Text("x"), Text("y")]);
    check_wait("no column changed", &[both.clone(), other.clone()], false);
    assert!(reasons(&both).is_empty());
    let half = update(&pairs, &[], &[Int(1), Unchanged, Text("y")]);
    check_wait(
        "half of the value is not known",
        &[half.clone(), other],
        true,
    );
    assert!(reasons(&half).contains(&"unknown_new_value"));
}

#[test]
fn a_toasted_column_has_its_old_value() {
    let t = table(1, "t", &["!id:int4", "a:text", "b:text"]).primary(11, &["id"]);
    let t = t.unique(12, &["a", "b"]).full().map();
    let row = |id, a, b| [Int(id), Text(a), Text(b)];
    let set = update(&t, &row(1, "x", "y"), &[Int(1), Unchanged, Text("z")]);
    check_wait("taken", &[set.clone(), insert(&t, &row(2, "x", "z"))], true);
    check_wait("another", &[set, insert(&t, &row(2, "x", "w"))], false);
}

#[test]
fn a_toasted_key_that_did_not_change() {
    let t = table(1, "t", &["!id:text", "x:int4"])
        .primary(11, &["id"])
        .map();
    let set = |id, x| update(&t, &[Text(id), NotSent], &[Unchanged, Int(x)]);
    check_wait("the same row", &[set("a", 1), set("a", 2)], true);
    check_wait("another row", &[set("a", 1), set("b", 2)], false);
    assert!(reasons(&set("a", 1)).is_empty());
}

/// That the identity did not change is known of values that are not told apart by their hash, too.
#[test]
fn an_identity_that_did_not_change() {
    let t = table(1, "t", &["!id:int4", "!code:citext", "x:int4"]).primary(11, &["id", "code"]);
    let t = t.unique(12, &["code"]).map();
    let row = |id, code| [Int(id), Text(code), Int(0)];
    let set = |id, code| update(&t, &[], &row(id, code));
    check_wait(
        "both keep their codes",
        &[set(1, "kim"), set(2, "im")],
        false,
    );
    let moved = update(&t, &[Int(2), Text("im"), NotSent], &row(2, "x"));
    check_wait(
        "one gives up what may be the same",
        &[insert(&t, &row(1, "kim")), moved],
        true,
    );
}

#[test]
fn nulls() {
    let by = |distinct: bool| {
        table(1, "t", &["!id:int4", "u:int4"])
            .primary(11, &["id"])
            .index(12, &["u"], |index| index.nulls_distinct = distinct)
            .full()
            .map()
    };
    for (distinct, waits) in [(true, false), (false, true)] {
        let t = by(distinct);
        let changes = [delete(&t, &[Int(1), Null]), insert(&t, &[Int(2), Null])];
        check_wait(&format!("distinct: {distinct}"), &changes, waits);
    }
}

#[test]
fn full_identity_tells_all_old_values() {
    let t = table(1, "t", &["!id:int4", "u:text"])
        .primary(11, &["id"])
        .unique(12, &["u"]);
    let t = t.full().map();
    let row = |id, u| [Int(id), Text(u)];
    let remove = delete(&t, &row(1, "a"));
    check_wait(
        "the value",
        &[remove.clone(), insert(&t, &row(2, "a"))],
        true,
    );
    check_wait(
        "another",
        &[remove.clone(), insert(&t, &row(2, "b"))],
        false,
    );
    assert!(reasons(&remove).is_empty());
    let set = update(&t, &row(1, "a"), &row(1, "b"));
    check_wait(
        "it moves away",
        &[set.clone(), insert(&t, &row(2, "a"))],
        true,
    );
    check_wait("and there", &[set, delete(&t, &row(3, "b"))], true);
    let kept = update(&t, &row(1, "a"), &[Int(1), Unchanged]);
    check_wait("it stays", &[kept, insert(&t, &row(2, "c"))], false);
}

#[test]
fn a_row_leaves_a_partial_index_with_its_value() {
    let t = table(1, "t", &["!id:int4", "u:text", "live:int4"]).primary(11, &["id"]);
    let t = t
        .index(12, &["u"], |index| index.partial = true)
        .full()
        .map();
    let row = |id, u, live| [Int(id), Text(u), Int(live)];
    let leaves = update(&t, &row(1, "a", 1), &row(1, "a", 0));
    check_wait(
        "taken",
        &[leaves.clone(), insert(&t, &row(2, "a", 1))],
        true,
    );
    check_wait(
        "another value",
        &[leaves, insert(&t, &row(2, "b", 1))],
        false,
    );
}

#[test]
fn values_that_cannot_be_hashed() {
    let base = || {
        table(1, "t", &["!id:int4", "a:int4", "b:text"])
            .primary(11, &["id"])
            .full()
    };
    let row = |id, a| [Int(id), Int(a), Text("x")];
    let pair = |t: &Target, a, b| [insert(t, &row(1, a)), delete(t, &row(2, b))];
    let expression = base().unique(12, &["()"]).map();
    check_wait("an expression", &pair(&expression, 1, 2), true);
    assert_eq!(reasons(&insert(&expression, &row(1, 1))), ["expression"]);
    let partly = base().unique(12, &["a", "()"]).map();
    check_wait("one of two columns is hashed", &pair(&partly, 1, 2), false);
    check_wait("and the same", &pair(&partly, 1, 1), true);
    let overlap = base().index(12, &[], |index| index.exclusion = true).map();
    check_wait("an exclusion constraint", &pair(&overlap, 1, 2), true);
    assert_eq!(reasons(&insert(&overlap, &row(1, 1))), ["exclusion"]);
    let rooms = base()
        .index(12, &["a"], |index| index.exclusion = true)
        .map();
    check_wait("in other rooms", &pair(&rooms, 1, 2), false);
    check_wait("in one room", &pair(&rooms, 1, 1), true);
    let kept = [
        update(&rooms, &row(1, 1), &row(1, 1)),
        insert(&rooms, &row(3, 1)),
    ];
    check_wait("in one room, moved in time", &kept, true);
    let collation = base().index(12, &["b"], |index| {
        index.columns[0].key_type.deterministic = false;
    });
    assert_eq!(
        reasons(&insert(&collation.map(), &row(1, 1))),
        ["incomparable_key"]
    );
}

#[test]
fn columns_that_the_subscriber_fills() {
    let t = table(1, "t", &["!id:int4", "x:int4", "+y:int4"]).primary(11, &["id"]);
    let t = t.generated("y").unique(12, &["y"]).map();
    let changes = [
        update(&t, &[], &[Int(1), Int(5)]),
        insert(&t, &[Int(2), Int(6)]),
    ];
    check_wait("generated", &changes, true);
    assert_eq!(reasons(&changes[0]), ["not_published"]);
    let t = table(1, "t", &["!id:int4", "x:int4", "+y:int4"]).primary(11, &["id"]);
    let t = t.unique(12, &["y"]).map();
    let changes = [insert(&t, &[Int(1), Int(5)]), insert(&t, &[Int(2), Int(6)])];
    check_wait("by a default", &changes, true);
    let kept = [
        update(&t, &[], &[Int(1), Int(5)]),
        update(&t, &[], &[Int(2), Int(6)]),
    ];
    check_wait("an update leaves it alone", &kept, false);
}

#[test]
fn rows_without_a_key() {
    let t = table(1, "t", &["a:float8", "b:text", "c:json"])
        .full()
        .map();
    let row = |a, b| [Float8(a), b, Text("{}")];
    let (zero, minus) = (row(0.0, Null), row(-0.0, Null));
    check_wait(
        "equal rows",
        &[delete(&t, &zero), update(&t, &minus, &row(5.0, Null))],
        true,
    );
    check_wait(
        "NULL and text",
        &[delete(&t, &zero), delete(&t, &row(0.0, Text("x")))],
        false,
    );
    check_wait(
        "it becomes the row",
        &[update(&t, &row(5.0, Null), &zero), delete(&t, &minus)],
        true,
    );
    let two = table(1, "t", &["a:int4", "b:int4"]).full().map();
    let (left, right) = ([Int(1), Null], [Null, Int(1)]);
    check_wait(
        "NULLs in other places",
        &[delete(&two, &left), delete(&two, &right)],
        false,
    );
    let t = table(1, "t", &["c:json"]).full().map();
    check_wait(
        "nothing compares",
        &[delete(&t, &[Text("1")]), delete(&t, &[Text("2")])],
        true,
    );
    assert_eq!(reasons(&delete(&t, &[Text("1")])), ["no_key"]);
    let log = table(1, "log", &["a:int4"]).map();
    check_wait(
        "only inserts",
        &[insert(&log, &[Int(1)]), insert(&log, &[Int(1)])],
        false,
    );
}

#[test]
fn a_text_that_the_column_reads_otherwise_may_be_any_value() {
    let mut sketch = table(1, "t", &["!id:int4", "u:text"]).primary(11, &["id"]);
    sketch = sketch.index(12, &["u"], |index| {
        index.columns[0].key_type = crate::tables::key_type("numeric");
    });
    let t = sketch.map();
    let row = |id, u| insert(&t, &[Int(id), Text(u)]);
    check_wait("equal numbers", &[row(1, "1.0"), row(2, "1.00")], true);
    check_wait("other numbers", &[row(1, "1.0"), row(2, "1.1")], false);
    check_wait("a space in front", &[row(1, "1.0"), row(2, " 7")], true);
    assert_eq!(reasons(&row(2, " 7")), ["unknown_new_value"]);
}
