//! Tests that an export keeps its promises on another server.

use walbraid_debezium::{ColumnMask, MaskKind};
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::Member;
use walbraid_schemas::table::facts::{ColumnFacts, TableFacts};

use super::Decision::{Mark, Nothing, Rows, RowsAndMark};
use super::{
    Decision, Edit, OID, TestExport, add_column, build_inventory, build_member, define_table,
    name_table, parse_pattern,
};
use crate::encoders::follow_hidden_columns;
use crate::listing::{hold_tables, mark_table, rebase_state};
use crate::state::{
    ExportEnd, ExportPredecessor, ExportProgress, ExportRequest, ExportState, StateRecord,
};

/// The OID of table `t` on the new server.
const MOVED_OID: u32 = 20;
/// The new server's LSNs are below the old one's.
const START: Lsn = Lsn(30);

fn move_export(export: &mut TestExport, member: Member, is_late: bool) {
    let baseline = build_inventory(if is_late { 40 } else { 20 }, vec![member]);
    export.state = rebase_state(&export.state, &export.config, &baseline, START, is_late);
}

fn build_table(oid: u32, table: &str, columns: &[&str], is_partitioned: bool) -> Member {
    let mut member = build_member(oid, table);
    member.columns.clear();
    member.last_column = 0;
    for name in columns {
        add_column(&mut member, name);
    }
    if is_partitioned {
        member.root = Some(name_table(table));
        member.root_oid = Some(oid);
        member.table = name_table("partition");
        member.oid += 1;
    }
    member
}

/// Whether a row is exported if the producer has found the columns of `catalog`.
fn accepts_row(
    export: &mut TestExport,
    (oid, table): (u32, &str),
    row: &[&str],
    catalog: &[&str],
) -> bool {
    let mut facts = TableFacts {
        oid,
        is_known: true,
        ..TableFacts::default()
    };
    for (number, name) in (1..).zip(catalog).filter(|(_, name)| row.contains(*name)) {
        let column = ColumnFacts {
            name: (*name).to_owned(),
            number: Some(number),
            ..ColumnFacts::default()
        };
        facts.columns.push(column);
    }
    let table = define_table(table, row);
    follow_hidden_columns(&mut export.state, &export.config, (&table, &facts)).is_ok()
}

#[test]
fn a_hidden_column_stays_hidden_after_a_migration_on_the_new_server() {
    const BEFORE: &[&str] = &["id", "v", "n"];
    let cases: &[(&str, &[&str], bool)] = &[
        ("t", BEFORE, true),
        ("t", &["id", "v", "n", "w"], true),
        ("t", &["id", "w", "n"], false),
        ("t", &["id", "w", "n", "v"], false),
        ("t", &["id", "n", "v"], false),
        ("u", BEFORE, false),
        ("u", &["id", "w", "n"], false),
    ];
    for &(table, after, expected) in cases {
        for bits in 0..8 {
            let is_masked = bits & 1 != 0;
            let is_partitioned = bits & 2 != 0;
            let is_late = bits & 4 != 0;
            let mut export = TestExport::with_table();
            let columns = parse_pattern("public.t.v");
            let events = &mut export.config.events;
            if is_masked {
                let kind = MaskKind::Hash;
                events.masks.columns.push(ColumnMask { columns, kind });
            } else {
                events.exclude_columns.push(columns);
            }
            let old = build_table(OID, "t", BEFORE, is_partitioned);
            export.state.set_inventory(build_inventory(100, vec![old]));
            assert!(accepts_row(&mut export, (OID, "t"), BEFORE, BEFORE));
            let listed = if is_late {
                (table, after)
            } else {
                ("t", BEFORE)
            };
            let new = build_table(MOVED_OID, listed.0, listed.1, is_partitioned);
            move_export(&mut export, new, is_late);
            // The producer starts after the migration, and finds a row from before it.
            let is_accepted = accepts_row(&mut export, (MOVED_OID, "t"), BEFORE, after)
                && accepts_row(&mut export, (MOVED_OID, table), after, after);
            assert_eq!(is_accepted, expected, "{table} {after:?} {bits:03b}");
        }
    }
}

