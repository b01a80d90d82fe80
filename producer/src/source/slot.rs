//! The slot: made, looked at, dropped.
//!
//! Owns the life of the publisher's logical slot and the names of what can be wrong with it. Does
//! not read from it (`session`) and does not know where it stands in the log (`tail`).
//!
//! A slot is looked at through its row as JSON, so that one question serves all versions: columns
//! that a server has not are simply absent.

use std::time::{Duration, Instant};

use serde::Deserialize;
use tokio_postgres::Client;
use tokio_postgres::types::{PgLsn, Type};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_wire::replication::{CreatedSlot, SlotOptions, Snapshot};
use walbraid_wire::{ConnectOptions, Connection, Error, SqlState};

use crate::config::Publisher;
use crate::error;
use crate::hints::BEGIN_ANEW;
use crate::source::committed::committed_lsn;
use crate::source::connect;
use crate::source::ddl::record_standby_slot;
use crate::source::facts::Facts;
use crate::source::standby_server::{self, StandbySession, replay};

/// The output plugin of our slots.
const PLUGIN: &str = "pgoutput";

/// A `WITH` query with the entries of `synchronized_standby_slots`; empty before PostgreSQL 17.
pub const AWAITED_SLOTS: &str = "awaited (name) as (
  select n[1] from pg_catalog.regexp_matches(pg_catalog.lower(
    pg_catalog.current_setting('synchronized_standby_slots', true)), '[a-z0-9_]+', 'g') n)";

/// Precedes [`BEGIN_ANEW`] where the configuration may name another's slot.
const IS_IT_OURS: &str = "Is \"publisher.slot\" correct?";

/// The remedy for a second database whose configuration has the first one's names.
const OTHER_DATABASE: &str = "A second stream needs its own name, slot and topic (init --stream). \
    Otherwise check \"publisher.url\" and \"publisher.slot\".";

/// A slot's row.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Slot {
    /// Its name.
    pub slot_name: String,
    /// The output plugin; none for a physical slot.
    pub plugin: Option<String>,
    /// The database; none for a physical slot.
    pub database: Option<String>,
    /// The process that reads it.
    pub active_pid: Option<i32>,
    /// Where the publisher would go on.
    pub confirmed_flush_lsn: Option<Lsn>,
    /// The oldest WAL it holds.
    pub restart_lsn: Option<Lsn>,
    /// `reserved`, `extended`, `unreserved` or `lost`.
    pub wal_status: Option<String>,
    /// Why it is invalid, from 17 on.
    pub invalidation_reason: Option<String>,
    /// Lost to a conflict with recovery, on 16.
    pub conflicting: Option<bool>,
    /// Whether it decodes two-phase commits at PREPARE.
    pub two_phase: Option<bool>,
    /// From where on it does, as servers from 18 on say.
    pub(crate) two_phase_at: Option<Lsn>,
    /// Whether stand-bys keep it, from 17 on.
    pub failover: Option<bool>,
    /// Whether it goes with its session.
    pub temporary: bool,
}

/// Who holds a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// Its process.
    pub pid: i32,
    /// Its application name, if we may see it.
    pub application: Option<String>,
    /// Its address, if we may see it.
    pub address: Option<String>,
    /// When it last replied, in the server's own text, if we may see it.
    pub(crate) reply_time: Option<String>,
}

/// The key of the advisory lock with which a producer reserves slot `s` between its SQL calls.
pub(crate) const RESERVATION_KEY: &str =
    "2002938467, pg_catalog.hashtext(s.slot_name) & 2147483647";

/// A subquery for the process that has reserved slot `s`. Any role can take an advisory lock, so
/// only those count that could also take the slot.
fn select_reserver() -> String {
    format!(
        "(select min(l.pid) from pg_catalog.pg_locks l
            join pg_catalog.pg_stat_activity a on a.pid = l.pid
            join pg_catalog.pg_roles r on r.oid = a.usesysid
           where l.locktype = 'advisory' and l.granted and l.database = s.datoid
             and (l.classid::int8, l.objid::int8, l.objsubid) = ({RESERVATION_KEY}, 2)
             and (r.rolsuper or r.rolreplication or exists (
                  select from pg_catalog.pg_roles g
                   where g.rolname in ('rds_replication', 'rds_superuser')
                     and pg_catalog.pg_has_role(r.oid, g.oid, 'member'))))"
    )
}

