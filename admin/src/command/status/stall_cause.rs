//! Finds out from the publisher why a producer that holds the slot does not advance.

use walbraid_producer::source::slot::AWAITED_SLOTS;
use walbraid_schemas::Stop;
use walbraid_schemas::error::Reason;

use crate::servers::session::Session;

/// Only a failover slot waits for `synchronized_standby_slots`; both are new in PostgreSQL 17. The
/// wait event is null unless the role is the producer's, or has `pg_read_all_stats`.
/// The text continues a `WITH` clause that has [`AWAITED_SLOTS`].
const STALL_FACTS: &str = "
standby AS (
    SELECT name, coalesce(p.active, false) AS is_active,
           CASE WHEN NOT pg_catalog.pg_is_in_recovery()
                THEN coalesce(p.restart_lsn < pg_catalog.pg_current_wal_flush_lsn(), true)
           END AS is_behind
    FROM awaited
    LEFT JOIN pg_catalog.pg_replication_slots p
        ON p.slot_name::text = name AND p.slot_type = 'physical')
SELECT ARRAY(SELECT name FROM standby WHERE is_failover AND NOT is_active ORDER BY 1),
       ARRAY(SELECT name FROM standby
             WHERE is_behind AND a.wait_event = 'WaitForStandbyConfirmation' ORDER BY 1),
       CASE WHEN a.wait_event_type = 'Lock' THEN pg_catalog.pg_blocking_pids(a.pid) ELSE '{}' END,
       coalesce(a.wait_event IN ('WalSenderWriteData', 'ClientWrite'), false)
FROM pg_catalog.pg_replication_slots s
CROSS JOIN LATERAL (SELECT (pg_catalog.to_jsonb(s) ->> 'failover')::boolean) f (is_failover)
LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = s.active_pid
WHERE s.slot_name::text = $1";

const STANDBY_HINT: &str = "Start or repair the standby. To replicate without it, remove its slot \
    from synchronized_standby_slots on the publisher and reload; a failover to that standby can \
    then lose the stream. See \"walbraid help failover\".";

/// The publisher's view of the process that decodes the slot.
#[derive(Debug, Default)]
pub(super) struct StallFacts {
    /// The slots of `synchronized_standby_slots` that are missing, or that no standby uses.
    inactive_standbys: Vec<String>,
    /// Those whose confirmation the process waits for.
    awaited_standbys: Vec<String>,
    /// The sessions whose locks it waits for; 0 for a prepared transaction.
    blocking_pids: Vec<i32>,
    is_unread: bool,
}

impl StallFacts {
    pub(super) async fn read(server: &Session, slot: &str) -> Result<Self, Stop> {
        let select = format!("WITH {AWAITED_SLOTS}, {STALL_FACTS}");
        let row = server.fetch_optional(&select, &[&slot]).await?;
        Ok(row.map_or_else(Self::default, |row| Self {
            inactive_standbys: row.get(0),
            awaited_standbys: row.get(1),
            blocking_pids: row.get(2),
            is_unread: row.get(3),
        }))
    }

    /// The cause of a backlog, if the facts show one.
    pub(super) fn explain(&self) -> Option<Reason> {
        let standby = |name: &String, state: &str| {
            let message = format!("standby slot \"{name}\" of synchronized_standby_slots {state}");
            (message, STANDBY_HINT)
        };
        let (message, hint) = if let Some(name) = self.inactive_standbys.first() {
            standby(name, "is not in use")
        } else if let Some(name) = self.awaited_standbys.first() {
            standby(name, "is behind")
        } else if let Some(pid) = self.blocking_pids.first() {
            let holder = match pid {
                0 => "a prepared transaction".to_owned(),
                pid => format!("process {pid}"),
            };
            let message = format!("decoding waits for a lock that {holder} holds on the publisher");
            (message, "End that transaction.")
        } else if self.is_unread {
            (
                "it does not read as fast as the publisher sends".to_owned(),
                "Check the producer's log, Kafka and the registry. If the producer does not \
                 respond, restart it.",
            )
        } else {
            return None;
        };
        Some(Reason {
            hint: Some(hint.to_owned()),
            ..Reason::of(message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_named_only_if_the_publisher_shows_one() {
        let check = |change: fn(&mut StallFacts), expected: &str| {
            let mut facts = StallFacts::default();
            change(&mut facts);
            let message = facts.explain().unwrap().message;
            assert!(message.contains(expected), "{message}");
        };
        assert_eq!(StallFacts::default().explain(), None);
        check(
            |facts| {
                facts.awaited_standbys = vec!["a".to_owned(), "b".to_owned()];
                facts.inactive_standbys = vec!["b".to_owned()];
            },
            "\"b\" of synchronized_standby_slots is not in use",
        );
        check(
            |facts| facts.awaited_standbys = vec!["a".to_owned()],
            "is behind",
        );
        check(|facts| facts.blocking_pids = vec![7], "process 7 holds");
        check(|facts| facts.blocking_pids = vec![0], "a prepared");
        check(|facts| facts.is_unread = true, "does not read");
    }
}