#[test]
fn a_table_without_partitions_keeps_its_hidden_columns() {
    const BEFORE: &[&str] = &["id", "v"];
    for (after, expected) in [(BEFORE, true), (&["id", "w"][..], false)] {
        let mut export = TestExport::with_table();
        export
            .config
            .events
            .exclude_columns
            .push(parse_pattern("public.t.v"));
        assert!(accepts_row(&mut export, (OID, "t"), BEFORE, BEFORE));
        let mut bare = build_inventory(20, Vec::new());
        bare.bare_roots.push(name_table("t"));
        export.state.set_inventory(bare.clone());
        export.state = rebase_state(&export.state, &export.config, &bare, START, false);
        let is_accepted = accepts_row(&mut export, (MOVED_OID, "t"), after, after);
        assert_eq!(is_accepted, expected, "{after:?}");
    }
}

#[test]
fn only_a_table_that_changed_on_the_new_server_gets_rows_or_a_mark() {
    let cases: &[(&str, Edit<Member>, Decision)] = &[
        ("t", |_| {}, Nothing),
        ("t", |one| add_column(one, "w").is_blank = true, Nothing),
        ("t", |one| add_column(one, "w").has_missing = true, Rows),
        ("t", |one| one.columns[1].name = "w".to_owned(), Rows),
        ("u", |one| one.table = name_table("u"), Rows),
    ];
    for (index, &(table, edit, expected)) in cases.iter().enumerate() {
        for (oid, is_late) in [(OID, false), (MOVED_OID, false), (MOVED_OID, true)] {
            let mut export = TestExport::with_table();
            export.change_table().identity = Some((OID, Lsn(60)));
            let before = build_member(oid, "t");
            let mut after = before.clone();
            edit(&mut after);
            let listed = if is_late { after.clone() } else { before };
            move_export(&mut export, listed, is_late);
            export.follow_members(vec![after]);
            assert_eq!(export.read_decision(table), expected, "{index} {is_late}");
        }
    }
}

#[test]
fn due_rows_are_requested_again_and_lost_changes_give_a_mark() {
    for (has_events, is_behind, is_copied, expected) in [
        (true, false, false, Rows),
        (true, false, true, Nothing),
        (true, true, false, RowsAndMark),
        (true, true, true, Mark),
        (false, true, false, Rows),
        (false, true, true, Rows),
    ] {
        let mut export = TestExport::with_table();
        export.state.progress = Some(ExportProgress::start("here".to_owned(), Lsn(100)));
        export.change_table().has_events = has_events;
        export.change_table().request_rows();
        hold_tables(&mut export.state, Lsn(100), false);
        export.change_table().copy.take_if(|_| is_copied);
        export.state.progress.as_mut().unwrap().exported_lsn.0 += u64::from(is_behind);
        move_export(&mut export, build_member(MOVED_OID, "t"), false);
        let found = export.read_decision("t");
        assert_eq!(found, expected, "{has_events} {is_behind} {is_copied}");
        assert_eq!(export.change_table().hold, None);
        assert_eq!(export.change_table().copied_lsn, Lsn::INVALID);
    }
}

fn apply_records(state: &mut ExportState, records: Vec<StateRecord>) {
    for (key, value) in records {
        state.apply(&key, value.as_deref()).unwrap();
    }
}

#[test]
fn a_move_back_replaces_the_sealed_state() {
    let mut stored = ExportState::default();
    stored.change_table(&name_table("stale")).has_events = true;
    stored.change_route("stale", |_| {});
    let baseline = build_inventory(20, vec![build_member(MOVED_OID, "t")]);
    let successor_topic = None;
    let mut records = stored.encode_seal(&ExportEnd { successor_topic });
    records.extend(ExportState::encode_baseline(&baseline));
    apply_records(&mut stored, records);
    assert!(stored.end.is_some() && stored.awaits_handover);
    assert_eq!(serde_json::json!(stored.progress)["format"], 3);

    let mut export = TestExport::with_table();
    mark_table(&mut export.state, &name_table("t"), "reason");
    export.state.change_route("orders", |_| {});
    let requests = &mut export.state.requests;
    requests.insert("request/1".to_owned(), ExportRequest::Reset);
    let predecessor = ExportPredecessor {
        topic: "walbraid.s".to_owned(),
        start_lsn: START,
        has_other_writer: true,
    };
    let state = rebase_state(&export.state, &export.config, &baseline, START, false);
    let records = state.encode_successor(&stored, &predecessor);
    apply_records(&mut stored, records);
    assert!(stored.end.is_none() && !stored.awaits_handover);
    assert!(stored.has_other_writer(&export.config));
    assert_eq!(stored.progress, Some(ExportProgress::start_unread(START)));
    export.change_table().copied_lsn = Lsn::INVALID;
    assert_eq!(stored.tables(), export.state.tables());
    assert_eq!(stored.routes(), export.state.routes());
    assert_eq!(stored.requests, export.state.requests);
}
