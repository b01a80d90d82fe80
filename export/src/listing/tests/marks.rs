//! Tests which mark a table keeps, and when it gets one.

use walbraid_schemas::Lsn;

use super::Decision::{Mark, Nothing, Rows, RowsAndMark};
use super::{TestExport, name_table};
use crate::listing::hold::mark_after_events;
use crate::listing::{
    follow_requests, hold_tables, mark_new_key, mark_table, release_tables, reset_state,
};
use crate::state::MarkKind::{NewKey, Other};
use crate::state::{CopyState, ExportRequest, TableListing};
use crate::table_topics::routed::follow_routed_shape;

#[test]
fn only_a_new_key_replaces_the_mark_of_a_new_key() {
    for (kinds, expected) in [
        (vec![Other, Other], (Other, "0")),
        (vec![Other, NewKey], (Other, "0")),
        (vec![NewKey, Other], (NewKey, "0")),
        (
            vec![NewKey, NewKey],
            (NewKey, "after another change of key, 1"),
        ),
        (
            vec![NewKey, NewKey, Other, NewKey],
            (NewKey, "after another change of key, 3"),
        ),
    ] {
        let (mut export, table) = (TestExport::with_table(), name_table("t"));
        for (index, kind) in kinds.iter().enumerate() {
            match kind {
                NewKey => mark_new_key(&mut export.state, &table, &index.to_string()),
                Other => mark_table(&mut export.state, &table, &index.to_string()),
            }
        }
        let mark = export.change_table().mark.take().unwrap();
        assert_eq!((mark.kind, &*mark.reason), expected, "{kinds:?}");
    }
}

#[test]
fn a_cleared_mark_leaves_no_kind_behind() {
    let table = name_table("t");
    for (request, expected) in [
        (
            ExportRequest::ClearMark {
                table: table.clone(),
            },
            Nothing,
        ),
        (
            ExportRequest::Again {
                table: table.clone(),
            },
            Rows,
        ),
    ] {
        let mut export = TestExport::with_table();
        mark_new_key(&mut export.state, &table, "the same words");
        export
            .state
            .requests
            .insert("request/1".to_owned(), request);
        follow_requests(&mut export.state);
        assert_eq!(export.read_decision("t"), expected);
        mark_table(&mut export.state, &table, "the same words");
        mark_new_key(&mut export.state, &table, "other words");
        let mark = export.change_table().mark.take().unwrap();
        assert_eq!((mark.kind, &*mark.reason), (Other, "the same words"));
    }
}

#[test]
fn a_held_table_gets_its_first_mark_when_the_replay_ends() {
    for (listing, expected) in [
        (TableListing::Listed, Some("first")),
        (TableListing::Gone, None),
    ] {
        let mut export = TestExport::with_table();
        assert!(!hold_tables(&mut export.state, Lsn(150)));
        export.change_table().request_rows();
        assert!(hold_tables(&mut export.state, Lsn(150)));
        for reason in ["first", "second"] {
            mark_after_events(&mut export.state, &name_table("t"), reason);
        }
        assert!(!release_tables(&mut export.state));
        assert_eq!(export.read_decision("t"), Rows);
        let entry = export.change_table();
        (entry.copy, entry.listing) = (None, listing);
        assert!(release_tables(&mut export.state));
        let entry = export.change_table();
        assert_eq!(entry.mark.as_ref().map(|one| &*one.reason), expected);
        assert_eq!(entry.hold, None);
    }
}

#[test]
fn postponed_rows_mark_a_table_that_has_events_without_a_key() {
    for (has_events, has_key, expected) in [
        (true, true, Rows),
        (false, false, Rows),
        (true, false, RowsAndMark),
    ] {
        let mut export = TestExport::with_table();
        let entry = export.change_table();
        entry.has_events = has_events;
        if !has_key {
            entry.schemas.key = Some(Vec::new());
        }
        entry.copy = Some(CopyState {
            is_postponed: true,
            ..CopyState::request(true)
        });
        assert!(hold_tables(&mut export.state, Lsn(150)));
        assert!(release_tables(&mut export.state));
        assert_eq!(
            export.read_decision("t"),
            expected,
            "{has_events} {has_key}"
        );
    }
}

#[test]
fn a_reset_marks_the_present_tables_that_have_events() {
    use TableListing::{Gone, Listed, Unlisted};
    for (listing, has_events, expected) in [
        (Listed, true, (Some(Unlisted), Mark)),
        (Listed, false, (None, Nothing)),
        (Gone, true, (Some(Gone), Nothing)),
    ] {
        let mut export = TestExport::with_table();
        let entry = export.change_table();
        (entry.listing, entry.has_events) = (listing, has_events);
        reset_state(&mut export.state);
        let entry = export.state.tables().get(&name_table("t"));
        let found = (entry.map(|one| one.listing), export.read_decision("t"));
        assert_eq!(found, expected, "{listing:?} {has_events}");
    }
}

#[test]
fn more_partitions_of_a_routed_topic_mark_whatever_writes_to_it() {
    // The topic had the id "a" and two partitions.
    for (topic, takes_messages, id, partitions, expected) in [
        ("outbox.a", false, "a", 3, &["t"][..]),
        ("outbox.a", true, "a", 3, &["messages", "t"]),
        ("shop.message", false, "a", 3, &["messages"]),
        ("outbox.a", true, "a", 2, &[]),
        ("outbox.a", true, "a", 1, &[]),
        ("outbox.a", true, "b", 3, &[]),
    ] {
        let mut export = TestExport::with_table();
        export.make_outbox();
        let events = &mut export.config.events;
        events.topic_prefix = "shop".to_owned();
        events.message_prefixes = vec!["app".to_owned()];
        events.outbox.takes_messages = takes_messages;
        for shape in [("a".to_owned(), 2), (id.to_owned(), partitions)] {
            follow_routed_shape(&mut export.state, &export.config, topic, shape);
        }
        let marked = export
            .state
            .tables()
            .iter()
            .filter(|(_, one)| one.mark.is_some());
        let marked = Vec::from_iter(marked.map(|(table, _)| table.name.as_str()));
        assert_eq!(marked, expected, "{topic}, {id}, {partitions}");
    }
}
