//! Examines what a clone has inherited from the publisher, and removes walbraid's part of it.
//!
//! Setup removes only the capture, which holds the publisher's signing key, and what `init` has
//! added for streams. Anything else may belong to another program, so it is refused together with
//! the SQL that repairs it. The examinations write nothing, and so use no transaction ID.
//!
//! A closed write gate stays closed. walbraid's sessions override it, and a cutover opens it.

mod collations;
mod leftovers;

use tokio_postgres::Row;
use uuid::Uuid;
use walbraid_producer::REMOVE_CAPTURE;
use walbraid_schemas::{Incarnation, Stop, StopKind};
use walbraid_subscriber::store::clones;
use walbraid_subscriber::store::streams::Stream;

use self::collations::ChangedCollation;
use self::leftovers::CloneLeftover;
use crate::config::Config;
use crate::operator::Operator;
use crate::servers::publisher::capture::{INSTALLED_CAPTURE, SLOTS_OF_DATABASE};
use crate::servers::publisher::inheritance::{
    CALLABLE_REMOVAL, OWN_SLOTS, REMOVAL_FUNCTION, drop_publications,
};
use crate::servers::publisher::whole_rows::WholeRowRule;
use crate::servers::script::do_block;
use crate::servers::session::Session;
use crate::servers::startup::same_database;
use crate::servers::subscriber::fan_out::COPY_HINT;
use crate::stream::pending_clone::DatabaseIdentity;

/// A role without `pg_read_all_stats` sees a standby's row, but not its state.
const SERVER: &str = "
SELECT current_database()::text AS database, current_user::text AS role,
    pg_postmaster_start_time()::text AS start_time,
    EXISTS (SELECT FROM pg_namespace WHERE nspname = 'walbraid') AS has_schema,
    current_setting('synchronous_standby_names') <> '' AND NOT EXISTS (
        SELECT FROM pg_stat_replication
        WHERE coalesce(sync_state, 'sync') IN ('sync', 'quorum')) AS lacks_standby,
    coalesce(current_setting('synchronized_standby_slots', true), '') AS awaited_slots,
    ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE active) AS used_slots,
    ARRAY(SELECT slot_name::text FROM pg_replication_slots
          WHERE NOT active AND NOT temporary ORDER BY 1) AS idle_slots";

/// Those of other databases keep VACUUM from removing rows too.
const PREPARED: &str = "SELECT gid, database::text FROM pg_prepared_xacts ORDER BY 2, 1";

const SUBSCRIPTIONS: &str = "
SELECT subname::text, datname::text FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
WHERE subenabled ORDER BY 2, 1";

/// Every role can read the names of the origins, which contain their stream's incarnation.
const STREAM_ORIGIN: &str =
    "SELECT FROM pg_replication_origin WHERE strpos(roname, $1) > 0 LIMIT 1";

impl DatabaseIdentity {
    /// The reason why this is no writable clone of `publisher`.
    fn find_refusal(&self, publisher: &Self) -> Option<Stop> {
        let (own, wanted) = (&self.system_identifier, &publisher.system_identifier);
        let stop = if own != wanted {
            Stop::new(
                StopKind::Usage,
                "the subscriber is not a clone of the publisher",
            )
            .detail(format!(
                "Its system identifier is {own}, and the publisher's is {wanted}."
            ))
            .hint(
                "Check \"subscriber.url\". A restored dump is no clone, and pg_upgrade must \
                     run after this command. Make a new clone, or omit --from-clone to copy the \
                     rows.",
            )
        } else if self.database_oid != publisher.database_oid {
            let message = "the subscriber's database is not a clone of the publisher's";
            Stop::new(StopKind::Usage, message)
                .detail(format!(
                    "Its OID is {}, and that of the publisher's database is {}.",
                    self.database_oid, publisher.database_oid
                ))
                .hint("Name the same database in \"subscriber.url\" as in \"publisher.url\".")
        } else if self.is_in_recovery {
            Stop::new(
                StopKind::SubscriberReadOnly,
                "the clone is still in recovery",
            )
            .hint("Promote it with SELECT pg_promote(), and repeat this command.")
        } else {
            return None;
        };
        Some(stop)
    }
}

