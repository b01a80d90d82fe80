//! Tests the choice between new rows and a mark.

use walbraid_debezium::{ColumnMask, MaskKind};
use walbraid_schemas::Lsn;

use super::Decision::{self, Deferred, Mark, Nothing, Rows, RowsAndMark};
use super::{Edit, OID, TestExport, build_member, name_table, parse_pattern};
use crate::listing::repair::{ColumnChange, TableRepair};
use crate::state::{CopyState, TableDivergence, TableListing};

fn begin_repair(export: &mut TestExport) -> TableRepair<'_> {
    TableRepair {
        state: &mut export.state,
        config: &export.config,
        lsn: Lsn(150),
    }
}

/// Other values, new rows and stale rows.
fn list_divergences() -> [TableDivergence; 3] {
    [
        TableDivergence::of_values("a".to_owned()),
        TableDivergence::of_new_rows("b".to_owned()),
        TableDivergence::of_stale_rows("c"),
    ]
}

#[test]
fn rows_are_exported_again_only_if_they_repair_the_table() {
    let cases: &[(&str, Edit<TestExport>, [Decision; 3])] = &[
        ("again", |_| {}, [Rows, Rows, Mark]),
        (
            "not again",
            |one| one.config.exports_again_on_rewrite = false,
            [Mark; 3],
        ),
        (
            "no key",
            |one| one.change_table().schemas.key = Some(Vec::new()),
            [Mark; 3],
        ),
        (
            "no events",
            |one| one.change_table().has_events = false,
            [Nothing, Rows, Nothing],
        ),
        (
            "rows from elsewhere",
            |one| {
                one.change_table().has_events = false;
                one.config.exports_existing_rows = false;
            },
            [Rows, Rows, Mark],
        ),
        (
            "rows never exported",
            |one| {
                one.change_table().copied_lsn = Lsn::INVALID;
                one.config.exports_existing_rows = false;
            },
            [Mark; 3],
        ),
        (
            "rows due",
            |one| {
                one.change_table().request_rows();
                one.config.exports_again_on_rewrite = false;
            },
            [Rows, Rows, RowsAndMark],
        ),
        ("outbox", TestExport::make_outbox, [Nothing, Mark, Nothing]),
        (
            "copied later",
            |one| one.change_table().copied_lsn = Lsn(151),
            [Nothing; 3],
        ),
        (
            "gone",
            |one| one.change_table().listing = TableListing::Gone,
            [Nothing; 3],
        ),
        (
            "unlisted",
            |one| one.change_table().listing = TableListing::Unlisted,
            [Deferred; 3],
        ),
    ];
    for &(case, edit, expected) in cases {
        let found = list_divergences().map(|divergence| {
            let mut export = TestExport::with_table();
            edit(&mut export);
            begin_repair(&mut export).repair_table(&name_table("t"), divergence);
            export.read_decision("t")
        });
        assert_eq!(found, expected, "{case}");
    }
}

#[test]
fn the_worst_deferred_divergence_counts_once_the_table_is_listed() {
    for (order, expected) in [([0, 1], Rows), ([0, 2], Mark), ([2, 0], Mark)] {
        let mut export = TestExport::with_table();
        for index in order {
            let divergence = list_divergences().into_iter().nth(index).unwrap();
            begin_repair(&mut export).defer_repair(&name_table("t"), divergence);
        }
        assert_eq!(export.read_decision("t"), Deferred);
        export.follow_members(vec![build_member(OID, "t")]);
        assert_eq!(export.read_decision("t"), expected, "{order:?}");
    }
}

#[test]
fn an_excluded_column_counts_only_in_the_key_or_under_an_exported_name() {
    for (excluded, column, change, expected) in [
        ("public.t.v", "v", ColumnChange::Rewritten, Nothing),
        ("public.t.v", "w", ColumnChange::Rewritten, Rows),
        ("public.t.id", "id", ColumnChange::Rewritten, Mark),
        ("public.t.v", "w", ColumnChange::Renamed("v"), Mark),
        ("public.t.w", "w", ColumnChange::Renamed("v"), Rows),
        ("public.t.?", "w", ColumnChange::Renamed("v"), Nothing),
    ] {
        let mut export = TestExport::with_table();
        export.config.events.exclude_columns = vec![parse_pattern(excluded)];
        begin_repair(&mut export).follow_column(&name_table("t"), column, change);
        assert_eq!(export.read_decision("t"), expected, "{excluded} {column}");
    }
}

#[test]
fn a_renamed_key_column_is_still_the_key() {
    let (mut export, table) = (TestExport::with_table(), name_table("t"));
    begin_repair(&mut export).follow_column(&table, "no", ColumnChange::Renamed("id"));
    assert_eq!(export.read_decision("t"), Rows);
    begin_repair(&mut export).follow_column(&table, "no", ColumnChange::Rewritten);
    assert_eq!(export.read_decision("t"), RowsAndMark);
}

#[test]
fn a_table_is_exported_again_once_a_column_is_no_longer_hidden() {
    // The recorded name of column 2, which is now `v`, and the remaining pattern.
    for (recorded, pattern, expected) in [
        ("v", "public.t.v", Nothing),
        ("v", "public.t.other", Rows),
        ("former", "public.t.former", Nothing),
        ("former", "public.t.v", Nothing),
        ("former", "public.t.other", Rows),
    ] {
        for is_mask in [false, true] {
            let (mut export, columns) = (TestExport::with_table(), parse_pattern(pattern));
            // After a move, a column has records of both kinds.
            export.change_table().masked_columns = vec![(OID, 2, recorded.to_owned())];
            let excluded = (OID, 2, name_table("t"), recorded.to_owned());
            export.change_table().excluded_columns = vec![excluded];
            if is_mask {
                let kind = MaskKind::Hash;
                export.config.events.masks.columns = vec![ColumnMask { columns, kind }];
            } else {
                export.config.events.exclude_columns = vec![columns];
            }
            export.follow_members(vec![build_member(OID, "t")]);
            assert_eq!(export.read_decision("t"), expected, "{recorded} {pattern}");
            export.change_table().copy = None;
            export.follow_members(vec![build_member(OID, "t")]);
            assert_eq!(export.read_decision("t"), Nothing);
        }
    }
}

#[test]
fn a_migration_or_a_truncate_replaces_a_copy_unless_its_snapshot_is_later() {
    let snapshots = [
        (None, false),
        (Some(149), false),
        (Some(150), false),
        (Some(151), true),
    ];
    for is_truncate in [false, true] {
        for (snapshot, is_kept) in snapshots {
            let mut export = TestExport::with_table();
            let mut copy = CopyState::request(false);
            copy.snapshot_lsn = snapshot.map(Lsn);
            export.change_table().copy = Some(copy.clone());
            let (mut repair, table) = (begin_repair(&mut export), name_table("t"));
            if is_truncate {
                repair.repair_keys(&table, TableDivergence::of_stale_rows("a"));
            } else {
                repair.follow_column(&table, "w", ColumnChange::Defaulted);
            }
            let after = export.change_table().copy.take().unwrap();
            assert_eq!(after.request == copy.request, is_kept, "{snapshot:?}");
            assert_eq!(after.is_repair, is_truncate, "{snapshot:?}");
        }
    }
}