/// Whether a producer is catching up on the slot through SQL.
pub async fn is_reserved(client: &Client, name: &str) -> Result<bool, Error> {
    let select = format!(
        "select from pg_catalog.pg_replication_slots s
          where case when s.slot_name = $1 then {} is not null end",
        select_reserver()
    );
    Ok(!client
        .query_typed(&select, &[(&name, Type::TEXT)])
        .await?
        .is_empty())
}

/// The slot's row, if there is one. A reserved slot counts as active.
pub async fn inspect(client: &Client, name: &str) -> Result<Option<Slot>, Error> {
    let select = format!(
        "select (pg_catalog.to_jsonb(s) || pg_catalog.jsonb_build_object(
                     'active_pid', coalesce(s.active_pid, {})))::pg_catalog.text
           from pg_catalog.pg_replication_slots s where s.slot_name = $1",
        select_reserver()
    );
    let Some(row) = client.query_opt(&select, &[&name]).await? else {
        return Ok(None);
    };
    let text: &str = row.try_get(0)?;
    serde_json::from_str(text)
        .map(Some)
        .map_err(|error| Error::Protocol(format!("row of slot \"{name}\": {error}")))
}

/// Patroni keeps a superuser's session on each node. Any role can choose that name, so the role
/// counts too.
const HAS_PATRONI: &str = "\
exists (select from pg_catalog.pg_stat_activity a join pg_catalog.pg_roles r on r.oid = a.usesysid
         where r.rolsuper and a.application_name ~ '^Patroni( |$)')";

/// Whether Patroni manages the server.
pub async fn is_under_patroni(client: &Client) -> Result<bool, Error> {
    let select = format!("select where {HAS_PATRONI}");
    Ok(!client.query_typed(&select, &[]).await?.is_empty())
}

/// Whether the slot is as Patroni creates one for this database, and nothing has ever read it.
///
/// The statistics prove that only if they cover the slot's whole life. They do not after a reset,
/// or for a slot that is older than the server's last promotion or crash.
pub async fn is_unclaimed(client: &Client, name: &str) -> Result<bool, Error> {
    let select = format!(
        "select from pg_catalog.pg_replication_slots s
           join pg_catalog.pg_stat_replication_slots t using (slot_name)
          where s.slot_name = $1 and s.plugin = '{PLUGIN}'
            and s.database = pg_catalog.current_database()
            and not s.active and not s.temporary and not s.two_phase
            and pg_catalog.to_jsonb(s) ->> 'failover' is distinct from 'true'
            and t.total_txns = 0 and t.stats_reset is null
            and s.confirmed_flush_lsn > coalesce(pg_catalog.pg_last_wal_replay_lsn(), '0/0')
            and {HAS_PATRONI} and {} is null",
        select_reserver()
    );
    let rows = client.query_typed(&select, &[(&name, Type::TEXT)]).await?;
    Ok(!rows.is_empty())
}

/// The process that holds or has reserved the slot, if there is one.
pub async fn holder(client: &Client, name: &str) -> Result<Option<Holder>, Error> {
    let select = format!(
        "with h as materialized (
             select coalesce(w.pid, {}, s.active_pid) as pid, w.reply_time
               from pg_catalog.pg_replication_slots s
               left join pg_catalog.pg_stat_replication w on w.pid = s.active_pid
              where s.slot_name = $1)
         select h.pid, a.application_name, a.client_addr::pg_catalog.text,
                coalesce(h.reply_time, a.query_start)::pg_catalog.text
           from h left join pg_catalog.pg_stat_activity a using (pid) where h.pid is not null",
        select_reserver()
    );
    let Some(row) = client.query_opt(&select, &[&name]).await? else {
        return Ok(None);
    };
    Ok(Some(Holder {
        pid: row.try_get(0)?,
        application: row.try_get(1)?,
        address: row.try_get(2)?,
        reply_time: row.try_get(3)?,
    }))
}

/// Says that there is no such slot.
pub(crate) fn missing(name: &str) -> Stop {
    Stop::new(
        StopKind::SlotMissing,
        format!("slot \"{name}\" does not exist"),
    )
    .detail("If it was dropped, changes committed since then can no longer be read.")
    .hint(format!(
        "{IS_IT_OURS} If it is, and was dropped: {BEGIN_ANEW}"
    ))
}

/// A stop that a wrong name in the configuration would bring about too.
pub(crate) fn or_another(stop: Stop) -> Stop {
    match stop.kind {
        StopKind::SlotAheadOfLog => stop.hint(format!("{IS_IT_OURS} If it is: {BEGIN_ANEW}")),
        _ => stop,
    }
}

