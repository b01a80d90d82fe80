//! An apply session: a connection that is pinned, fenced, and holds its worker's origin.
//!
//! Order of the steps, each of which must hold before the next: settings that change what a
//! statement does are pinned and read back; the session takes its share of the lane's lock and
//! finds that the lane is still ours; it takes its origin; it prepares the statements that frame a
//! unit.
//!
//! Why these settings: `session_replication_role = replica` because what the publisher's triggers
//! and foreign keys did is in the log already; `synchronous_commit = off` because durability is
//! asked for from the side (`flusher`); text settings so that a value means what it meant on the
//! publisher, whatever the role's own settings are (the time zone is the database's: values carry
//! theirs, and a default, a trigger or a CHECK may mean the local day); generic plans (but
//! `PRUNE`), no sequential scan where an index serves, no JIT, because every statement is a
//! lookup of one row; `row_security = off` so that a policy is an error and never a row that
//! silently is not found.

use std::time::{Duration, Instant};

use walbraid_reader::error::Failure;
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::sql::quote::literal;
use walbraid_wire::{
    CancelToken, ConnectOptions, Connection, Error, Receiver, Sender, ServerVersion, Sql, SqlState,
    Startup, TransactionStatus, no_pooler,
};

use crate::database::fence::{Ownership, owned_sql, share_sql};
use crate::database::origin::{LaneOrigins, create_sql, take_sql};
use crate::row_code::set_search_path_sql;

/// Text settings of every session that handles values. The order of day and month stays that of the
/// database: dates of the log begin with their year, and are read alike in any.
pub const TEXT_SETTINGS: &[(&str, &str)] = &[
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
    ("lc_monetary", "C"),
    ("xmloption", "content"),
    ("array_nulls", "on"),
];

/// How a statement behaves in an apply session.
pub const APPLY_SETTINGS: &[(&str, &str)] = &[
    ("session_replication_role", "replica"),
    ("synchronous_commit", "off"),
    // The refresh of a reader's view can leave temporary types in the session.
    ("search_path", "pg_catalog, pg_temp"),
    ("row_security", "off"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "off"),
    ("default_transaction_deferrable", "off"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("plan_cache_mode", "force_generic_plan"),
    ("enable_seqscan", "off"),
    // The search for a row without a key begins with the oldest rows.
    ("synchronize_seqscans", "off"),
    ("jit", "off"),
];

/// Name of the prepared BEGIN.
pub const BEGIN: &str = "begin";
/// Name of the prepared statement that has what follows in its transaction planned for its own
/// values.
pub const PRUNE: &str = "prune";
/// Name of the prepared COMMIT.
pub const COMMIT: &str = "commit";
/// Name of the prepared statement that says where the target transaction ends: its parameters are
/// end LSN, commit time, claim offset and options hash. In a merged bundle, the lane's id follows.
pub const PROGRESS: &str = "progress";

/// Like [`PROGRESS`], for a unit with several lanes: four arrays follow the commit time. The server
/// plans it for each execution.
pub const MERGED_PROGRESS: &str = "merged_progress";

/// Oids of pg_lsn and timestamptz.
const PG_LSN: u32 = 3220;
const TIMESTAMPTZ: u32 = 1184;

/// How often an origin that is in use is tried again before that is an error.
const ORIGIN_TRIES: u32 = 20;

/// Pause between two tries.
const ORIGIN_PAUSE_MS: u64 = 20;

/// Microseconds between 1970 and PostgreSQL's 2000.
const EPOCH_SHIFT_US: i64 = 946_684_800 * 1_000_000;

/// What an apply session needs to be.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// Where the subscriber is.
    pub options: ConnectOptions,
    /// The name shown in `pg_stat_activity`.
    pub application_name: String,
    /// Limit of a statement; 0 for none.
    pub statement_timeout_ms: u64,
    /// Limit of a wait for a lock; 0 for none.
    pub lock_timeout_ms: u64,
    /// The roles whose schemas may be in the search path of row code.
    pub trusted_roles: Vec<String>,
    /// In a merged bundle, the lanes after the first.
    pub other_lanes: Option<Vec<Ownership>>,
    /// If several engines apply the stream: their common origins, and the row id of lane 0.
    pub shared_origins: Option<(LaneOrigins, i32)>,
}

