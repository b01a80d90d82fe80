//! Tests the decisions that follow from two inventories.

use walbraid_debezium::TopicRoute;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::{Entry, Inventory, Member, Storage};

use super::Decision::{self, Mark, Nothing, Rows, RowsAndMark};
use super::{
    Edit, NEW_OID, OID, TestExport, add_column, build_inventory, build_member, name_table,
    parse_pattern,
};
use crate::config::is_skipped_work_table;
use crate::listing::{InventoryQueue, follow_inventory, has_followed};
use crate::state::TableListing;

fn rewrite_column(member: &mut Member, index: usize) {
    (member.file, member.columns[index].xid) = (99, 2);
}

/// The decision about `t` after `edit`. `capture` is 0 unless DDL is replicated.
fn follow_edit(edit: Edit<Member>, capture: i64) -> Decision {
    let mut export = TestExport::with_table();
    export.change_table().has_assumed_key = true;
    let [mut old, mut new] =
        [100, 200].map(|lsn| build_inventory(lsn, vec![build_member(OID, "t")]));
    (old.capture, new.capture) = (capture, capture);
    edit(&mut new.members[0]);
    export.state.set_inventory(old);
    follow_inventory(&mut export.state, &export.config, new);
    export.read_decision("t")
}

#[test]
fn changed_columns_are_left_to_replicated_commands_if_there_are_any() {
    let cases: &[(&str, Edit<Member>, Decision)] = &[
        ("unchanged", |_| {}, Nothing),
        ("VACUUM FULL", |one| one.file = 99, Nothing),
        ("SET NOT NULL", |one| one.columns[1].xid = 2, Nothing),
        ("new column", |one| _ = add_column(one, "w"), Nothing),
        ("dropped column", |one| one.columns.truncate(1), Nothing),
        (
            "constant default",
            |one| add_column(one, "w").has_missing = true,
            Rows,
        ),
        (
            "volatile default",
            |one| {
                add_column(one, "w");
                one.file = 99;
            },
            Rows,
        ),
        (
            "hidden rewrite",
            |one| {
                add_column(one, "w").is_blank = true;
                one.file = 99;
            },
            Mark,
        ),
        (
            "dropped and added",
            |one| {
                one.columns.truncate(1);
                add_column(one, "v");
            },
            Rows,
        ),
        ("renamed column", |one| one.columns[1].name.push('2'), Rows),
        ("renamed key", |one| one.columns[0].name.push('2'), Rows),
        ("rewritten column", |one| rewrite_column(one, 1), Rows),
        ("rewritten key", |one| rewrite_column(one, 0), Mark),
        (
            "SET LOGGED",
            |one| (one.file, one.storage) = (99, Storage::Rewritten),
            Mark,
        ),
        ("late primary key", |one| one.added_key = 7, Mark),
    ];
    for &(case, edit, expected) in cases {
        assert_eq!(follow_edit(edit, 0), expected, "{case}");
        assert_eq!(follow_edit(edit, 5), Nothing, "{case}, replicated");
    }
}

#[test]
fn some_changes_count_with_and_without_replicated_commands() {
    let cases: &[(&str, Edit<Member>, Decision)] = &[
        (
            "reinterpreted",
            |one| one.columns[1].kind = "oid".into(),
            Rows,
        ),
        ("new row filter", |one| one.definition = 1, Mark),
        ("published again", |one| one.routes = vec![(1, 2)], Mark),
        ("replaced", |one| *one = build_member(NEW_OID, "t"), Mark),
    ];
    for &(case, edit, expected) in cases {
        let found = [0, 5].map(|capture| follow_edit(edit, capture));
        assert_eq!(found, [expected; 2], "{case}");
    }
}

#[test]
fn a_renamed_enum_label_needs_rows_and_a_new_one_does_not() {
    for (labels, expected) in [
        (vec![(7, 1, 0), (7, 2, 9)], Nothing),
        (vec![(7, 1, 9)], Rows),
    ] {
        let (mut export, mut member) = (TestExport::with_table(), build_member(OID, "t"));
        member.columns[1].enums = vec![7];
        let [mut old, mut new] = [100, 200].map(|lsn| build_inventory(lsn, vec![member.clone()]));
        (old.labels, new.labels) = (vec![(7, 1, 0)], labels);
        export.state.set_inventory(old);
        follow_inventory(&mut export.state, &export.config, new);
        assert_eq!(export.read_decision("t"), expected);
    }
}