/// What makes it impossible to read the slot, whoever holds it.
pub fn unfit(slot: Option<&Slot>, name: &str, database: &str) -> Option<Stop> {
    let Some(slot) = slot else {
        return Some(missing(name));
    };
    let foreign = |message: String, detail: String| {
        Some(
            Stop::new(StopKind::SlotForeign, message)
                .detail(detail)
                .hint("Choose a different \"publisher.slot\"."),
        )
    };
    match (slot.plugin.as_deref(), slot.database.as_deref()) {
        (None, _) => {
            return foreign(
                format!("slot \"{name}\" is a physical slot"),
                "A logical slot of plugin \"pgoutput\" is needed.".to_owned(),
            );
        }
        (Some(plugin), _) if plugin != PLUGIN => {
            return foreign(
                format!("slot \"{name}\" has the output plugin \"{plugin}\""),
                "A slot of plugin \"pgoutput\" is needed.".to_owned(),
            );
        }
        (_, Some(of)) if of != database => {
            return foreign(
                format!("slot \"{name}\" belongs to database \"{of}\""),
                format!("The connection is to database \"{database}\"."),
            )
            .map(|stop| stop.hint(OTHER_DATABASE));
        }
        _ => {}
    }
    if has_recovery_conflict(slot) {
        let message = format!("slot \"{name}\" is lost: it conflicted with the standby's recovery");
        return Some(
            Stop::new(StopKind::SlotInvalidated, message)
                .detail("The primary removed catalog rows that it needs, or lowered wal_level.")
                .hint(format!(
                    "Set hot_standby_feedback = on and primary_slot_name on the standby, and \
                     wal_level = logical on both servers. {BEGIN_ANEW}"
                )),
        );
    }
    invalid(slot).map(|reason| {
        let at = slot
            .confirmed_flush_lsn
            .map_or("an unknown LSN".to_owned(), |l| l.to_string());
        Stop::new(
            StopKind::SlotInvalidated,
            format!("slot \"{name}\" is lost: {reason}"),
        )
        .detail(format!(
            "The publisher no longer has the unreplicated WAL after {at}."
        ))
        .hint(BEGIN_ANEW)
    })
}

/// PostgreSQL 16 also calls a slot conflicting whose WAL was removed. It has no `restart_lsn`.
fn has_recovery_conflict(slot: &Slot) -> bool {
    slot.conflicting == Some(true) && slot.restart_lsn.is_some()
}

fn invalid(slot: &Slot) -> Option<String> {
    if let Some(reason) = slot.invalidation_reason.as_deref() {
        return Some(reason.to_owned());
    }
    if slot.wal_status.as_deref() == Some("lost") {
        return Some("its WAL was removed".to_owned());
    }
    (slot.conflicting == Some(true)).then(|| "it conflicted with recovery".to_owned())
}

/// Says that the slot is held by another walsender.
pub fn in_use(name: &str, holder: Option<&Holder>) -> Stop {
    let stop = Stop::new(StopKind::SlotInUse, format!("slot \"{name}\" is in use"));
    let Some(holder) = holder else {
        return stop;
    };
    let application = holder.application.as_deref().unwrap_or("unknown");
    let address = holder.address.as_deref().unwrap_or("unknown");
    stop.detail(format!(
        "Process {} of the publisher reads it (application \"{application}\", address {address}).",
        holder.pid
    ))
    .hint("Stop that producer, or end its process with pg_terminate_backend.")
}

/// Makes the slot through a replication connection and returns its consistent point.
///
/// Waits for every open transaction of the publisher that has written, at most `lock_timeout`; the
/// stop then names who is waited for.
pub async fn create(publisher: &Publisher) -> Result<Lsn, Stop> {
    let (created, connection) = make(publisher, Snapshot::Nothing).await?;
    close(connection).await;
    Ok(created.consistent_point)
}

/// The same, with what the publisher's tables hold there.
pub async fn create_with_snapshot(publisher: &Publisher) -> Result<(Lsn, Exported), Stop> {
    let (created, connection) = make(publisher, Snapshot::Export).await?;
    let exported = Exported {
        name: created.snapshot.unwrap_or_default(),
        connection,
    };
    Ok((created.consistent_point, exported))
}

/// A snapshot that other sessions may take over, for as long as this is held.
pub struct Exported {
    /// As SET TRANSACTION SNAPSHOT and pg_dump take it.
    pub name: String,
    connection: Connection,
}

impl Exported {
    /// Ends it.
    pub async fn release(self) {
        close(self.connection).await;
    }
}