/// A session that may write to the lane.
pub struct WriterSession {
    pub receiver: Receiver,
    pub sender: Sender,
    /// Cancels what runs on it.
    pub cancel: CancelToken,
    /// The server process that serves it.
    pub process_id: i32,
    /// The role whose rights it has.
    pub role: String,
    pub version: ServerVersion,
    /// In which the database holds its texts.
    pub encoding: String,
    /// Limit of a statement; 0 for none.
    pub statement_timeout_ms: u64,
    /// Limit of a wait for a lock; 0 for none.
    pub lock_timeout_ms: u64,
    /// The shortest time that the server has taken to answer.
    round_trip: Option<Duration>,
    /// The name of its replication origin; none if origins are not used.
    origin: Option<String>,
}

impl WriterSession {
    /// Connects and goes through all steps.
    pub async fn open(
        config: &SessionConfig,
        ownership: &Ownership,
        origin: Option<&str>,
    ) -> Result<Self, Failure> {
        let (mut connection, role) = connect(config).await?;
        let others = config.other_lanes.as_deref().unwrap_or_default();
        let for_all = |sql: fn(&Ownership) -> String| {
            Vec::from_iter([ownership].into_iter().chain(others).map(sql)).join(" UNION ALL ")
        };
        let (share, owned) = (for_all(share_sql), for_all(owned_sql));
        // The second statement takes its snapshot after the first has the locks. Each returns one
        // row for each lane.
        let rows = connection
            .simple_query(&format!("{share}; {owned}"))
            .await?;
        if rows.len() < 2 * (others.len() + 1) {
            // Whoever took the lane ends this session too; the error of closing says nothing.
            let _ = connection.close().await;
            return Err(Failure::Fenced);
        }
        let reserved = match &config.shared_origins {
            Some((origins, leader_id)) => Some(origins.reserve(&mut connection, *leader_id).await?),
            None => None,
        };
        let origin = reserved.as_deref().or(origin);
        if let Some(origin) = origin {
            connection.simple_query(&create_sql(origin)).await?;
            take(&mut connection, &take_sql(origin)).await?;
        }
        let mut session = Self::new(connection, config, role, origin.map(str::to_owned));
        session.prepare_control();
        session.prepare_progress(ownership.lane_id, config.other_lanes.is_some());
        session.sync().await?;
        Ok(session)
    }

    /// Connects and pins the settings. The caller fences the session, and prepares [`PROGRESS`].
    pub async fn open_unfenced(config: &SessionConfig) -> Result<Self, Failure> {
        let (connection, role) = connect(config).await?;
        Ok(Self::new(connection, config, role, None))
    }

    /// A session on the socket of `sql`, to be used while that client is paused. The caller has
    /// pinned, fenced and given it `origin`. A worker leaves its timeouts as they are.
    pub fn share(sql: &Sql, role: &str, origin: Option<&str>) -> Result<Self, Failure> {
        let (receiver, sender) = sql.share_halves()?;
        Ok(Self {
            receiver,
            sender,
            cancel: sql.cancel_token(),
            process_id: sql.backend_pid(),
            role: role.to_owned(),
            version: sql.server_version(),
            encoding: sql.server_encoding().to_owned(),
            statement_timeout_ms: 0,
            lock_timeout_ms: 0,
            round_trip: None,
            origin: origin.map(str::to_owned),
        })
    }

    fn new(
        connection: Connection,
        config: &SessionConfig,
        role: String,
        origin: Option<String>,
    ) -> Self {
        let version = connection.server_version();
        let encoding = connection.parameter("server_encoding");
        let encoding = encoding.unwrap_or_default().to_owned();
        let (cancel, process_id) = (connection.cancel_token(), connection.backend_pid());
        let (receiver, sender) = connection.into_split();
        Self {
            receiver,
            sender,
            cancel,
            process_id,
            role,
            version,
            encoding,
            statement_timeout_ms: config.statement_timeout_ms,
            lock_timeout_ms: config.lock_timeout_ms,
            round_trip: None,
            origin,
        }
    }

    /// The name of the session's replication origin.
    pub fn origin(&self) -> Option<String> {
        self.origin.clone()
    }

    /// Queues the Parse of [`BEGIN`], [`PRUNE`] and [`COMMIT`].
    pub fn prepare_control(&mut self) {
        let sender = &mut self.sender;
        sender.parse(
            BEGIN,
            "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE",
            &[],
        );
        sender.parse(PRUNE, "SET LOCAL plan_cache_mode = force_custom_plan", &[]);
        sender.parse(COMMIT, "COMMIT", &[]);
    }

