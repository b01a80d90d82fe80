//! Many changes in one statement: which may, and in what form they travel.

use std::sync::Arc;

use walbraid_apply::change::batch::{
    COPY_ROWS_MIN, Form, Gathering, JOIN_ROWS_MAX, JOIN_ROWS_MIN, Rows, Run, Sharing, copy_row,
};
use walbraid_apply::change::binding::Builder;
use walbraid_apply::change::failure::Place;
use walbraid_apply::mapping::Target;
use walbraid_apply::sql::statement::Mask;
use walbraid_apply::table::keys::Call;
use walbraid_apply::table::relation::{Hindrances, Relation, RelationKind};
use walbraid_schemas::envelope::Change;
use walbraid_schemas::row::Value;
use walbraid_schemas::table::{Identity, Table};

use Value::{Bool, Bytes as Binary, Float8, Int, NotSent, Null, Text, Unchanged};

use crate::tables::{delete, insert, mapped, relation, table, tuple, update};

const COLUMNS: [&str; 2] = ["!id:int4", "v:text"];

fn shape() -> Relation {
    relation(&["id:int4", "v:text"], &[0])
}

/// Changes of one kind, with ids from 0 on.
fn inserts(table: &Table, count: usize) -> Vec<Change> {
    let row = |id| insert(table, &[Int(id), Null]);
    (0..count as i64).map(row).collect()
}

fn updates(table: &Table, count: usize) -> Vec<Change> {
    let row = |id| update(table, None, &[Int(id), Null]);
    (0..count as i64).map(row).collect()
}

fn deletes(table: &Table, count: usize) -> Vec<Change> {
    let row = |id| delete(table, &[Int(id), NotSent]);
    (0..count as i64).map(row).collect()
}

/// A statement as it is written: its form, the table's place among the targets, how many rows, and
/// whether they share it. A change that stands alone has no form.
type Written = (Option<Form>, u32, usize, bool);

/// What becomes of the changes of one target transaction.
fn written(changes: &[Change], targets: &[Target], sharing: Sharing) -> Vec<Written> {
    let (mut gathering, mut builder) = (Gathering::default(), Builder::new(false));
    let mut out = Vec::new();
    let place = |run: &Run| {
        let is_it = |target: &Target| {
            target
                .as_ref()
                .is_ok_and(|one| one.id() == run.mapped().id())
        };
        targets.iter().position(is_it).unwrap() as u32
    };
    let write = |gathering: &mut Gathering, out: &mut Vec<Written>| {
        while let Some(run) = gathering.next_ready() {
            assert_eq!(run.places().len(), run.rows().len());
            let is_shared = run.statement().is_some();
            out.push((Some(run.form()), place(&run), run.rows().len(), is_shared));
        }
    };
    for (number, change) in changes.iter().enumerate() {
        let place = Place {
            transaction: 0,
            change: number,
        };
        let waits = gathering.take(change, targets, sharing, &mut builder, place);
        write(&mut gathering, &mut out);
        if !waits.unwrap() {
            let table = match change {
                Change::Insert { table, .. }
                | Change::Update { table, .. }
                | Change::Delete { table, .. } => *table,
                _ => u32::MAX,
            };
            out.push((None, table, 1, false));
        }
    }
    gathering.end();
    write(&mut gathering, &mut out);
    out
}