/// Fails unless the subscriber is a writable physical copy of the publisher's database.
pub(super) async fn refuse_unrelated(publisher: &Session, clone: &Session) -> Result<(), Stop> {
    same_database::refuse(publisher, clone).await?;
    let source = DatabaseIdentity::read(publisher).await?;
    let refusal = DatabaseIdentity::read(clone).await?.find_refusal(&source);
    refusal.map_or(Ok(()), Err)
}

/// Fails if the clone has inherited anything that setup does not remove, and offers the SQL that
/// repairs all of it. `incarnation` is that of the stream which the clone joins.
pub(super) async fn refuse_leftovers(
    config: &Config,
    publisher: &Session,
    clone: &Session,
    incarnation: Incarnation,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    let server = clone.fetch_one(SERVER, &[]).await?;
    let database: &str = server.get("database");
    let prepared = clone.fetch_all(PREPARED, &[]).await?;
    if let Some(row) = prepared
        .iter()
        .find(|row| database == row.get::<_, &str>(1))
    {
        refuse_two_phase(config, publisher, row.get(0)).await?;
    }
    let mut found = list_server_leftovers(&server);
    found.extend(prepared.iter().map(|row| CloneLeftover::Prepared {
        gid: row.get(0),
        database: row.get(1),
    }));
    for row in clone.fetch_all(SUBSCRIPTIONS, &[]).await? {
        let (name, database) = (row.get(0), row.get(1));
        found.push(CloneLeftover::Subscription { name, database });
    }
    if server.get("has_schema") {
        found.extend(examine_schema(config, publisher, clone, incarnation).await?);
    }
    let capture = CaptureAccess::read(clone).await?;
    if capture.is_installed && !capture.has_function && !capture.is_owned {
        let role = server.get("role");
        found.push(CloneLeftover::Capture { role });
    }
    // REINDEX would wait for the locks of a prepared transaction, so it comes last.
    let collations = ChangedCollation::find_all(clone).await?;
    found.extend(collations.into_iter().map(CloneLeftover::Collation));
    if found.is_empty() {
        return Ok(());
    }
    let script = leftovers::write_script(&found, database, server.get("start_time"));
    operator.offer_script(&script);
    Err(leftovers::describe_refusal(&found, database))
}

/// The settings and slots in a row of [`SERVER`].
fn list_server_leftovers(server: &Row) -> Vec<CloneLeftover> {
    let mut found = Vec::new();
    if server.get("lacks_standby") {
        found.push(CloneLeftover::SynchronousStandbys);
    }
    let used: Vec<String> = server.get("used_slots");
    found.extend(CloneLeftover::of_awaited_slots(
        server.get("awaited_slots"),
        &used,
    ));
    let idle: Vec<String> = server.get("idle_slots");
    found.extend(idle.into_iter().map(CloneLeftover::Slot));
    found
}

/// The topic has such a transaction's rows at its PREPARE, which precedes the clone's start.
async fn refuse_two_phase(config: &Config, publisher: &Session, gid: &str) -> Result<(), Stop> {
    let settings = &config.producer.publisher;
    let slot = publisher.inspect_slot(&settings.slot).await?;
    if !settings.two_phase && slot.is_none_or(|slot| slot.two_phase != Some(true)) {
        return Ok(());
    }
    let message = format!("the clone has inherited prepared transaction \"{gid}\"");
    Err(Stop::new(StopKind::Usage, message)
        .detail(
            "With \"publisher.two_phase\", its rows precede the clone's position in the topic, so \
             the clone would never receive them.",
        )
        .hint("Make another clone at a moment when pg_prepared_xacts is empty on the publisher."))
}