    /// Queues the Parse of [`PROGRESS`] and, in a merged bundle, of [`MERGED_PROGRESS`].
    pub fn prepare_progress(&mut self, lane_id: i32, is_merged: bool) {
        let sender = &mut self.sender;
        let set_origin = match self.origin {
            Some(_) => " FROM pg_catalog.pg_replication_origin_xact_setup($1, $2)",
            None => "",
        };
        let mut parse = |name: &str, values: &str| {
            let progress = format!(
                "INSERT INTO walbraid.progress (lane_id, end_lsn, claim_offset, options_hash) \
                 SELECT {values}{set_origin}"
            );
            sender.parse(name, &progress, &[PG_LSN, TIMESTAMPTZ]);
        };
        if is_merged {
            parse(PROGRESS, "$5::int4, $1, $3::int8, $4::int8");
            parse(
                MERGED_PROGRESS,
                "unnest($3::int4[]), unnest($4::pg_lsn[]), unnest($5::int8[]), unnest($6::int8[])",
            );
        } else {
            parse(PROGRESS, &format!("{lane_id}, $1, $3::int8, $4::int8"));
        }
    }

    /// Sends Sync, with whatever is before it, and reads up to its ReadyForQuery.
    pub async fn sync(&mut self) -> Result<TransactionStatus, Failure> {
        self.sender.sync();
        self.until_answered().await
    }

    /// Ends the open or failed transaction, and closes these prepared statements.
    pub async fn roll_back(&mut self, statements: &[String]) -> Result<(), Failure> {
        // Without the reset, the session would carry the origin's LSN into its next commit.
        let reset = match self.origin {
            Some(_) => "SELECT pg_catalog.pg_replication_origin_xact_reset()",
            None => "",
        };
        match self.sync().await? {
            TransactionStatus::Idle => self.query(reset).await?,
            _ => self.query(&format!("ROLLBACK; {reset}")).await?,
        };
        for name in statements {
            self.sender.close_statement(name);
        }
        self.sync().await.map(|_| ())
    }

    /// Runs statements by the simple protocol.
    pub async fn query(&mut self, sql: &str) -> Result<TransactionStatus, Failure> {
        self.sender.query(sql);
        self.until_answered().await
    }

    async fn until_answered(&mut self) -> Result<TransactionStatus, Failure> {
        let started = Instant::now();
        self.sender.send_reading(&mut self.receiver).await?;
        let status = self.until_ready().await?;
        self.round_trip = self.round_trip.into_iter().chain([started.elapsed()]).min();
        Ok(status)
    }

    /// The shortest round trip so far, or 0 before the first.
    pub fn round_trip_us(&self) -> u64 {
        self.round_trip.unwrap_or_default().as_micros() as u64
    }

    /// Lets go of its origin and drops it. All that was committed with it is flushed.
    pub async fn drop_origin(&mut self) -> Result<(), Failure> {
        let Some(origin) = self.origin.as_deref().map(literal) else {
            return Ok(());
        };
        let drop = format!(
            "SELECT pg_catalog.pg_replication_origin_session_reset(); \
             SELECT pg_catalog.pg_replication_origin_drop({origin})"
        );
        self.query(&drop).await.map(|_| ())
    }

    /// Reads up to ReadyForQuery; an ErrorResponse on the way is the answer.
    async fn until_ready(&mut self) -> Result<TransactionStatus, Failure> {
        use walbraid_wire::BackendMessage as Message;
        let mut failed = None;
        loop {
            match self.receiver.next().await {
                Ok(Message::ReadyForQuery(status)) => match failed {
                    None => return Ok(status),
                    Some(error) => return Err(Error::Server(error).into()),
                },
                Ok(Message::ErrorResponse(error)) => failed = Some(error),
                Ok(_) => {}
                Err(error) => {
                    return Err(failed.map_or(error, Error::Server).into());
                }
            }
        }
    }
}

/// A commit time in the binary form of a timestamptz.
pub fn commit_time(commit_time_us: i64) -> [u8; 8] {
    // Zero lets the server take its own clock, for links that have no time.
    let time = if commit_time_us == 0 {
        0
    } else {
        commit_time_us - EPOCH_SHIFT_US
    };
    time.to_be_bytes()
}