#[test]
fn changes_that_are_alike_share_a_statement() {
    let table = table(Identity::Default, &COLUMNS);
    let target = mapped(&table, shape());
    let check = |changes: &[Change], expected: &[(Form, usize, bool)]| {
        let written = written(changes, std::slice::from_ref(&target), Sharing::All);
        let expected = expected
            .iter()
            .map(|&(form, rows, is_shared)| (Some(form), 0, rows, is_shared));
        assert_eq!(written, expected.collect::<Vec<_>>());
    };
    let (copy, join) = (COPY_ROWS_MIN, JOIN_ROWS_MIN);
    check(&[], &[]);
    check(&inserts(&table, copy - 1), &[(Form::Copy, copy - 1, false)]);
    check(&inserts(&table, copy), &[(Form::Copy, copy, true)]);
    check(
        &updates(&table, join - 1),
        &[(Form::Update, join - 1, false)],
    );
    check(&updates(&table, join), &[(Form::Update, join, true)]);
    check(&deletes(&table, join), &[(Form::Delete, join, true)]);
    let most = JOIN_ROWS_MAX;
    check(
        &updates(&table, most + 1),
        &[(Form::Update, most, true), (Form::Update, 1, false)],
    );
    let document = "x".repeat(4_000);
    let large = Vec::from_iter((0..9).map(|id| update(&table, None, &[Int(id), Text(&document)])));
    check(&large, &[(Form::Update, 9, false)]);
    for (bytes, is_shared) in [(4_000, true), (15_000, false)] {
        let value = "x".repeat(bytes);
        let rows = Vec::from_iter((0..9).map(|id| insert(&table, &[Int(id), Text(&value)])));
        check(&rows, &[(Form::Copy, 9, is_shared)]);
    }
    // Another operation ends what was gathered, and so does a key that is there already.
    let mixed = [inserts(&table, 9), updates(&table, 9), updates(&table, 9)].concat();
    check(
        &mixed,
        &[
            (Form::Copy, 9, true),
            (Form::Update, 9, true),
            (Form::Update, 9, true),
        ],
    );
}

#[test]
fn an_update_that_may_change_the_key_stands_alone_and_in_its_place() {
    let table = table(Identity::Default, &COLUMNS);
    let target = mapped(&table, shape());
    let moved = update(&table, Some(&[Int(1), NotSent]), &[Int(2), Null]);
    let changes = [inserts(&table, 9), vec![moved], inserts(&table, 9)].concat();
    let copy = (Some(Form::Copy), 0, 9, true);
    let expected = [copy, (None, 0, 1, false), copy];
    let written = written(&changes, std::slice::from_ref(&target), Sharing::All);
    assert_eq!(written, expected);
}

#[test]
fn what_is_small_or_runs_singly_does_not_wait_for_counts() {
    let table = table(Identity::Default, &COLUMNS);
    let targets = [mapped(&table, shape())];
    let changes = [inserts(&table, 9), updates(&table, 9)].concat();
    let alone = vec![(None, 0, 1, false); 9];
    let copy = vec![(Some(Form::Copy), 0, 9, true)];
    let inserts_only = written(&changes, &targets, Sharing::Inserts);
    assert_eq!(inserts_only, [copy, alone.clone()].concat());
    let singly = written(&changes, &targets, Sharing::Nothing);
    assert_eq!(singly, [alone.clone(), alone].concat());
}

/// How two tables, the second of that shape, take turns: one INSERT each, 9 times.
fn turns(mut relation: Relation) -> Vec<Written> {
    let table = table(Identity::Default, &COLUMNS);
    relation.oid = 2;
    turns_of(&table, &[mapped(&table, shape()), mapped(&table, relation)])
}

fn turns_of(table: &Table, targets: &[Target]) -> Vec<Written> {
    let other = |change: Change| match change {
        Change::Insert { new, .. } => Change::Insert { table: 1, new },
        change => change,
    };
    let pairs = inserts(table, 9).into_iter().zip(inserts(table, 9));
    let changes: Vec<Change> = pairs.flat_map(|(one, two)| [one, other(two)]).collect();
    written(&changes, targets, Sharing::All)
}

/// Nobody sees in which order two tables were changed inside one transaction, unless one can reach
/// the other's rows, or something that fires or is called looks at them.
#[test]
fn tables_that_stand_apart_need_not_take_turns() {
    let both = [
        (Some(Form::Copy), 0, 9, true),
        (Some(Form::Copy), 1, 9, true),
    ];
    assert_eq!(turns(shape()), both);
    assert_eq!(
        turns(with(|one| one.kind = RelationKind::Partitioned)),
        both
    );
    assert_eq!(turns(hindered(|one| one.is_partition = true)), both);
    let pair = [(Some(Form::Copy), 0, 1, false), (None, 1, 1, false)];
    assert_eq!(turns(hindered(|one| one.trigger = true)), pair.repeat(9));
    assert_eq!(turns(calling(None, true)), pair.repeat(9));
    // A default does not run where the column is published.
    assert_eq!(turns(calling(Some(1), true)), both);
}

