//! Tests which mark a table keeps, and when it gets one.

use walbraid_schemas::inventory::TableName;

use super::Decision::{Mark, Nothing, RowsAndMark};
use super::{TestExport, name_table};
use crate::listing::marks::{add_mark, begin_repair, clear_mark};
use crate::listing::{finish_copy, follow_requests, mark_changed_keys, mark_table, reset_state};
use crate::state::MarkKind::{NewKey, Other};
use crate::state::{
    ExportRequest, ExportState, MarkDamage, RewindCause, SweepOutcome, TableListing,
};
use crate::table_topics::routed::follow_routed_shape;

fn mark_new_key(state: &mut ExportState, table: &TableName, reason: &str) {
    mark_changed_keys(state, table, NewKey, reason);
}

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
            RowsAndMark,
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
fn a_repair_clears_a_mark_unless_readers_may_keep_stale_rows() {
    use MarkDamage::{LostKeys, StaleKeys, Values};
    use RewindCause::{ExpiredEvents, NoKey, OtherKeys, UnreadableTopic};
    for (damages, obstacle, has_truncate, expected) in [
        (&[][..], None, false, None),
        (&[], Some(ExpiredEvents), false, None),
        (&[], Some(NoKey), false, Some(NoKey)),
        (&[Values], Some(UnreadableTopic), false, None),
        (&[Values], Some(OtherKeys), false, Some(OtherKeys)),
        (&[StaleKeys], None, false, None),
        (
            &[StaleKeys, Values],
            Some(ExpiredEvents),
            false,
            Some(ExpiredEvents),
        ),
        (
            &[Values, LostKeys],
            None,
            false,
            Some(RewindCause::LostKeys),
        ),
        (&[LostKeys], Some(NoKey), true, None),
    ] {
        let mut export = TestExport::with_table();
        let table = name_table("t");
        for damage in damages {
            add_mark(&mut export.state, &table, *damage, "a cause");
        }
        begin_repair(&mut export.state, &table);
        // An automatic copy that replaces the repair's keeps its purpose.
        export.change_table().request_rows();
        let outcome = SweepOutcome {
            obstacle,
            has_truncate,
            ..SweepOutcome::default()
        };
        export.change_table().copy.as_mut().unwrap().sweep = Some(outcome);
        finish_copy(&mut export.state, &table);
        let entry = export.change_table().clone();
        assert_eq!(
            entry.mark.map(|mark| mark.rewind.unwrap().cause),
            expected,
            "{damages:?} {obstacle:?}"
        );
        assert_eq!(entry.repaired_from.is_some(), expected.is_none());
        clear_mark(&mut export.state, &table);
        assert!(export.change_table().repaired_from.is_some());
    }
}

#[test]
fn cleared_stale_keys_count_as_kept_until_the_next_repair() {
    for (damage, has_key, expected) in [
        (MarkDamage::Values, true, false),
        (MarkDamage::StaleKeys, true, true),
        (MarkDamage::LostKeys, true, true),
        (MarkDamage::StaleKeys, false, false),
    ] {
        let (mut export, table) = (TestExport::with_table(), name_table("t"));
        export.change_table().schemas.key = Some(Vec::from_iter(has_key.then(|| "id".to_owned())));
        add_mark(&mut export.state, &table, damage, "a cause");
        for _ in 0..2 {
            clear_mark(&mut export.state, &table);
            assert_eq!(export.change_table().has_kept_keys, expected, "{damage:?}");
        }
        begin_repair(&mut export.state, &table);
        assert!(!export.change_table().has_kept_keys);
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