async fn make(
    publisher: &Publisher,
    snapshot: Snapshot,
) -> Result<(CreatedSlot, Connection), Stop> {
    let options = SlotOptions {
        two_phase: publisher.two_phase,
        failover: publisher.failover,
        snapshot,
        lock_timeout_ms: Some(publisher.slot_lock_timeout_ms),
        ..SlotOptions::default()
    };
    let (created, connection) = match publisher.connect.slot_standby() {
        Some(standby) => Box::pin(create_on_standby(publisher, standby, &options)).await?,
        None => {
            let connected = connect::connect(publisher, None).await;
            let mut connection = connected.map_err(|error| error::stop(&error))?;
            let created = connection.create_slot(&publisher.slot, &options).await;
            (created, connection)
        }
    };
    match created {
        Ok(created) => Ok((created, connection)),
        Err(error) => {
            close(connection).await;
            Err(not_created(publisher, error).await)
        }
    }
}

/// The slot starts after everything that the primary has committed, such as the publications. The
/// caller has refused an unfit standby.
async fn create_on_standby(
    publisher: &Publisher,
    standby: &ConnectOptions,
    options: &SlotOptions,
) -> Result<(Result<CreatedSlot, Error>, Connection), Stop> {
    let stop = |error: Error| error::stop(&error);
    let primary = connect::sql(publisher).await.map_err(stop)?;
    let standby = StandbySession::open(publisher, standby, &primary).await?;
    let needed = committed_lsn(&primary).await.map_err(stop)?;
    let limit = match publisher.slot_lock_timeout_ms {
        0 => Duration::MAX,
        limit_ms => Duration::from_millis(limit_ms.into()),
    };
    let replayed = replay::wait_for_replay(&standby.sql, needed, limit).await;
    if !replayed.map_err(standby_server::classify_error)? {
        let message = format!("standby has not replayed the publisher's WAL up to {needed}");
        return Err(Stop::new(StopKind::ServerUnreachable, message).hint(
            "Let its replay catch up, or raise \"publisher.slot_lock_timeout_ms\", and try again.",
        ));
    }
    let mut walsender = standby.connect_walsender().await?;
    standby.close().await;
    let created = replay::create_slot((&mut walsender, &primary), &publisher.slot, options).await;
    if created.is_ok() {
        let recorded = record_standby_slot(&primary, &publisher.slot, true).await;
        recorded.map_err(stop)?;
    }
    Ok((created, walsender))
}

async fn close(connection: Connection) {
    if let Err(error) = connection.close().await {
        tracing::debug!("replication connection ended: {error}");
    }
}

async fn not_created(publisher: &Publisher, error: Error) -> Stop {
    let name = &publisher.slot;
    match error.sqlstate() {
        Some(SqlState::CONFIGURATION_LIMIT_EXCEEDED) => error::with_words(
            Stop::new(
                StopKind::NoFreeSlotOrWalsender,
                format!("could not create slot \"{name}\""),
            ),
            &error,
        ),
        Some(SqlState::LOCK_NOT_AVAILABLE | SqlState::QUERY_CANCELED) => {
            let blockers = match connect::sql(publisher).await {
                Ok(sql) => blockers(&sql).await.unwrap_or_default(),
                Err(_) => Vec::new(),
            };
            let stop = Stop::new(
                StopKind::OpenTransactions,
                format!("creation of slot \"{name}\" timed out waiting for open transactions"),
            );
            let stop = match blockers.is_empty() {
                true => stop,
                false => stop.detail(format!("It waited for {}.", blockers.join(", "))),
            };
            stop.hint("End them, or raise \"publisher.slot_lock_timeout_ms\", and try again.")
        }
        _ => error::stop(&error),
    }
}

/// The stop for a publisher that has no room for one more slot.
pub(crate) fn no_room(facts: &Facts) -> Option<Stop> {
    let (used, allowed) = facts.slots;
    (used >= allowed).then(|| {
        let message = format!("publisher has no free slot (max_replication_slots = {allowed})");
        Stop::new(StopKind::NoFreeSlotOrWalsender, message)
            .hint("Raise max_replication_slots, or drop an inactive slot that nothing needs.")
    })
}

const BLOCKERS: &str = "\
select 'process ' || a.pid || ' (' || coalesce(a.usename, 'unknown') || ', '
       || coalesce(a.state, 'unknown state') || coalesce(' since ' || a.xact_start, '') || ')'
  from pg_catalog.pg_stat_activity a
 where a.backend_xid is not null and a.pid <> pg_catalog.pg_backend_pid()
 union all
