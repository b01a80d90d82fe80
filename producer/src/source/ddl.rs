//! The DDL capture: event triggers on the publisher that emit each schema change as a message.
//!
//! One capture serves all streams of a database. It keeps a *shadow* of the catalog, compares the
//! objects that a command touched with it, and describes those that changed. Every role can emit a
//! logical message, so the capture signs its own.
//!
//! The capture never fails a command. A dump omits its key, without which it captures nothing.

pub(crate) mod audit;
pub(crate) mod signature;

use tokio_postgres::Row;
use tokio_postgres::types::Type;
use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::ddl::CAPTURE_SCHEMA;
use walbraid_schemas::inventory::TableTrail;
use walbraid_schemas::sql::mentions::expand_mentions;
use walbraid_schemas::sql::quote;
use walbraid_schemas::sql::restricted_calls::expand_restricted_calls;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_wire::{Error, Sql, SqlState};

use self::signature::SigningKey;
use crate::config::Publisher;
use crate::error::ProducerFailure;
use crate::source::{connect, slot};

const SCRIPT: &str = concat!(
    include_str!("ddl/start.sql"),
    include_str!("ddl/key.sql"),
    include_str!("ddl/coverage.sql"),
    include_str!("ddl/mentions.sql"),
    include_str!("ddl/scope.sql"),
    include_str!("ddl/shadow.sql"),
    include_str!("ddl/describe.sql"),
    include_str!("ddl/rewrite.sql"),
    include_str!("ddl/row_sums.sql"),
    include_str!("ddl/access.sql"),
    include_str!("ddl/regranted.sql"),
    include_str!("ddl/roles.sql"),
    include_str!("ddl/keyless.sql"),
    include_str!("ddl/whole_rows.sql"),
    include_str!("ddl/lost_schemas.sql"),
    include_str!("ddl/capture.sql"),
    include_str!("ddl/trail.sql"),
    include_str!("ddl/drift.sql"),
    include_str!("ddl/standby_slots.sql"),
    include_str!("ddl/finish.sql"),
);

/// The end of a query that describes the replica identity of each table in the CTE `published (id,
/// root, publication)`. `root` is the ancestor under whose name the table is published, and
/// `publication` the row of `pg_publication` as JSON, with any column list as `columns`.
///
/// | Column | Meaning |
/// |---|---|
/// | `lacks_key` | The table or its root has no key that can serve as the replica identity. |
/// | `has_hidden_column` | The identity, or its replacement, has a column that is not published. |
/// | `omitting_publications` | Those that would repair that by publishing generated columns. |
/// | `former` | The identity that walbraid replaced with FULL, or with a unique index. |
/// | `is_replaced`, `needs_replacement` | The replacement is in force; `former` would not do. |
/// | `identity`, `set_identity` | The replacement, and its statements if the table needs them. |
/// | `set_former`, `forget_former` | The statements that restore it, and that forget it. |
///
/// `former` is the last line of the comment on the table's row type. That follows a rename, ends
/// with the table, survives a crash and the capture, and appears in no dump.
pub const REPLICA_IDENTITIES: &str = include_str!("ddl/identities.sql");

/// The end of a query that applies the CTE `rules (export, rule)` of `export.whole_rows` to the
/// tables in `published`, which is as for [`REPLICA_IDENTITIES`]. A rule has `publications`,
/// `tracks_conflicts`, and LIKE `patterns` with the effect `include`, `name` (which also selects a
/// work table) or `exclude`.
///
/// | Column | Meaning |
/// |---|---|
/// | `is_wanted`, `exported_name` | A rule selects it, under its own name or its root's. |
/// | `obstacle` | `column list`, `virtual column`, `stored column` or `tracked index`. |
/// | `is_kept` | An export wants FULL, and there is no obstacle. |
/// | `is_recorded`, `forget_record` | It has a record; the statement that removes that. |
/// | `change`, `is_owned` | The statements that it needs; whether the role may run them. |
///
/// The record is a line of the comment on the table's row type, after that of a table without a
/// key. It has the former identity and the exports. The table's facts read it too, to keep the key.
pub const WHOLE_ROW_TABLES: &str = include_str!("ddl/whole_row_tables.sql");

/// Selects the slots that [`record_standby_slot`] has recorded. It needs no privilege.
macro_rules! standby_slots {
    () => {
        "SELECT enumlabel AS slot_name FROM pg_enum JOIN pg_type t ON t.oid = enumtypid
    WHERE typnamespace = to_regnamespace('walbraid_ddl') AND starts_with(typname, 'standby_slot_')"
    };
}