fn build_partition(oid: u32, entry: Entry) -> Member {
    let mut member = build_member(oid, &format!("t_{oid}"));
    (member.root, member.root_oid) = (Some(name_table("t")), Some(OID));
    member.entry = entry;
    member
}

fn truncate(partitions: &mut [Member]) {
    for one in partitions {
        (one.file, one.storage) = (one.file + 50, Storage::Truncated);
    }
}

#[test]
fn a_root_is_marked_only_if_it_loses_rows_without_events() {
    type Partitions = Vec<Member>;
    // The LSN is that of the root's last TRUNCATE in the stream.
    let cases: &[(&str, Edit<Partitions>, u64, Decision)] = &[
        ("unchanged", |_| {}, 0, Nothing),
        (
            "created",
            |all| all.push(build_partition(NEW_OID, Entry::Created)),
            0,
            Nothing,
        ),
        (
            "attached empty",
            |all| all.push(build_partition(13, Entry::Empty)),
            0,
            Nothing,
        ),
        (
            "attached",
            |all| all.push(build_partition(13, Entry::WithRows)),
            0,
            Rows,
        ),
        ("detached", |all| all.truncate(1), 0, Mark),
        ("one truncated", |all| truncate(&mut all[1..]), 150, Mark),
        ("each truncated", |all| truncate(&mut all[..]), 90, Mark),
        ("root truncated", |all| truncate(&mut all[..]), 150, Nothing),
    ];
    for &(case, edit, truncated_lsn, expected) in cases {
        let mut export = TestExport::with_table();
        let mut partitions = Vec::from([11, 12].map(|oid| build_partition(oid, Entry::Created)));
        export
            .state
            .set_inventory(build_inventory(100, partitions.clone()));
        export.change_table().truncated_lsn = Some(Lsn(truncated_lsn));
        edit(&mut partitions);
        export.follow_members(partitions);
        assert_eq!(export.read_decision("t"), expected, "{case}");
    }
}

#[test]
fn the_first_inventory_requests_the_rows_of_the_selected_tables() {
    let cases: &[(&str, Edit<TestExport>, Decision)] = &[
        ("default", |_| {}, Rows),
        (
            "no snapshot",
            |one| one.config.exports_existing_rows = false,
            Nothing,
        ),
        ("outbox", TestExport::make_outbox, Nothing),
        (
            "excluded",
            |one| one.config.exclude_tables.push(parse_pattern("t")),
            Nothing,
        ),
        (
            "not included",
            |one| one.config.include_tables.push(parse_pattern("u")),
            Nothing,
        ),
    ];
    for &(case, edit, expected) in cases {
        let mut export = TestExport::new();
        edit(&mut export);
        export.follow_members(vec![build_member(OID, "t")]);
        assert_eq!(export.read_decision("t"), expected, "{case}");
    }
}

#[test]
fn a_later_table_gets_rows_only_if_the_stream_lacks_some() {
    use TableListing::{Gone, Unlisted};
    for (entry, listing, has_key, expected) in [
        (Entry::Created, Unlisted, true, Nothing),
        (Entry::Empty, Unlisted, true, Nothing),
        (Entry::Unknown, Unlisted, true, Rows),
        (Entry::WithRows, Unlisted, true, Rows),
        (Entry::WithRows, Unlisted, false, RowsAndMark),
        (Entry::Created, Gone, true, Mark),
        (Entry::WithRows, Gone, true, RowsAndMark),
    ] {
        let (mut export, mut member) = (TestExport::with_table(), build_member(NEW_OID, "t"));
        export.state.set_inventory(build_inventory(100, Vec::new()));
        export.change_table().listing = listing;
        if !has_key {
            export.change_table().schemas.key = Some(Vec::new());
        }
        member.entry = entry;
        export.follow_members(vec![member]);
        assert_eq!(export.read_decision("t"), expected, "{entry:?} {listing:?}");
        assert_eq!(export.change_table().listing, TableListing::Listed);
    }
}

#[test]
fn a_table_that_has_gone_is_marked_only_in_a_shared_topic() {
    use TableListing::{Gone, Listed, Unlisted};
    for (listing, has_events, is_shared, expected) in [
        (Listed, false, true, (None, Nothing)),
        (Listed, true, false, (Some(Gone), Nothing)),
        (Listed, true, true, (Some(Gone), Mark)),
        (Unlisted, true, false, (Some(Unlisted), Nothing)),
        (Unlisted, true, true, (Some(Gone), Mark)),
    ] {
        let mut export = TestExport::with_table();
        let entry = export.change_table();
        (entry.listing, entry.has_events) = (listing, has_events);
        entry.identity = Some((OID, Lsn(60)));
        if is_shared {
            let (tables, topic) = (parse_pattern("*"), "all".to_owned());
            export.config.events.routes = vec![TopicRoute { tables, topic }];
        }
        export.follow_members(Vec::new());
        let entry = export.state.tables().get(&name_table("t"));
        let found = (entry.map(|one| one.listing), export.read_decision("t"));
        assert_eq!(found, expected, "{listing:?} {has_events} {is_shared}");
    }
}