select 'prepared transaction ' || pg_catalog.quote_literal(p.gid) || ' of database '
       || pg_catalog.quote_ident(p.database) || ' (since ' || p.prepared || ')'
  from pg_catalog.pg_prepared_xacts p
 order by 1";

/// Open transactions of the publisher that have written: what the creation of a slot waits for.
pub async fn blockers(client: &Client) -> Result<Vec<String>, Error> {
    let rows = client.query(BLOCKERS, &[]).await?;
    Ok(rows
        .into_iter()
        .map(|row| row.try_get(0))
        .collect::<Result<_, _>>()?)
}

/// Confirms `$2` in slot `$1`, unless that is further already.
pub(crate) const ADVANCE: &str = "
select pg_catalog.pg_replication_slot_advance(s.slot_name, $2)
  from pg_catalog.pg_replication_slots s where s.slot_name = $1 and s.confirmed_flush_lsn <= $2";

/// How long a walsender that has failed may hold the slot.
const RELEASE_TIME: Duration = Duration::from_secs(5);
const RELEASE_POLL: Duration = Duration::from_millis(100);

/// Moves the slot on to a place up to which Kafka has everything, without reading what lies
/// between: what it is told through its walsender otherwise.
pub async fn advance(publisher: &Publisher, to: Lsn) -> Result<(), Error> {
    let sql = connect::open_slot_sql(publisher).await?;
    let (to, since) = (PgLsn::from(to.0), Instant::now());
    loop {
        let advanced = sql.execute(ADVANCE, &[&publisher.slot, &to]).await;
        match advanced.map_err(Error::from) {
            Err(error)
                if error.sqlstate() == Some(SqlState::OBJECT_IN_USE)
                    && since.elapsed() < RELEASE_TIME =>
            {
                tokio::time::sleep(RELEASE_POLL).await;
            }
            advanced => return advanced.map(|_| ()),
        }
    }
}

/// Drops the slot. Returns whether there was one.
pub async fn drop(client: &Client, name: &str) -> Result<bool, Error> {
    let dropped = client
        .execute(
            "select pg_catalog.pg_drop_replication_slot(s.slot_name)
               from pg_catalog.pg_replication_slots s where s.slot_name = $1",
            &[&name],
        )
        .await?;
    Ok(dropped > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(change: impl FnOnce(&mut Slot)) -> Slot {
        let row = r#"{"slot_name": "s", "plugin": "pgoutput", "database": "shop", "active": false,
            "active_pid": null, "confirmed_flush_lsn": "0/1A2B3C4", "restart_lsn": "0/1A2B300",
            "wal_status": "reserved", "temporary": false, "slot_type": "logical", "datoid": 5}"#;
        let mut slot = serde_json::from_str(row).unwrap();
        change(&mut slot);
        slot
    }

    fn check(slot: Option<Slot>, expected: Option<(StopKind, &str)>) {
        let stop = unfit(slot.as_ref(), "s", "shop");
        let found = stop.as_ref().map(|stop| (stop.kind, stop.message.as_str()));
        assert_eq!(found, expected);
    }

    #[test]
    fn what_is_wrong_with_a_slot_has_a_name() {
        check(Some(slot(|_| {})), None);
        check(
            None,
            Some((StopKind::SlotMissing, "slot \"s\" does not exist")),
        );
        check(
            Some(slot(|s| s.plugin = None)),
            Some((StopKind::SlotForeign, "slot \"s\" is a physical slot")),
        );
        check(
            Some(slot(|s| s.plugin = Some("test_decoding".to_owned()))),
            Some((
                StopKind::SlotForeign,
                "slot \"s\" has the output plugin \"test_decoding\"",
            )),
        );
        check(
            Some(slot(|s| s.database = Some("other".to_owned()))),
            Some((
                StopKind::SlotForeign,
                "slot \"s\" belongs to database \"other\"",
            )),
        );
        check(
            Some(slot(|s| s.wal_status = Some("lost".to_owned()))),
            Some((
                StopKind::SlotInvalidated,
                "slot \"s\" is lost: its WAL was removed",
            )),
        );
        check(
            Some(slot(|s| {
                s.invalidation_reason = Some("idle_timeout".to_owned());
            })),
            Some((
                StopKind::SlotInvalidated,
                "slot \"s\" is lost: idle_timeout",
            )),
        );
        check(
            Some(slot(|s| s.conflicting = Some(true))),
            Some((
                StopKind::SlotInvalidated,
                "slot \"s\" is lost: it conflicted with the standby's recovery",
            )),
        );
    }
}