#[test]
fn hundreds_of_tables_keep_their_batches() {
    let table = table(Identity::Default, &COLUMNS);
    let targets = Vec::from_iter((1..=600).map(|oid| mapped(&table, Relation { oid, ..shape() })));
    let changes = Vec::from_iter((0..600 * 9_u32).map(|number| Change::Insert {
        table: number % 600,
        new: tuple(&table, &[Int(number.into()), Null]),
    }));
    let expected = Vec::from_iter((0..600).map(|place| (Some(Form::Copy), place, 9, true)));
    assert_eq!(written(&changes, &targets, Sharing::All), expected);
}

/// The table was altered between them, in the same transaction or unit.
#[test]
fn changes_of_two_shapes_of_a_table_keep_their_order() {
    let before = table(Identity::Default, &["!id:int4"]);
    let after = table(Identity::Default, &COLUMNS);
    let targets = [mapped(&before, shape()), mapped(&after, shape())];
    let insert = insert(&before, &[Int(1)]);
    let Change::Update { old, new, .. } = update(&after, None, &[Int(1), Null]) else {
        unreachable!("an UPDATE is one");
    };
    let update = Change::Update { table: 1, old, new };
    let written = written(&[insert, update], &targets, Sharing::Inserts);
    let expected = [(Some(Form::Copy), 0, 1, false), (None, 1, 1, false)];
    assert_eq!(written, expected);
}

#[test]
fn updates_with_whole_old_rows_share_a_statement_while_they_keep_their_keys() {
    let table = table(Identity::Full, &COLUMNS);
    let change = |old, new| update(&table, Some(&[Int(old), Text("a")]), &[Int(new), Unchanged]);
    let mut changes = Vec::from_iter((0..9).map(|id| change(id, id)));
    changes.push(change(9, 10));
    let written = written(&changes, &[mapped(&table, shape())], Sharing::All);
    let expected = [(Some(Form::Update), 0, 9, true), (None, 0, 1, false)];
    assert_eq!(written, expected);
}

/// The rows of one may be the other's.
#[test]
fn a_partition_and_its_table_take_turns() {
    let table = table(Identity::Default, &COLUMNS);
    let whole = with(|one| {
        one.kind = RelationKind::Partitioned;
        one.oid = 2;
    });
    let targets = [
        mapped(&table, whole),
        mapped(&table, hindered(|one| one.is_partition = true)),
    ];
    let [one, other] = [0, 1].map(|place| (Some(Form::Copy), place, 1, false));
    assert_eq!(turns_of(&table, &targets), [one, other].repeat(9));
}

#[test]
fn two_partitions_or_two_partitioned_tables_need_not_take_turns() {
    let table = table(Identity::Default, &COLUMNS);
    let partition = || hindered(|one| one.is_partition = true);
    let root = || with(|one| one.kind = RelationKind::Partitioned);
    for (one, mut other) in [(partition(), partition()), (root(), root())] {
        other.oid = 2;
        let targets = [mapped(&table, one), mapped(&table, other)];
        let both = [0, 1].map(|place| (Some(Form::Copy), place, 9, true));
        assert_eq!(turns_of(&table, &targets), both);
    }
}

/// A relation, and which forms its rows may have.
type Case = (&'static str, fn() -> Relation, &'static [Form]);