#[test]
fn a_root_without_partitions_stays_listed_and_is_repaired_like_any_other() {
    let build = |lsn, has_partition: bool| {
        let (mut inventory, mut partition) =
            (build_inventory(lsn, Vec::new()), build_member(OID, "part"));
        (partition.root, partition.entry) = (Some(name_table("t")), Entry::WithRows);
        match has_partition {
            true => inventory.members.push(partition),
            false => inventory.bare_roots.push(name_table("t")),
        }
        inventory
    };
    for (had_partition, has_partition, exports_again, expected) in [
        (true, false, true, Mark),
        (false, false, true, Nothing),
        (false, true, true, Rows),
        (false, true, false, Mark),
    ] {
        let mut export = TestExport::with_table();
        export.config.exports_again_on_rewrite = exports_again;
        export.state.set_inventory(build(100, had_partition));
        follow_inventory(&mut export.state, &export.config, build(200, has_partition));
        let found = (export.read_decision("t"), export.change_table().listing);
        let case = format!("{had_partition} {has_partition} {exports_again}");
        assert_eq!(found, (expected, TableListing::Listed), "{case}");
    }
}

#[test]
fn an_older_inventory_changes_nothing() {
    let mut export = TestExport::with_table();
    follow_inventory(
        &mut export.state,
        &export.config,
        build_inventory(90, Vec::new()),
    );
    assert_eq!(export.change_table().listing, TableListing::Listed);
    assert_eq!(export.state.inventory().unwrap().taken.1, 100);
}

#[test]
fn a_work_table_is_selected_only_by_its_exact_name() {
    for (table, pattern, is_skipped) in [
        ("t", "*", false),
        ("pgosc_op_t", "*", true),
        ("pgosc_op_t", "pgosc_op_?", true),
        ("pgosc_op_t", "public.pgosc_op_t", false),
    ] {
        let mut config = TestExport::new().config;
        config.include_tables = vec![parse_pattern(pattern)];
        let found = is_skipped_work_table(&config, &name_table(table));
        assert_eq!(found, is_skipped, "{table} {pattern}");
    }
}

#[test]
fn an_inventory_waits_for_the_stream_and_the_newest_is_never_discarded() {
    let mut queue = InventoryQueue::default();
    for (read, lsn, expected) in [
        (vec![10, 20, 30], 9, vec![]),
        (vec![], 20, vec![10, 20]),
        (Vec::from_iter(31..=40), 29, vec![]),
        (vec![], 40, vec![30, 31, 32, 33, 34, 35, 36, 40]),
    ] {
        let read = read.into_iter().map(|lsn| build_inventory(lsn, Vec::new()));
        let reached = queue.take_reached(read.collect(), Lsn(lsn));
        let reached = Vec::from_iter(reached.iter().map(|one| one.taken.1));
        assert_eq!(reached, expected, "{lsn}");
    }
}

#[test]
fn a_later_inventory_counts_as_followed_unless_it_shows_a_migration() {
    let cases: &[(&str, Edit<Inventory>, bool)] = &[
        ("unchanged", |_| {}, true),
        ("new file", |one| one.members[0].file = 99, true),
        (
            "unlisted table",
            |one| one.members.push(build_member(11, "u")),
            true,
        ),
        (
            "altered column",
            |one| one.members[0].columns[1].xid = 2,
            false,
        ),
        ("new key", |one| one.members[0].added_key = 7, false),
        ("dropped", |one| one.members.clear(), false),
        (
            "earlier",
            |one| *one = build_inventory(90, Vec::new()),
            true,
        ),
    ];
    for &(case, edit, expected) in cases {
        let mut inventory = build_inventory(200, vec![build_member(OID, "t")]);
        edit(&mut inventory);
        let found = has_followed(&TestExport::with_table().state, &inventory);
        assert_eq!(found, expected, "{case}");
        assert!(!has_followed(&TestExport::new().state, &inventory));
    }
}