/// A macro, because `concat!` takes no constant.
macro_rules! producer_application_name {
    () => {
        "walbraid produce"
    };
}

/// The default application name of a producer's sessions. [`SLOTS_OF_DATABASE`] looks for it.
pub const PRODUCER_APPLICATION_NAME: &str = producer_application_name!();

/// Selects the database's pgoutput slots, and those on standbys that the capture has recorded. The
/// publisher does not know which of them are walbraid's, so any of them may need the capture.
///
/// A stream without the capture has no record. A physical slot that holds back the catalog stands
/// for its slot while a producer is connected to the database. The primary has neither a slot nor
/// a walsender of such a producer, so only the application name identifies it there. A producer
/// whose URL sets another name is not recognized.
pub const SLOTS_OF_DATABASE: &str = concat!(
    "SELECT slot_name FROM pg_replication_slots
    WHERE database = current_database() AND plugin = 'pgoutput' AND NOT temporary
        OR slot_type = 'physical' AND catalog_xmin IS NOT NULL AND EXISTS (
            SELECT FROM pg_stat_activity
            WHERE datname = current_database() AND application_name = '",
    producer_application_name!(),
    "')
    UNION ",
    standby_slots!()
);

/// A macro, because `concat!` takes no constant.
macro_rules! drop_triggers {
    () => {
        "\
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_start;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_rewrite;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_drop;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_end;"
    };
}

/// The first step of [`REMOVE_CAPTURE`]. It waits for no lock.
pub const DROP_CAPTURE_TRIGGERS: &str = drop_triggers!();

/// Removes the capture, for all streams of the database.
pub const REMOVE_CAPTURE: &str = concat!(
    drop_triggers!(),
    "\nDROP SCHEMA IF EXISTS walbraid_ddl CASCADE;"
);

/// It needs no privilege on the capture's schema.
const STATUS: &str = "
SELECT obj_description(n.oid, 'pg_namespace'),
    (SELECT count(*) FROM pg_event_trigger
     WHERE starts_with(evtname, 'walbraid_ddl_') AND evtenabled = 'A') = 4,
    has_schema_privilege(n.oid, 'USAGE') AND (
        SELECT count(*) FROM pg_proc
        WHERE pronamespace = n.oid AND proname IN ('connect_producer', 'read_state')
            AND has_function_privilege(oid, 'EXECUTE')) = 2,
    ARRAY(SELECT rolname::text FROM pg_roles r, pg_class c
          WHERE (c.relnamespace, c.relname) = (n.oid, 'secret') AND rolcanlogin
              AND NOT rolreplication AND has_database_privilege(r.oid, current_database(),
                  'CONNECT')
              AND NOT pg_has_role(r.oid, c.relowner, 'USAGE')
              AND rolname <> current_user AND has_table_privilege(r.oid, c.oid, 'SELECT')
              AND r.oid NOT IN (SELECT grantee FROM pg_proc, aclexplode(proacl)
                                WHERE (pronamespace, proname) = (n.oid, 'connect_producer'))
          ORDER BY 1),
    coalesce((SELECT pg_relation_size(oid) > 0 FROM pg_class
              WHERE (relnamespace, relname) = (n.oid, 'secret')), false),
    ARRAY(SELECT enumlabel::text FROM pg_type t JOIN pg_enum ON enumtypid = t.oid
          WHERE (typnamespace, typname) = (n.oid, 'keyless_publication'))
FROM pg_namespace n WHERE nspname = $1";

/// The start of the comment with which 0.2.0 labels the capture's schema.
const LABEL_OF_0_2_0: &str = "walbraid's DDL capture, ";

const NO_KEY: &str = "has no signing key, as in a restored database";

/// The state of an installed capture.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CaptureStatus {
    /// Whether this build's script installed it.
    pub is_current: bool,
    /// Whether all its event triggers fire.
    pub is_enabled: bool,
    /// Whether the session's role may run a producer with it.
    pub is_granted: bool,
    /// The roles that can log in and read the signing key, and so could forge schema changes. The
    /// capture's owners and the producers' roles need the key, and are left out. So are the roles
    /// with REPLICATION, which can copy the whole server.
    pub key_readers: Vec<String>,
    /// Whether it has a signing key. A restored database has none.
    pub has_key: bool,
    /// Whether it is the capture of 0.2.0, with which a dump of the database cannot be restored.
    pub breaks_restores: bool,
    /// The publications whose tables it gives REPLICA IDENTITY FULL while they have no key.
    pub keyless_publications: Vec<String>,
    /// A JSON object with the rule of each export for which it keeps whole rows. `None` if the
    /// capture is too old, or the session's role may not ask.
    pub whole_row_rules: Option<String>,
}

