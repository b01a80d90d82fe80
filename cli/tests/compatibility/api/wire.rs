//! The public items of `walbraid_wire` in release dd11ea2.

const _: () = {
    use walbraid_wire::{
        BackendMessage, Bind, CancelToken, Command, CommandTag, ConnectOptions, Connection,
        DataRow, Environment, Error, Field, Format, Receiver, Replication, Sender, ServerError,
        ServerVersion, Severity, Sql, SqlState, Startup, TextRow, TransactionStatus, no_pooler,
        sql,
    };
    methods!(CancelToken: cancel);
    methods!(ConnectOptions: parse database user application_name with_database
        with_default_application_name with_default_primary with_default_tcp_user_timeout
        with_connect_limit);
    methods!(Connection: connect server_version parameter backend_pid cancel_token simple_query
        into_split close);
    methods!(TextRow: get value);
    methods!(Environment: empty of_process with_variable with_user);
    variants!(Error: Configuration { message, hint }, Unreachable { server, source }, Tls { server,
        message, hint }, Authentication { server, message, error }, Server(..), Unsupported {
        option, needs, has }, Protocol(..), Closed { source } ; _);
    methods!(Error: server_error sqlstate detail hint is_transient ends_session);
    variants!(BackendMessage: BackendKeyData { process_id, secret_key }, BindComplete,
        CloseComplete, CommandComplete(..), CopyData(..), CopyDone, CopyInResponse, CopyOutResponse,
        CopyBothResponse, DataRow(..), EmptyQueryResponse, ErrorResponse(..), NoData,
        NoticeResponse(..), NotificationResponse { process_id, channel, payload },
        ParameterDescription(..), ParameterStatus { name, value }, ParseComplete, PortalSuspended,
        ReadyForQuery(..), RowDescription(..));
    variants!(Command: Begin, Commit, Rollback, PrepareTransaction, CommitPrepared,
        RollbackPrepared, Insert, Update, Delete, Merge, Select, TruncateTable, Copy, Set,
        Other(..));
    fields!(CommandTag: command rows);
    methods!(DataRow: len is_empty columns column text);
    fields!(Field: name table_oid attribute type_oid type_length type_modifier binary);
    variants!(TransactionStatus: Idle, InTransaction, Failed);
    methods!(Receiver: next try_next fill farewell buffered_bytes);
    methods!(Bind: null value shared finish);
    variants!(Format: Text, Binary);
    methods!(Sender: query parse bind_with execute describe_statement close_statement flush_request
        sync copy_data copy_done copy_fail terminate pending_bytes send send_reading close);
    fields!(ServerError: severity sqlstate message detail hint position
        internal_position internal_query context schema table column data_type constraint file line
        routine);
    methods!(ServerError: with_message ends_session);
    variants!(Severity: Error, Fatal, Panic, Warning, Notice, Debug, Info, Log);
    methods!(Severity: word);
    fields!(ServerVersion: major minor);
    methods!(ServerVersion: number require);
    methods!(Sql: server_version server_encoding backend_pid cancel_token close);
    methods!(SqlState: from_code code class is_transient);
    variants!(Replication: None, Database, Physical);
    fields!(Startup: replication parameters receive_buffer_bytes);
};

const _: () = {
    use walbraid_wire::replication::{
        CreatedSlot, Keepalive, OriginFilter, ReplicationMessage, ReplicationOptions,
        ReplicationReceiver, SlotOptions, Snapshot, StatusSender, Streaming, SystemIdentity,
        TimelineSwitch, XLogData,
    };
    fields!(SystemIdentity: system_identifier timeline wal_lsn database);
    fields!(CreatedSlot: name consistent_point snapshot);
    fields!(TimelineSwitch: timeline switch_lsn);
    variants!(OriginFilter: Any, None);
    fields!(ReplicationOptions: slot start_lsn protocol_version publications
        streaming two_phase messages binary origin);
    methods!(ReplicationOptions: new newest_protocol command);
    fields!(SlotOptions: temporary two_phase failover snapshot lock_timeout_ms);
    methods!(SlotOptions: command);
    variants!(Snapshot: Export, Use, Nothing);
    variants!(Streaming: Off, On, Parallel);
    fields!(Keepalive: wal_end server_time_us reply_requested);
    variants!(ReplicationMessage: XLogData(..), Keepalive(..), End);
    methods!(ReplicationReceiver: next end try_next);
    fields!(XLogData: start end server_time_us data);
    methods!(StatusSender: send finish close);
};
