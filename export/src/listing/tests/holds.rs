//! Tests that held tables move independently, and that each change is written once.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;

use super::{TestExport, name_table};
use crate::listing::{DueLsns, hold_tables, park_reached_tables, plan_replay, release_tables};
use crate::state::{CopyState, ExportProgress, ExportState, TableHold};

/// A stream whose link `n` commits at LSN `n`, ends at `n + 1`, and changes every table.
struct HoldModel {
    state: ExportState,
    due: DueLsns,
    /// The number of each table's changes that have been written.
    written: BTreeMap<TableName, u64>,
    main: u64,
}

impl HoldModel {
    fn write_link(&mut self, lsn: u64, is_writer: impl Fn(Option<&TableHold>) -> bool) {
        for (table, count) in &mut self.written {
            if is_writer(self.state.change_table(table).hold.as_ref()) {
                assert_eq!(*count, lsn, "{table}");
                *count += 1;
            }
        }
    }

    fn advance_main(&mut self) {
        self.write_link(self.main, |hold| hold.is_none());
        self.main += 1;
        self.state.progress.as_mut().unwrap().exported_lsn = Lsn(self.main);
    }

    fn advance_replay(&mut self) {
        let locate = |state: &ExportState| state.find_replay().map(|one| one.exported_lsn);
        let before = locate(&self.state).unwrap_or_default();
        let limit = plan_replay(&mut self.state, &self.due, before, Lsn(self.main));
        let Some(lsn) = locate(&self.state) else {
            return;
        };
        if lsn.0 == self.main || limit.is_some_and(|limit| limit <= lsn) {
            park_reached_tables(&mut self.state, &self.due, lsn, lsn);
            if lsn.0 == self.main {
                release_tables(&mut self.state, lsn);
            }
            return;
        }
        self.write_link(lsn.0, |hold| {
            hold.is_some_and(|one| !one.is_parked && one.lsn <= lsn)
        });
        let progress = self.state.progress.as_mut().unwrap();
        progress.replay.as_mut().unwrap().exported_lsn.0 += 1;
    }

    fn request_copy(&mut self, table: &TableName) {
        self.state.change_table(table).request_rows();
        self.due.remove(table);
        hold_tables(&mut self.state, Lsn(self.main), false);
    }

    /// Completes the table's copy, or writes its rows if they come next.
    fn advance_copy(&mut self, table: &TableName) {
        let entry = self.state.change_table(table);
        let Some(hold) = entry.hold.as_ref().filter(|_| entry.copy.is_some()) else {
            return;
        };
        let snapshot = *self.due.entry(table.clone()).or_insert(Lsn(self.main));
        if hold.is_parked && hold.lsn >= snapshot {
            assert_eq!(self.written[table], snapshot.0, "{table}");
            entry.copy = None;
            self.due.remove(table);
        }
    }
}

#[test]
fn in_any_order_each_change_is_written_once_and_no_table_waits_for_another_copy() {
    let tables = Vec::from_iter((0..14).map(|number| name_table(&format!("t{number}"))));
    for seed in 0..30_u32 {
        eprintln!("seed {seed}");
        let mut model = HoldModel {
            state: ExportState::default(),
            due: DueLsns::new(),
            written: tables.iter().map(|table| (table.clone(), 0)).collect(),
            main: 0,
        };
        model.state.progress = Some(ExportProgress::start("here".to_owned(), Lsn(0)));
        // This copy is never made.
        model.request_copy(&tables[0]);
        let mut random = DefaultHasher::new();
        for _ in 0..300 {
            seed.hash(&mut random);
            let table = &tables[1 + random.finish() as usize % 13];
            match random.finish() % 10 {
                0 => model.request_copy(table),
                1..=2 => model.advance_main(),
                3..=5 => model.advance_copy(table),
                _ => model.advance_replay(),
            }
        }
        for _ in 0..400 {
            tables[1..]
                .iter()
                .for_each(|table| model.advance_copy(table));
            model.advance_replay();
        }
        for table in &tables[1..] {
            assert!(!model.state.tables()[table].is_pending(), "{table}");
            assert_eq!(model.written[table], model.main, "{table}");
        }
        assert_eq!(
            model.state.find_oldest_progress().unwrap().exported_lsn,
            Lsn(0)
        );
    }
}

#[test]
fn only_first_rows_hold_a_table_while_the_producer_is_busy() {
    for (is_first, is_busy, is_held) in [
        (true, true, true),
        (false, true, false),
        (false, false, true),
    ] {
        let mut export = TestExport::with_table();
        export.change_table().copy = Some(CopyState::request(is_first));
        assert_eq!(hold_tables(&mut export.state, Lsn(150), is_busy), is_held);
        assert_eq!(export.change_table().find_due_copy().is_some(), is_held);
    }
}

#[test]
fn the_replay_of_an_earlier_release_continues_at_its_position() {
    check_released_replay(2);
    check_released_replay(4);
}

fn check_released_replay(format: u8) {
    let fields = r#""position":"p","start_lsn":"0/1","commit_time_us":5,"prepared":[],
        "has_earlier_prepared":true,"split":null"#;
    let replay = format!(r#"{{"format":1,"exported_lsn":"0/5",{fields}}}"#);
    let progress =
        format!(r#"{{"format":{format},"exported_lsn":"0/9",{fields},"replay":{replay}}}"#);
    let table = r#"{"listing":"listed","has_events":true,"hold":{"lsn":"0/2","mark":"a cause"},
        "copy":{"request":"a","is_first":true,"is_postponed":true}}"#;
    let mut export = TestExport::new();
    export
        .state
        .apply("progress", Some(progress.as_bytes()))
        .unwrap();
    export
        .state
        .apply(r#"table/["public","t"]"#, Some(table.as_bytes()))
        .unwrap();
    hold_tables(&mut export.state, Lsn(9), false);
    plan_replay(&mut export.state, &DueLsns::new(), Lsn(5), Lsn(9));
    assert_eq!(export.state.find_replay(), None);
    assert!(!export.change_table().copy.take().unwrap().is_first);
    plan_replay(&mut export.state, &DueLsns::new(), Lsn(0), Lsn(9));
    assert_eq!(export.state.find_replay().unwrap().exported_lsn, Lsn(5));
    release_tables(&mut export.state, Lsn(9));
    assert_eq!(export.change_table().mark.take().unwrap().reason, "a cause");
    assert!(!export.state.has_holds());
}