#[test]
#[allow(clippy::too_many_lines, reason = "one table")]
fn a_table_has_the_forms_that_mean_the_same() {
    const ALL: &[Form] = &[Form::Copy, Form::Update, Form::Delete];
    const CASES: &[Case] = &[
        ("plain", shape, ALL),
        (
            "partitioned",
            || with(|one| one.kind = RelationKind::Partitioned),
            ALL,
        ),
        (
            "a trigger fires",
            || hindered(|one| one.trigger = true),
            &[],
        ),
        (
            "row level security",
            || hindered(|one| one.row_security = true),
            &[],
        ),
        (
            "a foreign table among the partitions",
            || hindered(|one| one.foreign_partition = true),
            &[],
        ),
        (
            "many partitions",
            || hindered(|one| one.many_partitions = true),
            ALL,
        ),
        (
            "another unique index",
            || hindered(|one| one.several_unique = true),
            ALL,
        ),
        (
            "a check that may look at rows",
            || calling(None, true),
            &[Form::Delete],
        ),
        (
            "a default that may look at rows",
            || calling(Some(2), true),
            &[Form::Update, Form::Delete],
        ),
        (
            "the same of a published column",
            || calling(Some(1), true),
            ALL,
        ),
        (
            "a check that looks at its value alone",
            || calling(None, false),
            ALL,
        ),
        (
            "no key",
            || relation(&["id:int4", "v:text"], &[]),
            &[Form::Copy],
        ),
        (
            "a published column is generated",
            || relation(&["id:int4", "v:text generated"], &[0]),
            &[Form::Delete],
        ),
        (
            "a column of its own is generated",
            || relation(&["id:int4", "v:text", "own:int4 generated"], &[0]),
            ALL,
        ),
        (
            "an identity column that only the subscriber may fill",
            || relation(&["id:int4 always", "v:text"], &[0]),
            ALL,
        ),
        (
            "no column that an UPDATE may name",
            || relation(&["id:int4 always", "v:text always"], &[0]),
            &[Form::Copy, Form::Delete],
        ),
        (
            "a column of its own has a default",
            || relation(&["id:int4", "v:text", "own:int4 default"], &[0]),
            ALL,
        ),
        (
            "a column of its own is of a domain",
            || relation(&["id:int4", "v:text", "own:int4 domain"], &[0]),
            &[Form::Update, Form::Delete],
        ),
        (
            "a published column is of a domain",
            || relation(&["id:int4", "v:text domain"], &[0]),
            ALL,
        ),
        (
            "values that no array can hold",
            || relation(&["id:int4", "v:text noarray"], &[0]),
            &[Form::Copy, Form::Delete],
        ),
        (
            "keys that no array can hold",
            || relation(&["id:int4 noarray", "v:text"], &[0]),
            &[Form::Copy],
        ),
    ];
    let table = table(Identity::Default, &COLUMNS);
    for (what, relation, expected) in CASES {
        let target = mapped(&table, relation());
        let runs = [
            inserts(&table, 100),
            updates(&table, 100),
            deletes(&table, 100),
        ];
        let targets = std::slice::from_ref(&target);
        let forms = runs
            .iter()
            .filter_map(|run| written(run, targets, Sharing::All)[0].0);
        let forms: Vec<Form> = forms.collect();
        assert_eq!(&forms, expected, "{what}");
    }
}

/// A table whose check, or whose column's default, calls a function of the user's own.
fn calling(default_of: Option<usize>, may_look: bool) -> Relation {
    let mut relation = relation(&["id:int4", "v:text", "own:int4 default"], &[0]);
    relation.keys.calls.push(Call {
        function: "public.looks".into(),
        default_of,
        may_look,
    });
    relation
}

fn with(change: fn(&mut Relation)) -> Relation {
    let mut relation = shape();
    change(&mut relation);
    relation
}

fn hindered(hinder: fn(&mut Hindrances)) -> Relation {
    let mut relation = shape();
    hinder(&mut relation.hindrances);
    relation
}

#[test]
fn what_a_batch_says() {
    let table = table(Identity::Default, &["!id:int4", "big:text", "!b:text"]);
    let target = mapped(
        &table,
        relation(&["b:text", "own:int4", "big:text", "id:int4"], &[3, 0]),
    );
    let mapped = target.unwrap();
    let check = |form, absent: &[usize], sql: &str, types: &[u32], key: &[usize]| {
        let mut mask = Mask::default();
        absent.iter().for_each(|&place| mask.insert(place));
        let statement = mapped.batch_statement(form, &mask);
        assert_eq!(statement.sql(), sql);
        let types: Vec<u32> = types.iter().map(|oid| oid + 1_000_000).collect();
        assert_eq!(statement.parameter_types(), types);
        assert_eq!(mapped.batch_key(form, &mask), key);
        let again = mapped.batch_statement(form, &mask);
        assert!(Arc::ptr_eq(&statement, &again), "made once");
    };
    let copy = "COPY \"s\".\"t\" (\"id\", \"big\", \"b\") FROM STDIN";
    check(Form::Copy, &[], copy, &[], &[]);
    let condition = "t.\"id\" OPERATOR(\"pg_catalog\".=) ANY (ARRAY[v.c1]) AND \
                     t.\"b\" OPERATOR(\"pg_catalog\".=) ANY (ARRAY[v";
    let arrays = |count: usize| {
        let unnests: Vec<String> = (1..=count)
            .map(|number| format!("pg_catalog.unnest(${number})"))
            .collect();
        let names: Vec<String> = (1..=count).map(|number| format!("c{number}")).collect();
        format!(
            "(SELECT {} LIMIT pg_catalog.cardinality($1)) AS v ({})",
            unnests.join(", "),
            names.join(", ")
        )
    };
    let update = format!(
        "UPDATE ONLY \"s\".\"t\" AS t SET \"big\" = v.c2 FROM {} WHERE {condition}.c3])",
        arrays(3)
    );
    check(Form::Update, &[], &update, &[23, 25, 25], &[0, 2]);
    let toasted = format!(
        "UPDATE ONLY \"s\".\"t\" AS t SET \"id\" = t.\"id\" FROM {} WHERE {condition}.c2])",
        arrays(2)
    );
    check(Form::Update, &[1], &toasted, &[23, 25], &[0, 1]);
    let delete = format!(
        "DELETE FROM ONLY \"s\".\"t\" AS t USING {} WHERE {condition}.c2])",
        arrays(2)
    );
    check(Form::Delete, &[], &delete, &[23, 25], &[0, 1]);
}

