//! The public items of `walbraid_wire` in release dfd883b.

use walbraid_schemas as schemas;
use walbraid_wire as wire;

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use std::ops::Deref;
    use std::path::PathBuf;
    use std::time::Duration;
    use walbraid_wire::{
        BackendMessage, Bind, CancelToken, Command, CommandTag, ConnectOptions, Connection,
        CopyOut, DataRow, Environment, Error, FREE_A_WALSENDER, Field, Format, Receiver,
        Replication, Sender, ServerError, ServerRole, ServerVersion, Severity, Sql, SqlState,
        Startup, TextRow, TransactionStatus, no_pooler, sql,
    };
    constants! { FREE_A_WALSENDER: &str; }
    calls! { no_pooler(&str) -> String; }
    async_calls! { sql(&ConnectOptions, &[(&str, &str)]) -> Result<Sql, Error>; }
    enumerates! {
        BackendMessage; BackendKeyData { process_id: i32, secret_key: bytes::Bytes }, BindComplete,
            CloseComplete, CommandComplete(CommandTag), CopyData(bytes::Bytes), CopyDone,
            CopyInResponse, CopyOutResponse, CopyBothResponse, DataRow(DataRow), EmptyQueryResponse,
            ErrorResponse(Box<ServerError>), NoData, NoticeResponse(Box<ServerError>),
            NotificationResponse { process_id: i32, channel: String, payload: String },
            ParameterDescription(Vec<u32>), ParameterStatus { name: String, value: String },
            ParseComplete, PortalSuspended, ReadyForQuery(TransactionStatus), RowDescription(
            Vec<Field>)
    }
    implements! { BackendMessage; Clone, Debug, PartialEq, Send, Sync }
    implements! { Bind; Send, Sync }
    calls! {
        Bind::null(&mut Bind) -> ();
        Bind::value(&mut Bind, &[u8]) -> ();
        Bind::shared(&mut Bind, bytes::Bytes) -> ();
        Bind::value_with(&mut Bind, fn(&mut Vec<u8>)) -> ();
        Bind::finish(Bind) -> ();
    }
    implements! { CancelToken; Clone, Debug, Send, Sync }
    async_calls! { CancelToken::cancel(&CancelToken) -> Result<(), Error>; }
    enumerates! {
        Command; Begin, Commit, Rollback, PrepareTransaction, CommitPrepared, RollbackPrepared,
            Insert, Update, Delete, Merge, Select, TruncateTable, Copy, Set, Other(Box<str>)
    }
    implements! { Command; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { CommandTag; command: Command, rows: Option<u64> }
    implements! { CommandTag; Clone, Debug, Display, Eq, PartialEq, Send, Sync }
    implements! { ConnectOptions; Clone, Debug, Display, Send, Sync }
    calls! {
        ConnectOptions::parse(&str, &Environment) -> Result<ConnectOptions, Error>;
        ConnectOptions::database(&ConnectOptions) -> &str;
        ConnectOptions::user(&ConnectOptions) -> &str;
        ConnectOptions::application_name(&ConnectOptions) -> &str;
        ConnectOptions::with_database(ConnectOptions, &str) -> ConnectOptions;
        ConnectOptions::with_default_application_name(ConnectOptions, &str) -> ConnectOptions;
        ConnectOptions::with_default_primary(ConnectOptions) -> ConnectOptions;
        ConnectOptions::with_default_tcp_user_timeout(ConnectOptions, Duration) -> ConnectOptions;
        ConnectOptions::with_connect_limit(ConnectOptions, Duration) -> ConnectOptions;
        ConnectOptions::for_libpq(&ConnectOptions, &str) -> (String, Vec<(&'static str, String)>);
        ConnectOptions::with_credential_rotation(ConnectOptions, fn() -> Option<ConnectOptions>)
            -> ConnectOptions;
    }
    implements! { Connection; Debug, Send, Sync }
    calls! {
        Connection::server_version(&Connection) -> ServerVersion;
        Connection::parameter(&Connection, &str) -> Option<&str>;
        Connection::backend_pid(&Connection) -> i32;
        Connection::cancel_token(&Connection) -> CancelToken;
        Connection::into_split(Connection) -> (Receiver, Sender);
    }
    async_calls! {
        Connection::identify_system(&mut Connection) -> Result<wire::replication::SystemIdentity,
            Error>;
        Connection::timeline_history(&mut Connection, u32)
            -> Result<Vec<wire::replication::TimelineSwitch>, Error>;
        Connection::create_slot(&mut Connection, &str, &wire::replication::SlotOptions)
            -> Result<wire::replication::CreatedSlot, Error>;
        Connection::enable_slot_failover(&mut Connection, &str) -> Result<(), Error>;
        Connection::drop_slot(&mut Connection, &str, bool) -> Result<(), Error>;
        Connection::start_replication(Connection, &wire::replication::ReplicationOptions)
            -> Result<(wire::replication::ReplicationReceiver, wire::replication::StatusSender),
            Error>;
        Connection::connect(&ConnectOptions, &Startup) -> Result<Connection, Error>;
        Connection::simple_query(&mut Connection, &str) -> Result<Vec<TextRow>, Error>;
        Connection::close(Connection) -> Result<(), Error>;
        Connection::copy_out(&mut Connection, &str) -> Result<CopyOut, Error>;
        Connection::pin_settings(&mut Connection, &[(&str, &str)]) -> Result<(), Error>;
        Connection::into_sql(Connection) -> Result<Sql, Error>;
    }
    implements! { CopyOut; Debug, Send, Sync }
    async_calls! { CopyOut::read(&mut CopyOut, &mut Vec<u8>, usize) -> Result<u64, Error>; }
    implements! { DataRow; Clone, Debug, PartialEq, Send, Sync }
    calls! {
        DataRow::len(&DataRow) -> usize;
        DataRow::is_empty(&DataRow) -> bool;
        DataRow::columns(&DataRow) -> _;
        DataRow::column(&DataRow, usize) -> Option<&[u8]>;
        DataRow::text(&DataRow, usize) -> Option<&str>;
    }
    implements! { Environment; Clone, Debug, Default, Send, Sync }
    calls! {
        Environment::empty() -> Environment;
        Environment::of_process() -> Environment;
        Environment::with_variable(Environment, &str, &str) -> Environment;
        Environment::with_home(Environment, PathBuf) -> Environment;
        Environment::with_user(Environment, &str) -> Environment;
    }
    enumerates! {
        Error; Configuration { message: String, hint: Option<String> },
            Unreachable { server: String, source: std::io::Error }, Tls { server: String,
            message: String, hint: Option<String> }, Authentication { server: String,
            message: String, error: Option<Box<ServerError>> }, Server(Box<ServerError>),
            Unsupported { option: &'static str, needs: u32, has: u32 }, Protocol(String),
            Closed { source: Option<std::io::Error> }; _
    }
    implements! {
        Error; Debug, Display, From<ServerError>, From<tokio_postgres::Error>, Send, Sync,
            std::error::Error
    }
    calls! {
        Error::to_stop(&Error, &str, ServerRole) -> schemas::Stop;
        Error::remedy(&Error, &str) -> Option<String>;
        Error::server_error(&Error) -> Option<&ServerError>;
        Error::sqlstate(&Error) -> Option<SqlState>;
        Error::detail(&Error) -> Option<&str>;
        Error::hint(&Error) -> Option<&str>;
        Error::is_transient(&Error) -> bool;
        Error::ends_session(&Error) -> bool;
    }
    constructible! {
        Field; name: String, table_oid: u32, attribute: i16, type_oid: u32, type_length: i16,
            type_modifier: i32, binary: bool
    }
    implements! { Field; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { Format; Text, Binary }
    implements! { Format; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    implements! { Receiver; Send, Sync }
    calls! {
        Receiver::try_next(&mut Receiver) -> Result<Option<BackendMessage>, Error>;
        Receiver::buffered_bytes(&Receiver) -> usize;
    }
    async_calls! {
        Receiver::next(&mut Receiver) -> Result<BackendMessage, Error>;
        Receiver::fill(&mut Receiver) -> Result<usize, Error>;
        Receiver::farewell(&mut Receiver) -> Option<Box<ServerError>>;
    }
    enumerates! { Replication; None, Database, Physical }
    implements! { Replication; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    implements! { Sender; Send, Sync }
    calls! {
        Sender::query(&mut Sender, &str) -> ();
        Sender::parse(&mut Sender, &str, &str, &[u32]) -> ();
        Sender::bind(&mut Sender, &str, &[Format], Vec<Option<&[u8]>>) -> ();
        Sender::bind_with(&mut Sender, &str, &[Format]) -> Bind;
        Sender::execute(&mut Sender, u32) -> ();
        Sender::describe_statement(&mut Sender, &str) -> ();
        Sender::close_statement(&mut Sender, &str) -> ();
        Sender::flush_request(&mut Sender) -> ();
        Sender::sync(&mut Sender) -> ();
        Sender::copy_data(&mut Sender, &[u8]) -> ();
        Sender::copy_done(&mut Sender) -> ();
        Sender::copy_fail(&mut Sender, &str) -> ();
        Sender::terminate(&mut Sender) -> ();
        Sender::pending_bytes(&Sender) -> usize;
    }
    async_calls! {
        Sender::send(&mut Sender) -> Result<(), Error>;
        Sender::send_reading(&mut Sender, &mut Receiver) -> Result<(), Error>;
        Sender::close(Sender) -> Result<(), Error>;
    }
    constructible! {
        ServerError; severity: Severity, sqlstate: SqlState, message: String,
            detail: Option<String>, hint: Option<String>, position: Option<u32>,
            internal_position: Option<u32>, internal_query: Option<String>, context: Option<String>,
            schema: Option<String>, table: Option<String>, column: Option<String>,
            data_type: Option<String>, constraint: Option<String>, file: Option<String>,
            line: Option<u32>, routine: Option<String>
    }
    implements! { ServerError; Clone, Debug, Display, Eq, PartialEq, Send, Sync, std::error::Error }
    calls! {
        ServerError::to_stop(&ServerError, &str, ServerRole) -> schemas::Stop;
        ServerError::with_message(SqlState, String) -> ServerError;
        ServerError::ends_session(&ServerError) -> bool;
        ServerError::from(&tokio_postgres::error::DbError) -> ServerError;
    }
    enumerates! { ServerRole; Publisher, Subscriber, Administered; _ }
    implements! { ServerRole; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! { ServerVersion; major: u32, minor: u32 }
    implements! {
        ServerVersion; Clone, Copy, Debug, Display, Eq, Ord, PartialEq, PartialOrd, Send, Sync
    }
    calls! {
        ServerVersion::number(ServerVersion) -> u32;
        ServerVersion::require(ServerVersion, &'static str, u32) -> Result<(), Error>;
    }
    enumerates! { Severity; Error, Fatal, Panic, Warning, Notice, Debug, Info, Log }
    implements! { Severity; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! { Severity::word(Severity) -> &'static str; }
    implements! { Sql; Debug, Deref, Send, Sync }
    calls! {
        Sql::server_version(&Sql) -> ServerVersion;
        Sql::server_encoding(&Sql) -> &str;
        Sql::backend_pid(&Sql) -> i32;
        Sql::cancel_token(&Sql) -> CancelToken;
    }
    async_calls! { Sql::close(Sql) -> Result<(), Error>; }
    implements! {
        SqlState; Clone, Copy, Debug, Display, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync
    }
    constants! {
        SqlState::SUCCESSFUL_COMPLETION: SqlState; SqlState::CONNECTION_EXCEPTION: SqlState;
            SqlState::CONNECTION_FAILURE: SqlState; SqlState::PROTOCOL_VIOLATION: SqlState;
            SqlState::FEATURE_NOT_SUPPORTED: SqlState;
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE: SqlState;
            SqlState::INVALID_PARAMETER_VALUE: SqlState;
            SqlState::INVALID_TEXT_REPRESENTATION: SqlState;
            SqlState::INTEGRITY_CONSTRAINT_VIOLATION: SqlState;
            SqlState::NOT_NULL_VIOLATION: SqlState; SqlState::FOREIGN_KEY_VIOLATION: SqlState;
            SqlState::UNIQUE_VIOLATION: SqlState; SqlState::CHECK_VIOLATION: SqlState;
            SqlState::EXCLUSION_VIOLATION: SqlState; SqlState::ACTIVE_SQL_TRANSACTION: SqlState;
            SqlState::READ_ONLY_SQL_TRANSACTION: SqlState;
            SqlState::IN_FAILED_SQL_TRANSACTION: SqlState;
            SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT: SqlState;
            SqlState::TRANSACTION_TIMEOUT: SqlState;
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION: SqlState;
            SqlState::INVALID_PASSWORD: SqlState; SqlState::INVALID_CATALOG_NAME: SqlState;
            SqlState::SERIALIZATION_FAILURE: SqlState; SqlState::DEADLOCK_DETECTED: SqlState;
            SqlState::SYNTAX_ERROR: SqlState; SqlState::INSUFFICIENT_PRIVILEGE: SqlState;
            SqlState::UNDEFINED_COLUMN: SqlState; SqlState::UNDEFINED_OBJECT: SqlState;
            SqlState::DUPLICATE_OBJECT: SqlState; SqlState::UNDEFINED_FUNCTION: SqlState;
            SqlState::UNDEFINED_TABLE: SqlState; SqlState::DUPLICATE_TABLE: SqlState;
            SqlState::INSUFFICIENT_RESOURCES: SqlState; SqlState::DISK_FULL: SqlState;
            SqlState::OUT_OF_MEMORY: SqlState; SqlState::TOO_MANY_CONNECTIONS: SqlState;
            SqlState::CONFIGURATION_LIMIT_EXCEEDED: SqlState;
            SqlState::PROGRAM_LIMIT_EXCEEDED: SqlState;
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE: SqlState; SqlState::OBJECT_IN_USE: SqlState;
            SqlState::LOCK_NOT_AVAILABLE: SqlState; SqlState::QUERY_CANCELED: SqlState;
            SqlState::ADMIN_SHUTDOWN: SqlState; SqlState::CRASH_SHUTDOWN: SqlState;
            SqlState::CANNOT_CONNECT_NOW: SqlState; SqlState::DATABASE_DROPPED: SqlState;
            SqlState::IDLE_SESSION_TIMEOUT: SqlState; SqlState::SYSTEM_ERROR: SqlState;
            SqlState::IO_ERROR: SqlState; SqlState::UNDEFINED_FILE: SqlState;
            SqlState::INTERNAL_ERROR: SqlState;
    }
    calls! {
        SqlState::stop_kind(SqlState, ServerRole) -> schemas::StopKind;
        SqlState::from_code(&str) -> SqlState;
        SqlState::code(&SqlState) -> &str;
        SqlState::class(&SqlState) -> &str;
        SqlState::is_transient(&SqlState) -> bool;
    }
    constructible! {
        Startup; replication: Replication, parameters: &[(&str, &str)],
            receive_buffer_bytes: Option<usize>
    }
    implements! { Startup; Clone, Copy, Debug, Default, Send, Sync }
    implements! { TextRow; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        TextRow::get(&TextRow, &str) -> Option<&str>;
        TextRow::value(&TextRow, usize) -> Option<&str>;
    }
    enumerates! { TransactionStatus; Idle, InTransaction, Failed }
    implements! { TransactionStatus; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use std::time::Duration;
    use walbraid_wire::replication::{
        CreatedSlot, Keepalive, OriginFilter, ReplicationMessage, ReplicationOptions,
        ReplicationReceiver, SlotOptions, Snapshot, StatusSender, Streaming, SystemIdentity,
        TimelineSwitch, XLogData,
    };
    constructible! {
        CreatedSlot; name: String, consistent_point: schemas::Lsn, snapshot: Option<String>
    }
    implements! { CreatedSlot; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Keepalive; wal_end: schemas::Lsn, server_time_us: i64, reply_requested: bool }
    implements! { Keepalive; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { OriginFilter; Any, None }
    implements! { OriginFilter; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    enumerates! { ReplicationMessage; XLogData(XLogData), Keepalive(Keepalive), End }
    implements! { ReplicationMessage; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        ReplicationOptions; slot: String, start_lsn: schemas::Lsn, protocol_version: u32,
            publications: Vec<String>, streaming: Streaming, two_phase: bool, messages: bool,
            binary: bool, origin: OriginFilter
    }
    implements! { ReplicationOptions; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        ReplicationOptions::new(wire::ServerVersion, &str, &[String]) -> ReplicationOptions;
        ReplicationOptions::newest_protocol(wire::ServerVersion) -> u32;
        ReplicationOptions::command(&ReplicationOptions, wire::ServerVersion) -> Result<String,
            wire::Error>;
    }
    implements! { ReplicationReceiver; Send, Sync }
    calls! {
        ReplicationReceiver::set_lag(&mut ReplicationReceiver, Duration) -> ();
        ReplicationReceiver::try_next(&mut ReplicationReceiver)
            -> Result<Option<ReplicationMessage>, wire::Error>;
    }
    async_calls! {
        ReplicationReceiver::next(&mut ReplicationReceiver) -> Result<ReplicationMessage,
            wire::Error>;
        ReplicationReceiver::end(ReplicationReceiver, Duration) -> Option<wire::Error>;
    }
    constructible! {
        SlotOptions; temporary: bool, two_phase: bool, failover: bool, snapshot: Snapshot,
            lock_timeout_ms: Option<u32>
    }
    implements! { SlotOptions; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        SlotOptions::command(&SlotOptions, wire::ServerVersion, &str) -> Result<String,
            wire::Error>;
    }
    enumerates! { Snapshot; Export, Use, Nothing }
    implements! { Snapshot; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    implements! { StatusSender; Send, Sync }
    async_calls! {
        StatusSender::send(&mut StatusSender, schemas::Lsn, schemas::Lsn, schemas::Lsn, bool)
            -> Result<(), wire::Error>;
        StatusSender::finish(&mut StatusSender) -> Result<(), wire::Error>;
        StatusSender::close(StatusSender) -> Result<(), wire::Error>;
    }
    enumerates! { Streaming; Off, On, Parallel }
    implements! { Streaming; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    constructible! {
        SystemIdentity; system_identifier: String, timeline: u32, wal_lsn: schemas::Lsn,
            database: Option<String>
    }
    implements! { SystemIdentity; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { TimelineSwitch; timeline: u32, switch_lsn: schemas::Lsn }
    implements! { TimelineSwitch; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    constructible! {
        XLogData; start: schemas::Lsn, end: schemas::Lsn, server_time_us: i64, data: bytes::Bytes
    }
    implements! { XLogData; Clone, Debug, Eq, PartialEq, Send, Sync }
};