/// Connects and pins the settings. Also returns the session's role.
async fn connect(config: &SessionConfig) -> Result<(Connection, String), Failure> {
    let name = [("application_name", config.application_name.as_str())];
    let startup = Startup {
        parameters: &name,
        ..Startup::default()
    };
    let mut connection = Box::pin(Connection::connect(&config.options, &startup)).await?;
    let role = pin(&mut connection, config).await?;
    Ok((connection, role))
}

/// Takes the origin; a session that was just ended holds it for a moment longer than its lock.
async fn take(connection: &mut Connection, sql: &str) -> Result<(), Failure> {
    for _ in 0..ORIGIN_TRIES {
        match connection.simple_query(sql).await {
            Ok(_) => return Ok(()),
            Err(error) if error.sqlstate() == Some(SqlState::OBJECT_IN_USE) => {
                tokio::time::sleep(Duration::from_millis(ORIGIN_PAUSE_MS)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    connection.simple_query(sql).await?;
    Ok(())
}

const SEEN: &str = "SELECT current_setting('session_replication_role'), \
    current_setting('synchronous_commit'), current_setting('transaction_read_only'), \
    current_user, pg_catalog.pg_backend_pid()";

/// Pins the settings, sees that they hold, and gives the session's role.
async fn pin(connection: &mut Connection, config: &SessionConfig) -> Result<String, Failure> {
    let statement_timeout = config.statement_timeout_ms.to_string();
    let lock_timeout = config.lock_timeout_ms.to_string();
    let mut settings = [TEXT_SETTINGS, APPLY_SETTINGS].concat();
    settings.push(("statement_timeout", &statement_timeout));
    settings.push(("lock_timeout", &lock_timeout));
    if connection.server_version().major >= 17 {
        settings.push(("transaction_timeout", "0"));
    }
    connection.pin_settings(&settings).await?;
    let path = set_search_path_sql(&config.trusted_roles);
    connection.simple_query(&path).await?;
    // A query of its own: several statements in one are one transaction, which would still be what
    // it was when it began, read-only by default.
    let rows = connection.simple_query(SEEN).await?;
    let seen: Vec<&str> = rows
        .iter()
        .flat_map(|row| (0..5).filter_map(|index| row.value(index)))
        .collect();
    judge(&seen, &connection.backend_pid().to_string())
}

/// The session's role, if it is as it has to be; `pid` is whom the connection takes for its server.
fn judge(seen: &[&str], pid: &str) -> Result<String, Failure> {
    match seen {
        // Who waits for whose lock is asked by that number, and what a session is left with (its
        // origin, for one) would go to another client.
        [.., served_by] if *served_by != pid => {
            let message = "the subscriber is reached through a pooler";
            let stop = Stop::new(StopKind::SubscriberError, message)
                .detail(format!(
                    "The connection reported process {pid} at startup, but process {served_by} \
                     serves it."
                ))
                .hint(no_pooler("subscriber"));
            Err(Failure::Definite(stop))
        }
        ["replica", "off", "off", role, _] => Ok((*role).to_owned()),
        [_, _, "on", ..] => {
            let message = "the subscriber is read-only".to_owned();
            let kind = StopKind::SubscriberReadOnly;
            Err(Failure::transient(
                walbraid_reader::error::Cause::ReadOnly,
                kind,
                message,
            ))
        }
        _ => {
            let stop = Stop::new(
                StopKind::SubscriberError,
                "settings of the apply session did not take effect on the subscriber",
            )
            .detail(format!(
                "session_replication_role and synchronous_commit are {}.",
                seen.get(..2).unwrap_or(seen).join(" and ")
            ))
            .hint(no_pooler("subscriber"));
            Err(Failure::Definite(stop))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pooler_in_front_of_the_subscriber_is_named() {
        let check = |seen: &[&str], expected: Result<&str, &str>| {
            let judged = judge(seen, "7").map_err(|failure| failure.into_stop().message);
            assert_eq!(judged.as_deref().map_err(String::as_str), expected);
        };
        let pooled = "the subscriber is reached through a pooler";
        let lost = "settings of the apply session did not take effect on the subscriber";
        check(&["replica", "off", "off", "role", "7"], Ok("role"));
        check(&["replica", "off", "off", "role", "8"], Err(pooled));
        check(
            &["replica", "off", "on", "role", "7"],
            Err("the subscriber is read-only"),
        );
        check(&["origin", "off", "off", "role", "7"], Err(lost));
    }
}
