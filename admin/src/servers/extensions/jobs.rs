//! Reads and changes the jobs of pg_cron on one server.
//!
//! walbraid's role may update only the column `active`. It creates a job as that job's own role, so
//! it gains no other role's privileges. A command can hold a secret, and is never shown.

use tokio_postgres::Row;
use walbraid_schemas::sql::extensions::SCHEDULER_RELATIONS;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::paused_jobs;

use crate::operator::Operator;
use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::list;

const ACCESS: &str = "
SELECT has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
        AND NOT row_security_active(c.oid) AS is_readable,
    has_column_privilege(c.oid, 'active', 'UPDATE') AS is_switchable,
    (EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pg_cron scheduler')
        -- The scheduler fails to start in a closed database, and retries until that is open.
        OR EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
            WHERE datname = current_database() AND setrole = 0
                AND 'default_transaction_read_only=on' = ANY (setconfig)))
        AND NOT EXISTS (SELECT FROM pg_settings
            WHERE name = 'cron.launch_active_jobs' AND setting = 'off') AS is_running,
    ARRAY(SELECT rolname::text FROM pg_roles r
        WHERE rolcanlogin AND has_schema_privilege(r.oid, relnamespace, 'USAGE')
            AND pg_has_role(r.oid, CASE WHEN current_setting('server_version_num')::int < 160000
                THEN 'MEMBER' ELSE 'SET' END)) AS usable_roles
FROM pg_class c WHERE relname = 'job' AND c.oid IN ";

const JOBS: &str = "
SELECT jobid, username, jobname::text, schedule, command, active,
    database = current_database() AS is_for_this_database,
    nodename !~ '^(localhost|127[.]0[.]0[.]1|::1|/.*|)$' AS is_remote,
    nodeport <> current_setting('port')::int AS has_other_port
FROM cron.job ORDER BY jobid";

/// The fields that identify the same job on two servers.
#[derive(Clone, PartialEq)]
pub(crate) struct JobDefinition {
    pub(crate) role: String,
    pub(crate) name: Option<String>,
    pub(crate) schedule: String,
    pub(crate) command: String,
    pub(crate) is_for_this_database: bool,
}

#[derive(Clone)]
pub(crate) struct ScheduledJob {
    pub(crate) id: i64,
    pub(crate) definition: JobDefinition,
    pub(crate) is_active: bool,
    /// It connects to another host.
    pub(crate) is_remote: bool,
    pub(crate) has_other_port: bool,
}

impl ScheduledJob {
    fn from_row(row: &Row) -> Self {
        Self {
            id: row.get("jobid"),
            definition: JobDefinition {
                role: row.get("username"),
                name: row.get("jobname"),
                schedule: row.get("schedule"),
                command: row.get("command"),
                is_for_this_database: row.get("is_for_this_database"),
            },
            is_active: row.get("active"),
            is_remote: row.get("is_remote"),
            has_other_port: row.get("has_other_port"),
        }
    }

    /// The problem with a job from [`JobTable::list_doubled`].
    pub(crate) fn describe_doubled(&self) -> Stop {
        let id = self.id;
        let message = format!("the subscriber's pg_cron job {id} also runs on the publisher");
        Stop::new(StopKind::SubscriberShape, message).hint(format!(
            "As the subscriber's administrator, run SELECT cron.alter_job({id}, active := false). \
             `walbraid verify` finds the rows that it has written. If both servers need it, give \
             it another name there."
        ))
    }
}

/// One server's jobs, and what the session's role may do with them.
#[derive(Clone, Default)]
pub(crate) struct JobTable {
    /// Empty unless the table is readable.
    pub(crate) jobs: Vec<ScheduledJob>,
    pub(crate) is_readable: bool,
    /// Whether pg_cron starts jobs, as far as the role can see.
    pub(crate) is_running: bool,
    /// Whether the role may activate and deactivate all jobs.
    pub(crate) is_switchable: bool,
    /// The roles for which it can create a job.
    pub(crate) usable_roles: Vec<String>,
}

impl JobTable {
    /// `None` if the database has no pg_cron.
    pub(crate) async fn read(server: &Session) -> Result<Option<Self>, Stop> {
        let select = format!("{ACCESS}{SCHEDULER_RELATIONS}");
        let Some(access) = server.fetch_optional(&select, &[]).await? else {
            return Ok(None);
        };
        if !access.get::<_, bool>("is_readable") {
            return Ok(Some(Self::default()));
        }
        let rows = server.fetch_all(JOBS, &[]).await?;
        Ok(Some(Self {
            jobs: rows.iter().map(ScheduledJob::from_row).collect(),
            is_readable: true,
            is_running: access.get("is_running"),
            is_switchable: access.get("is_switchable"),
            usable_roles: access.get("usable_roles"),
        }))
    }