fn script() -> String {
    let with_result_types = |query: String| {
        format!(
            "SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, \
             i::integer, j::text[], k::text[] FROM ({query}) described (a, b, c, d, e, f, g, h, \
             i, j, k)"
        )
    };
    let objects = with_result_types(walbraid_catalog::listed_objects());
    let mut script =
        expand_restricted_calls(&expand_mentions(SCRIPT)).replace("{objects}", &objects);
    for (class, query) in walbraid_catalog::listed_parts() {
        script = script.replace(&format!("{{listed {class}}}"), &with_result_types(query));
    }
    script
        .replace("{standby slots}", standby_slots!())
        .replace("{identities}", REPLICA_IDENTITIES.trim_end())
        .replace("{whole row tables}", WHOLE_ROW_TABLES.trim_end())
}

fn version() -> String {
    format!(
        "walbraid's DDL capture 2, {:016x}",
        fingerprint::of(&script())
    )
}

/// The script that installs or updates the capture, and lets the unquoted `role` run a producer.
/// A role that may create event triggers must run it, in one transaction.
pub fn capture_script(role: &str) -> String {
    let script = script().replace("{version}", &quote::literal(&version()));
    script.replace("{role}", &quote::identifier(role))
}

/// The capture of the session's database, if it has one.
pub async fn capture_status(sql: &Sql) -> Result<Option<CaptureStatus>, Error> {
    let Some(row) = sql.query_opt(STATUS, &[&CAPTURE_SCHEMA]).await? else {
        return Ok(None);
    };
    let installed: Option<&str> = row.try_get(0)?;
    let mut whole_row_rules = None;
    if may_call(sql, "read_whole_row_rules").await? {
        let select = "SELECT walbraid_ddl.read_whole_row_rules()::text";
        whole_row_rules = sql.query_one(select, &[]).await?.try_get(0)?;
    }
    Ok(Some(CaptureStatus {
        is_current: installed == Some(&version()),
        is_enabled: row.try_get(1)?,
        is_granted: row.try_get(2)?,
        key_readers: row.try_get(3)?,
        has_key: row.try_get(4)?,
        breaks_restores: installed.is_some_and(|label| label.starts_with(LABEL_OF_0_2_0)),
        keyless_publications: row.try_get(5)?,
        whole_row_rules,
    }))
}

/// Whether the capture has this function, and the session's role may call it.
async fn may_call(sql: &Sql, function: &str) -> Result<bool, Error> {
    // A schema of this name that a superuser did not make could hold anybody's function.
    let select = "
        SELECT FROM pg_event_trigger t JOIN pg_proc p ON p.oid = t.evtfoid
        WHERE evtname = 'walbraid_ddl_end' AND pronamespace = to_regnamespace('walbraid_ddl')
            AND has_schema_privilege(pronamespace, 'USAGE') AND EXISTS (
                SELECT FROM pg_proc WHERE pronamespace = p.pronamespace AND proname = $1
                    AND has_function_privilege(oid, 'EXECUTE'))";
    let rows = sql.query_typed(select, &[(&function, Type::NAME)]).await?;
    Ok(!rows.is_empty())
}

/// The value of [`walbraid_schemas::inventory::Inventory::capture`] in the session's snapshot.
pub(crate) async fn read_state(sql: &Sql) -> Result<i64, Error> {
    if !may_call(sql, "read_state").await? {
        return Ok(0);
    }
    let row = sql
        .query_one("SELECT walbraid_ddl.read_state()", &[])
        .await?;
    Ok(row.try_get(0)?)
}

