//! The verdicts on clusters, as a table.

use serde_json::{Value, json};

use super::FailoverState::{AtRisk, NoStandby, Protected, Unknown};
use super::*;

/// A primary of PostgreSQL 18 whose standby "b" has a synchronized copy of the slot.
fn describe_pair() -> Value {
    let slot = json!({"slot_name": "s", "plugin": "pgoutput", "database": "d", "temporary": false,
        "failover": true, "confirmed_flush_lsn": "1/0", "two_phase": false, "wal_status": null});
    json!({
        "primary": {"major": 18, "started_at": "1", "is_under_patroni": false, "slot": slot,
            "has_slot_extension": false, "awaited": [{"name": "b", "is_active": true}],
            "senders": ["b"], "has_idle_physical_slot": false, "has_catalog_feedback": true,
            "physical_slot": ""},
        "host": {"started_at": "2", "is_in_recovery": true, "is_streaming": true, "slot": slot,
            "is_logical": true, "sends_feedback": true, "syncs_slots": true, "physical_slot": "b",
            "awaited": ["a"], "unsynced_slots": []},
    })
}

/// `changes` are pairs such as `host/slot=null`. A host that is a string has failed.
fn assess(changes: &str) -> FailoverProtection {
    let mut pair = describe_pair();
    for change in changes.split_whitespace() {
        let (path, value) = change.split_once('=').unwrap();
        *pair.pointer_mut(&format!("/{path}")).unwrap() = value.parse().unwrap();
    }
    let answer = match pair["host"].take() {
        Value::Null => None,
        Value::String(cause) => Some(Err(cause)),
        host => Some(Ok(serde_json::from_value(host).unwrap())),
    };
    let cluster = ClusterFacts {
        primary: serde_json::from_value(pair["primary"].take()).unwrap(),
        hosts: Vec::from_iter(answer.map(|answer| ("h".to_owned(), answer))),
    };
    let wanted = WantedSlot {
        name: "s",
        demands_failover: false,
        is_automatic: true,
        is_two_phase: false,
    };
    FailoverProtection::judge(&cluster, wanted)
}

fn check(changes: &str, state: FailoverState, first: &str) {
    let found = assess(changes);
    let message = found.list_warnings().next().map_or("", |one| one.parts().0);
    assert_eq!(found.state(), state, "{changes}: {found:?}");
    assert!(message.contains(first), "{changes}: {found:?}");
    assert_eq!(message.is_empty(), first.is_empty(), "{changes}: {found:?}");
}

#[test]
fn a_failover_slot_is_protected_only_by_a_synchronized_copy() {
    check("", Protected, "");
    check("host/awaited=[]", Protected, "");
    let shared_name = "host/awaited=[\"b\"] primary/physical_slot=\"b\"";
    check(shared_name, Protected, "");
    check("primary/slot=null host/slot=null", Unknown, "");
    for (changes, message) in [
        ("host/slot=null", "is missing on standby h"),
        ("host/slot/temporary=true", "not synchronized yet"),
        ("host/slot/wal_status=\"lost\"", "is lost"),
        ("host/slot/confirmed_flush_lsn=\"0/1\"", "far behind"),
        ("primary/slot/two_phase=true", "two-phase"),
        ("host/unsynced_slots=[\"s\"]", "stale slot \"s\""),
        ("host/unsynced_slots=[\"other\"]", "stale slot \"other\""),
        ("host/syncs_slots=false", "sync_replication_slots"),
        ("host/sends_feedback=false", "hot_standby_feedback"),
        ("host/physical_slot=\"\"", "primary_slot_name"),
        ("host/physical_slot=\"c\"", "not in synchronized"),
        ("host/awaited=[\"b\"]", "lists its own slot"),
        ("host/awaited=[\"a\",\"b\"]", "lists its own slot"),
        ("host/is_streaming=false", "not receiving WAL"),
        ("host/is_in_recovery=false", "second primary"),
        ("primary/awaited=[]", "is empty"),
        ("primary/awaited/0/is_active=false", "not an active"),
        ("host=null primary/has_catalog_feedback=false", "no standby"),
    ] {
        check(changes, AtRisk, message);
        assert!(assess(changes).is_lost(), "{changes}");
    }
}

#[test]
fn a_standby_that_was_not_queried_is_no_protection() {
    check("host=null", Unknown, "does not list");
    check("host=\"refused\"", Unknown, "could not check host h");
    check("primary/senders=[\"b\",\"c\"]", Unknown, "does not list");
}

#[test]
fn a_server_without_standbys_gets_no_warning_and_a_read_replica_no_alert() {
    let alone = "host=null primary/awaited=[] primary/senders=[]";
    check(alone, NoStandby, "");
    check(
        &format!("{alone} primary/is_under_patroni=true"),
        NoStandby,
        "",
    );
    check(
        &format!("{alone} primary/has_idle_physical_slot=true"),
        NoStandby,
        "",
    );
    let replica = assess("host=null primary/awaited=[]");
    assert!(replica.state() == AtRisk && !replica.is_lost());
}

#[test]
fn a_copied_slot_states_its_limit_without_an_alert() {
    let copied = "primary/is_under_patroni=true primary/awaited=[] primary/slot/failover=false";
    for major in [16, 18] {
        let found = assess(&format!("{copied} primary/major={major}"));
        assert_eq!(found.describe_limit(), Some(LIMIT), "{found:?}");
        assert!(!found.is_lost() && found.list_alarms().is_empty());
    }
    assert_eq!(assess("").describe_limit(), None);
    let missing = assess(&format!("{copied} host/slot=null"));
    assert_eq!(missing.describe_limit(), None);
}

#[test]
fn before_17_only_a_manager_keeps_the_slot() {
    let old = "primary/major=16 primary/awaited=[] primary/slot/failover=null";
    let managed = format!("{old} primary/is_under_patroni=true");
    check(old, AtRisk, "stale slot");
    check(&managed, Protected, "");
    check(&format!("{managed} host/slot=null"), AtRisk, "is missing");
    check(
        &format!("{managed} primary/slot=null"),
        Unknown,
        "Patroni drops",
    );
    let alone = format!("{managed} host=null primary/senders=[]");
    check(&alone, Unknown, "Patroni drops");
}