    /// Whether the same job is active on this server.
    fn runs(&self, job: &ScheduledJob) -> bool {
        self.jobs
            .iter()
            .any(|one| one.is_active && one.definition == job.definition)
    }

    /// The subscriber's jobs that are active there and on the publisher.
    pub(crate) fn list_doubled(&self, publisher: &Self) -> Vec<&ScheduledJob> {
        let is_doubled = |job: &&ScheduledJob| {
            job.is_active && job.definition.is_for_this_database && publisher.runs(job)
        };
        self.jobs.iter().filter(is_doubled).collect()
    }
}

/// Creates the job, or replaces the one of the same name and role. Returns its ID.
pub(crate) async fn create_inactive(server: &Session, job: &JobDefinition) -> Result<i64, Stop> {
    let creation = async {
        server
            .fetch_one("SELECT set_config('role', $1, true)", &[&job.role])
            .await?;
        let select = "SELECT CASE WHEN $1::text IS NULL THEN cron.schedule($2::text, $3::text)
            ELSE cron.schedule($1, $2, $3) END AS id";
        let row = server
            .fetch_one(select, &[&job.name, &job.schedule, &job.command])
            .await?;
        let id = row.get("id");
        server.run("RESET ROLE").await?;
        update_active(server, &[id], false).await?;
        Ok(id)
    };
    run_transaction(server, creation).await
}

/// Lets the jobs that a cutover has paused run on the publisher again, unless they have moved.
pub(crate) async fn resume_paused(
    (publisher, subscriber): (&Session, &Session),
    stream: &str,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    let mut ids = paused_jobs::read(subscriber, stream).await?;
    if !ids.is_empty() {
        let source = JobTable::read(publisher).await?.unwrap_or_default();
        let target = JobTable::read(subscriber).await?.unwrap_or_default();
        ids.retain(|id| {
            !source
                .jobs
                .iter()
                .any(|job| job.id == *id && target.runs(job))
        });
        set_active(publisher, &ids, true).await?;
        paused_jobs::write(subscriber, stream, &[]).await?;
        operator.report("resumed   the publisher's pg_cron jobs that had not moved");
    }
    Ok(())
}

/// Names the paused jobs, before their record is removed.
pub(crate) async fn warn_of_paused(subscriber: &Session, stream: &str) -> Result<(), Stop> {
    let ids = paused_jobs::read(subscriber, stream).await?;
    if !ids.is_empty() {
        tracing::warn!(
            event = "jobs_paused",
            hint = "Activate them with cron.alter_job on the server that has the application.",
            "a cutover has left these pg_cron jobs of the publisher inactive: {}",
            list(&ids)
        );
    }
    Ok(())
}

/// A run can outlive its job's deactivation, because pg_cron may only close its connection.
pub(crate) async fn set_active(server: &Session, ids: &[i64], is_active: bool) -> Result<(), Stop> {
    let change = async {
        update_active(server, ids, is_active).await?;
        // In replica mode, no trigger tells pg_cron of the update. Its own functions do.
        let select = "SELECT cron.schedule('0 0 1 1 *', 'SELECT') AS id
            WHERE current_setting('session_replication_role') = 'replica'";
        if let Some(row) = server.fetch_optional(select, &[]).await? {
            let id: i64 = row.get("id");
            server
                .fetch_one("SELECT cron.unschedule($1::int8)", &[&id])
                .await?;
        }
        Ok(())
    };
    run_transaction(server, change).await
}

async fn update_active(server: &Session, ids: &[i64], is_active: bool) -> Result<(), Stop> {
    let update = "UPDATE cron.job SET active = $2 WHERE jobid = ANY ($1)";
    server
        .fetch_all(update, &[&ids, &is_active])
        .await
        .map(drop)
}

async fn run_transaction<T>(
    server: &Session,
    work: impl Future<Output = Result<T, Stop>>,
) -> Result<T, Stop> {
    server.run("BEGIN").await?;
    let outcome = work.await;
    server
        .run(if outcome.is_ok() {
            "COMMIT"
        } else {
            "ROLLBACK"
        })
        .await?;
    outcome
}