/// The trails of all tables in the session's snapshot. The capture of an earlier release has none.
pub(crate) async fn read_trails(sql: &Sql) -> Result<Vec<TableTrail>, Error> {
    if !may_call(sql, "read_trails").await? {
        return Ok(Vec::new());
    }
    let trail = |row: &Row| -> Result<TableTrail, Error> {
        let values: (u32, i32, i32) = (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
        Ok(values.into())
    };
    let select = "SELECT tab, stamp, since FROM walbraid_ddl.read_trails()";
    sql.query(select, &[]).await?.iter().map(trail).collect()
}

/// Records on the primary that a slot is on a standby, or removes that record. This does nothing
/// without a capture, with that of an earlier release, or for a role that may not use it.
pub async fn record_standby_slot(sql: &Sql, slot: &str, is_present: bool) -> Result<(), Error> {
    if is_slot_recorded(sql, slot).await? != is_present
        && may_call(sql, "record_standby_slot").await?
    {
        let call = "SELECT walbraid_ddl.record_standby_slot($1, $2)";
        sql.execute(call, &[&slot, &is_present]).await?;
    }
    Ok(())
}

async fn is_slot_recorded(sql: &Sql, slot: &str) -> Result<bool, Error> {
    let select = concat!(standby_slots!(), " AND enumlabel = $1");
    let found = sql.query_typed(select, &[(&slot, Type::NAME)]).await?;
    Ok(!found.is_empty())
}

/// The `restart_lsn` of the slot on the standby, unless the slot is missing or has lost its WAL.
async fn read_standby_restart(settings: &Publisher) -> Result<Option<Lsn>, Error> {
    let standby = connect::open_slot_sql(settings).await?;
    let found = slot::inspect(&standby, &settings.slot).await?;
    standby.close().await?;
    Ok(found.and_then(|slot| slot.restart_lsn))
}

/// Reads the signing key. `skips_messages` says that the claim reads no logical messages.
pub(crate) async fn read_key(
    settings: &Publisher,
    skips_messages: bool,
) -> Result<SigningKey, ProducerFailure> {
    let read = async {
        let sql = connect::sql(settings).await?;
        let select = "
            SELECT FROM pg_event_trigger t JOIN pg_proc p ON p.oid = t.evtfoid
            WHERE evtname = 'walbraid_ddl_end' AND pronamespace = to_regnamespace('walbraid_ddl')";
        if sql.query_typed(select, &[]).await?.is_empty() {
            return Ok(Err("is not installed on the publisher"));
        }
        match capture_status(&sql).await? {
            Some(status) if !status.has_key => return Ok(Err(NO_KEY)),
            Some(status) if !status.is_enabled => tracing::warn!(
                event = "capture_disabled",
                hint = "Run `walbraid setup` to enable them, and then `walbraid schema diff`.",
                "the event triggers of the DDL capture are disabled; schema changes are missed"
            ),
            _ => {}
        }
        let is_on_standby = settings.connect.slot_standby().is_some();
        // A teardown drops the slot before its record, so this order never restores that record.
        if is_on_standby
            && !is_slot_recorded(&sql, &settings.slot).await?
            && read_standby_restart(settings).await?.is_some()
        {
            match record_standby_slot(&sql, &settings.slot, true).await {
                // The producer must also start in a database that takes no writes.
                Err(error) if error.sqlstate() == Some(SqlState::READ_ONLY_SQL_TRANSACTION) => {}
                recorded => recorded?,
            }
        }
        if skips_messages
            && is_on_standby
            && let Some(lsn) = read_standby_restart(settings).await?
        {
            let set = format!("SET walbraid.restart_lsn = '{lsn}'");
            sql.batch_execute(&set).await?;
        }
        let key = connect_producer(&sql, &settings.slot, skips_messages).await?;
        sql.close().await?;
        Ok::<_, Error>(key.ok_or(NO_KEY))
    };
    let hint = "To replicate schema changes, run `walbraid setup`. To migrate the subscriber \
                yourself, set ddl.mode = \"off\".";
    match read.await {
        Ok(Ok(key)) => Ok(key),
        Ok(Err(defect)) => {
            let message = format!("the DDL capture {defect}");
            Err(Stop::new(StopKind::Publication, message).hint(hint).into())
        }
        Err(error) if error.sqlstate() == Some(SqlState::INSUFFICIENT_PRIVILEGE) => {
            let message = "the publisher's role may not use the DDL capture";
            Err(Stop::new(StopKind::MissingRight, message).hint(hint).into())
        }
        Err(error) => Err(error.into()),
    }
}

/// A provider makes a database read-only when its disk is full, and only the producer can free the
/// WAL. The session therefore overrides that default if the call has to write a row: to note
/// skipped messages, or with the capture of 0.2.0.
async fn connect_producer(
    sql: &Sql,
    slot: &str,
    skips_messages: bool,
) -> Result<Option<SigningKey>, Error> {
    let call = async || {
        let select = "SELECT walbraid_ddl.connect_producer($1, $2),
                             (pg_current_wal_insert_lsn() - '0/0')::int8";
        Ok::<_, Error>(sql.query_one(select, &[&slot, &skips_messages]).await?)
    };
    let row = match call().await {
        Err(error) if error.sqlstate() == Some(SqlState::READ_ONLY_SQL_TRANSACTION) => {
            let writable = "SET default_transaction_read_only = off";
            sql.batch_execute(writable).await?;
            call().await?
        }
        row => row?,
    };
    let (key, read_at): (Option<Vec<u8>>, i64) = (row.try_get(0)?, row.try_get(1)?);
    Ok(key.map(|key| SigningKey::new(key, read_at)))
}