/// Schema `walbraid` is a leftover unless it holds at most this stream's unfinished setup.
async fn examine_schema(
    config: &Config,
    publisher: &Session,
    clone: &Session,
    incarnation: Incarnation,
) -> Result<Option<CloneLeftover>, Stop> {
    let Some(mut others) = clones::list_streams(clone).await? else {
        let id = Uuid::from_bytes(incarnation.0).to_string();
        return match clone.fetch_optional(STREAM_ORIGIN, &[&id]).await? {
            Some(_) => Err(describe_subscriber("this stream")),
            None => Ok(Some(CloneLeftover::Schema)),
        };
    };
    others.retain(|one| one.name != config.stream || one.incarnation != incarnation);
    if others.is_empty() {
        return Ok(None);
    }
    let system = DatabaseIdentity::read(publisher).await?.system_identifier;
    let slots = publisher.fetch_all(SLOTS_OF_DATABASE, &[]).await?;
    let is_of_publisher = |one: &&Stream| {
        one.incarnation == incarnation
            || one.publisher_system_identifier == system
                && one.slot != config.producer.publisher.slot
                && slots.iter().any(|row| one.slot == row.get::<_, &str>(0))
    };
    let Some(Stream { name, .. }) = others.iter().find(is_of_publisher) else {
        return Ok(Some(CloneLeftover::Schema));
    };
    Err(describe_subscriber(&format!("stream \"{name}\"")))
}

fn describe_subscriber(stream: &str) -> Stop {
    let message = format!("the clone is already a subscriber of {stream}, or a copy of one");
    Stop::new(StopKind::Usage, message).hint(format!(
        "{COPY_HINT} If it is the original, use its configuration."
    ))
}

/// Whether the clone has a capture, and how the session's role can remove it.
struct CaptureAccess {
    is_installed: bool,
    /// An administrator has left the function that removes it.
    has_function: bool,
    is_owned: bool,
}

impl CaptureAccess {
    async fn read(clone: &Session) -> Result<Self, Stop> {
        let select = format!(
            "SELECT EXISTS ({INSTALLED_CAPTURE}), EXISTS ({CALLABLE_REMOVAL}), NOT EXISTS (
                SELECT FROM pg_namespace
                WHERE nspname = 'walbraid_ddl' AND NOT pg_has_role(nspowner, 'USAGE')
                UNION ALL SELECT FROM pg_event_trigger
                WHERE starts_with(evtname, 'walbraid_ddl_') AND NOT pg_has_role(evtowner, 'USAGE'))"
        );
        let row = clone.fetch_one(&select, &[]).await?;
        Ok(Self {
            is_installed: row.get(0),
            has_function: row.get(1),
            is_owned: row.get(2),
        })
    }
}

/// Removes the capture and init's publications, and returns whether there was a capture. Call it in
/// the transaction that stores the baseline, which needs the publication.
pub(super) async fn remove_capture(clone: &Session) -> Result<bool, Stop> {
    let capture = CaptureAccess::read(clone).await?;
    if capture.has_function {
        clone.run(&format!("SELECT {REMOVAL_FUNCTION}")).await?;
    } else {
        if capture.is_installed {
            let quiet = "SET LOCAL client_min_messages = warning;";
            clone.run(&format!("{quiet}\n{REMOVE_CAPTURE}")).await?;
        }
        clone.run(&do_block(&drop_publications())).await?;
    }
    Ok(capture.is_installed)
}

/// Restores the replica identities that the publisher's exports have replaced, in one transaction
/// for each table. A table that keeps FULL only writes more WAL, because nothing publishes it.
pub(super) async fn end_whole_rows(clone: &Session) -> Result<(), Stop> {
    if clone.fetch_all(OWN_SLOTS, &[]).await?.is_empty() {
        WholeRowRule::withdraw_all(clone).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_promoted_copy_of_the_same_database_is_a_clone() {
        let identify = |system: &str, database_oid, is_in_recovery| DatabaseIdentity {
            system_identifier: system.to_owned(),
            database_oid,
            oldest_tables: Vec::new(),
            is_in_recovery,
        };
        let publisher = identify("7", 5, false);
        for (clone, remedy) in [
            (identify("7", 5, false), None),
            (identify("8", 5, false), Some("pg_upgrade must run after")),
            (identify("8", 6, true), Some("pg_upgrade must run after")),
            (identify("7", 6, true), Some("the same database")),
            (identify("7", 5, true), Some("pg_promote()")),
        ] {
            let hint = clone.find_refusal(&publisher).and_then(|stop| stop.hint);
            assert_eq!(hint.is_some(), remedy.is_some(), "{clone:?}");
            let is_named = hint
                .zip(remedy)
                .is_none_or(|(hint, word)| hint.contains(word));
            assert!(is_named, "{clone:?}");
        }
    }
}
