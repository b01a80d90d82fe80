//! The settings of DDL replication in one bundle, and its fenced session.

use std::sync::Arc;

use walbraid_catalog::SubscriberRules;
use walbraid_reader::error::{Failure, in_time};
use walbraid_subscriber::config::{ConsumerConfig, application_name};
use walbraid_subscriber::conflicts::ConflictInbox;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::database::fence::{LOCK_CLASS, Ownership, owned_sql, share_sql};
use walbraid_subscriber::database::origin;
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_subscriber::metrics::ddl::DdlMetrics;
use walbraid_subscriber::row_code;

use super::SESSION_PURPOSE;
use super::row_code::read_row_path;
use super::row_worker::RowWorker;
use crate::table_sync::gate::lock_requests;

/// The roles that the apply role inherits from and can become, if the database has a capture.
const ACTING_ROLES: &str = "
SELECT ARRAY(
    SELECT rolname::text FROM pg_roles
    WHERE to_regnamespace('walbraid_ddl') IS NOT NULL AND rolname <> current_user
        AND pg_has_role(oid, 'USAGE') AND pg_has_role(session_user, oid, CASE
            WHEN current_setting('server_version_num')::int >= 160000 THEN 'SET' ELSE 'MEMBER' END)
) AS roles";

/// The settings and metrics of DDL replication. They are fixed while a bundle is assigned.
pub(crate) struct DdlContext {
    pub(crate) config: Arc<ConsumerConfig>,
    pub(crate) lane: u32,
    /// The replication origin, if changes must be applied under one.
    pub(crate) origin: Option<String>,
    pub(crate) metrics: DdlMetrics,
    pub(crate) lane_metrics: LaneMetrics,
}

/// A session that may write to the lanes of one epoch.
pub(crate) struct DdlSession {
    pub(crate) sql: Session,
    pub(super) rules: SubscriberRules,
    /// The search path for row code, after the last schema change.
    pub(super) row_path: String,
    /// A schema change has altered it, so the workers need new sessions.
    pub(crate) has_other_row_path: bool,
    pub(super) worker: RowWorker,
    lanes: Vec<Ownership>,
}

impl DdlSession {
    /// Opens the session. No timeout ends a statement, because an index build can take hours.
    pub(crate) async fn open(
        context: &DdlContext,
        lanes: &[Ownership],
        conflicts: &ConflictInbox,
    ) -> Result<Self, Failure> {
        let subscriber = &context.config.subscriber;
        let name = application_name(&context.config.stream, context.lane, SESSION_PURPOSE);
        let lock_timeout = subscriber.lock_timeout_ms.to_string();
        let settings = [
            ("lock_timeout", lock_timeout.as_str()),
            ("check_function_bodies", "off"),
            ("client_min_messages", "error"),
        ];
        let open = async {
            let sql = side_session::open_writer(&subscriber.worker(), &name, &settings).await?;
            let session = Session::new(sql).await?;
            fence(&session, lanes).await?;
            if let Some(origin) = &context.origin {
                session.batch_execute(&origin::create_sql(origin)).await?;
                session.batch_execute(&origin::take_sql(origin)).await?;
            }
            let replication = &context.config.replication;
            let role = session.query_one("SELECT current_user::text", &[]).await?;
            let rules = SubscriberRules {
                major: session.server_version().major,
                role: role.try_get("current_user")?,
                replicates_grants: replication.replicates_grants,
                is_two_way: replication.may_be_two_way(),
                ..SubscriberRules::default()
            };
            Ok(Self {
                worker: RowWorker::new(&session, context, &rules.role, conflicts)?,
                sql: session,
                lanes: lanes.to_vec(),
                row_path: String::new(),
                has_other_row_path: false,
                rules,
            })
        };
        in_time(subscriber.answer_limit(), open).await
    }

    /// A role's code can release the session's advisory locks, but not those of a transaction. So
    /// each transaction takes the lanes' locks, and checks again that the lanes are its own.
    pub(super) async fn hold_lanes(&self) -> Result<(), Failure> {
        for lane in &self.lanes {
            let id = lane.lane_id;
            let lock = format!("SELECT pg_advisory_xact_lock_shared({LOCK_CLASS}, {id})");
            self.sql.batch_execute(&lock).await?;
            if self
                .sql
                .query_typed(&owned_sql(lane), &[])
                .await?
                .is_empty()
            {
                return Err(Failure::Fenced);
            }
        }
        Ok(())
    }

    /// Reads the roles that can create or own objects. A capture can be installed at any time.
    pub(super) async fn refresh_roles(&mut self, context: &DdlContext) -> Result<(), Failure> {
        let configured = &context.config.replication.trusted_roles;
        let row = self.sql.query_one(ACTING_ROLES, &[]).await?;
        let roles: Vec<String> = row.try_get("roles")?;
        self.rules.acting_roles = roles.into_iter().collect();
        self.rules.trusted_roles = row_code::list_trusted(&self.sql, configured).await?;
        self.row_path = read_row_path(&self.sql, configured, false).await?;
        Ok(())
    }
}

/// Takes the lanes' locks. The epoch's other sessions must still hold them: after a crash, the
/// subscriber may have lost commits that this session's progress row would cover.
async fn fence(session: &Session, lanes: &[Ownership]) -> Result<(), Failure> {
    for lane in lanes {
        session.batch_execute(&share_sql(lane)).await?;
        let others = lock_requests(LOCK_CLASS, lane.lane_id);
        let owned = format!("{} AND EXISTS (SELECT FROM {others})", owned_sql(lane));
        if session.query_typed(&owned, &[]).await?.is_empty() {
            return Err(Failure::Fenced);
        }
    }
    Ok(())
}