#[test]
fn values_are_escaped_as_copy_and_arrays_read_them() {
    let columns = ["!id:int4", "v:text", "b:bool", "f:float8", "x:bytea"];
    let table = table(Identity::Default, &columns);
    let own = ["id:int4", "v:text", "b:bool", "f:float8", "x:bytea"];
    let own = own.map(|column| column.replace("b:bool", "b:text"));
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    let target = mapped(&table, relation(&own, &[0]));
    let check = |text: Value<'static>, line: &str, element: &str| {
        let row = [Int(-7), text, Bool(true), Float8(-0.0), Binary(&[0, 255])];
        let mut builder = Builder::new(false);
        let targets = std::slice::from_ref(&target);
        builder.build_text(&insert(&table, &row), targets).unwrap();
        let mut out = Vec::new();
        copy_row(builder.parameters().values(), &mut out);
        let expected = format!("-7\t{line}\tt\t-0\t\\\\x00ff\n");
        assert_eq!(String::from_utf8(out).unwrap(), expected);
        let mut rows = Rows::default();
        assert!(rows.add(builder.parameters(), &[0]));
        assert!(!rows.add(builder.parameters(), &[0]), "the key is there");
        let next = [Int(8), Null, Null, Null, Null];
        builder.build_text(&insert(&table, &next), targets).unwrap();
        assert!(
            !rows.add(builder.parameters(), &[0, 1]),
            "part of the key is NULL"
        );
        assert!(rows.add(builder.parameters(), &[0]));
        let mut arrays = Vec::new();
        rows.arrays(|append| {
            let mut array = Vec::new();
            append(&mut array);
            arrays.push(String::from_utf8(array).unwrap());
        });
        let expected = [
            "{\"-7\",\"8\"}",
            &format!("{{{element},NULL}}"),
            "{\"t\",NULL}",
            "{\"-0\",NULL}",
            "{\"\\\\x00ff\",NULL}",
        ];
        assert_eq!(arrays, expected);
    };
    check(Null, "\\N", "NULL");
    check(Text(""), "", "\"\"");
    check(Text("NULL"), "NULL", "\"NULL\"");
    check(Text("\\N"), "\\\\N", "\"\\\\N\"");
    check(Text("\\."), "\\\\.", "\"\\\\.\"");
    check(
        Text("a\tb\nc\r\u{8}ü \"q\" {1,2}"),
        "a\\tb\\nc\\r\u{8}ü \"q\" {1,2}",
        "\"a\tb\nc\r\u{8}ü \\\"q\\\" {1,2}\"",
    );
}

#[test]
fn rows_with_other_columns_are_another_statement() {
    let table = table(Identity::Default, &["!id:int4", "big:text", "v:text"]);
    let target = mapped(&table, relation(&["id:int4", "big:text", "v:text"], &[0]));
    let targets = std::slice::from_ref(&target);
    let mut builder = Builder::new(false);
    let mut build = |row: &[Value<'_>]| {
        let statement = builder.build_text(&update(&table, None, row), targets);
        (
            statement.unwrap().unwrap().id(),
            builder.absent().is_empty(),
        )
    };
    let (whole, none_absent) = build(&[Int(1), Text("a"), Null]);
    assert!(none_absent);
    assert_eq!(build(&[Int(2), Null, Null]), (whole, true));
    let (partial, none_absent) = build(&[Int(3), Unchanged, Null]);
    assert!(partial != whole && !none_absent);
}
