//! Closes a database to the application's writes, and opens it again.
//!
//! Closing sets `default_transaction_read_only` on the database. A session reads that only when it
//! logs in, so the present sessions are ended, both after closing and after opening. walbraid's own
//! sessions override the default. So do some drivers, and closing can therefore also take CONNECT
//! from the roles that can write.
//!
//! Every method can be repeated, and canceled at any point. It then drops its session, which rolls
//! an uncommitted step back.

mod closure;
pub(crate) mod departure;
mod logins;
mod sessions;
pub(crate) mod step;

use tokio_postgres::Error;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Oid;
use walbraid_schemas::sql::quote::literal;
use walbraid_schemas::{Stop, StopKind};

pub(crate) use self::closure::{GateState, query_closure, read_closure};
pub(crate) use self::logins::{DatabaseLogin, LoginChange};
pub(crate) use self::sessions::{OTHER_SESSIONS, OtherSession};
use self::step::{GATE_FUNCTION, GATE_SCHEMA, GateStep, LOCK};
use crate::config::Config;
use crate::operator::options::SqlServer;
use crate::operator::options::diagnosis::{ObstacleKind, ObstacleWaiver};
use crate::servers::session::{self, OrStop, Session};
use crate::text::printable;

/// The line that a command reports after it has opened its target.
pub(crate) const OPENED_SUBSCRIBER: &str =
    "opened    the subscriber, which an earlier switch had closed to writes";

const APPLICATION: &str = "walbraid write gate";

/// A step must see the commit of the one that had the lock before it.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = on";

/// Selects the session's role, the database's owner, and the owner of init's function if calling it
/// helps. Any other function would run with the privileges of walbraid's role.
const ROLES: &str = "
SELECT r.oid, pg_get_userbyid(datdba)::text, (
    SELECT proowner FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
    WHERE nspname = $1 AND proname = $2 AND proargtypes = '25 25' AND prosecdef
        AND nspowner = proowner AND NOT r.rolsuper AND pg_has_role(proowner, datdba, 'USAGE')
        AND has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE'))
FROM pg_roles r, pg_database WHERE rolname = current_user AND datname = current_database()";

/// It runs under the database's own search path.
const SERVER_DEFAULT: &str = "
SELECT setting, source
FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.=) 'default_transaction_read_only'";

/// The gate of one of the stream's two databases.
pub(crate) struct WriteGate<'a> {
    config: &'a Config,
    server: SqlServer,
    /// `None` while a method uses it, so that canceling the method ends the session.
    idle: Option<GateSession>,
}

struct GateSession {
    session: Session,
    /// The role whose privileges the steps have.
    actor: Oid,
    has_function: bool,
    database_owner: String,
}

impl<'a> WriteGate<'a> {
    pub(crate) fn new(config: &'a Config, server: SqlServer) -> Self {
        Self {
            config,
            server,
            idle: None,
        }
    }

    /// Logs in now, so that the next method need not.
    pub(crate) async fn connect(&mut self) -> Result<(), Stop> {
        self.idle = Some(self.take_session().await?);
        Ok(())
    }

    /// Returns once no session can write by default, apart from those of the accepted roles that
    /// cannot be ended.
    pub(crate) async fn close(&mut self, accepted: &[ObstacleWaiver]) -> Result<(), Stop> {
        let (gate, stream) = (self.take_session().await?, &self.config.stream);
        gate.begin_step(GateStep::Close, stream).await?;
        if self.config.cutover.refuses_writers {
            gate.refuse_writers(stream).await?;
        }
        gate.session.run("COMMIT").await?;
        let mut others = gate.end_sessions(stream).await?;
        others.retain(|one| one.can_be_ended || !is_accepted(accepted, &one.role));
        sessions::await_end(&gate.session, others).await?;
        if read_closure(&gate.session).await?.is_none() {
            let message = format!("the {} is not closed to writes", self.server.name());
            return Err(Stop::new(StopKind::Usage, message).hint(
                "Do not change the database's comment or its default_transaction_read_only during \
                 a switch.",
            ));
        }
        self.idle = Some(gate);
        Ok(())
    }

    /// Opens the database if a switch has closed it, and returns whether it did. A publisher stays
    /// closed if its clients have moved with another stream.
    pub(crate) async fn reopen(&mut self) -> Result<bool, Stop> {
        // The lock waits for a closing whose commit is still running.
        let lock = format!("SELECT {LOCK}");
        let mut gate = self.take_session().await?;
        if gate.session.run(&lock).await.is_err() {
            gate = self.take_session().await?;
            gate.session.run(&lock).await?;
        }
        let state = gate.read_state().await?;
        let is_ours = |stream: &String| {
            matches!(self.server, SqlServer::Subscriber) || *stream == self.config.stream
        };
        let needs_opening = state.needs_opening();
        let stream = state.record.map(|record| record.stream).filter(is_ours);
        if let Some(stream) = &stream {
            gate.commit_step(GateStep::Open, stream).await?;
            if needs_opening {
                let mut others = gate.end_sessions(stream).await?;
                others.retain(|one| one.can_be_ended);
                sessions::await_end(&gate.session, others).await?;
            }
        }
        self.idle = Some(gate);
        Ok(needs_opening && stream.is_some())
    }

    /// Runs a step for a stream and rolls it back. Returns the error if a privilege is missing.
    pub(crate) async fn find_refusal(
        &mut self,
        step: GateStep,
        stream: &str,
    ) -> Result<Option<Stop>, Stop> {
        let gate = self.take_session().await?;
        let refusal = match gate.begin_step(step, stream).await {
            Err(stop) if stop.kind == StopKind::MissingRight => Some(stop),
            outcome => outcome.map(|()| None)?,
        };
        gate.session.run("ROLLBACK").await?;
        self.idle = Some(gate);
        Ok(refusal)
    }

    /// Closes the database to writers, and rolls that back. `None` if init's function cannot.
    pub(crate) async fn rehearse_refusal(&mut self) -> Result<Option<LoginChange>, Stop> {
        let gate = self.take_session().await?;
        let before = logins::list(&gate.session, gate.actor).await?;
        gate.begin_step(GateStep::Close, &self.config.stream)
            .await?;
        gate.refuse_writers(&self.config.stream).await?;
        let after = logins::list(&gate.session, gate.actor).await?;
        let record = gate.read_state().await?.record;
        gate.session.run("ROLLBACK").await?;
        self.idle = Some(gate);
        let revoked = record.and_then(|record| record.revoked);
        Ok(revoked.map(|_| LoginChange { before, after }))
    }

    /// Ends the sessions that have reached the closed database before its address moved.
    pub(crate) async fn end_late_sessions(&mut self) -> Result<(), Stop> {
        let gate = self.take_session().await?;
        gate.end_sessions(&self.config.stream).await?;
        self.idle = Some(gate);
        Ok(())
    }

    /// The sessions that closing would have to end now.
    pub(crate) async fn list_sessions(&mut self) -> Result<Vec<OtherSession>, Stop> {
        let gate = self.take_session().await?;
        let others = sessions::list(&gate.session, gate.actor).await?;
        self.idle = Some(gate);
        Ok(others)
    }

    async fn take_session(&mut self) -> Result<GateSession, Stop> {
        if let Some(gate) = self.idle.take().filter(|gate| !gate.session.is_closed()) {
            return Ok(gate);
        }
        let session = match self.server {
            SqlServer::Publisher => Box::pin(session::primary(self.config, APPLICATION)).await?,
            SqlServer::Subscriber => {
                Box::pin(session::subscriber(self.config, APPLICATION)).await?
            }
        };
        let row = (session.fetch_one(ROLES, &[&GATE_SCHEMA, &GATE_FUNCTION])).await?;
        let definer: Option<Oid> = row.get(2);
        Ok(GateSession {
            session,
            actor: definer.unwrap_or_else(|| row.get(0)),
            has_function: definer.is_some(),
            database_owner: row.get(1),
        })
    }
}

impl GateSession {
    async fn read_state(&self) -> Result<GateState, Stop> {
        let state = GateState::read(&self.session).await;
        state.or_stop(self.session.server())
    }

    fn build_statement(&self, step: GateStep, stream: &str) -> String {
        if self.has_function {
            step.build_call(stream)
        } else {
            format!("DO {}", literal(&step.build_block(stream)))
        }
    }

    /// Continues the transaction that closes the database.
    async fn refuse_writers(&self, stream: &str) -> Result<(), Stop> {
        self.session
            .run(&self.build_statement(GateStep::RefuseWriters, stream))
            .await
    }

    /// Leaves the transaction open, also after an error.
    async fn begin_step(&self, step: GateStep, stream: &str) -> Result<(), Stop> {
        let statement = self.build_statement(step, stream);
        let (server, batch) = (self.session.server(), format!("{BEGIN}; {statement}"));
        let outcome = self.session.batch_execute(&batch).await;
        let error = outcome.as_ref().err().and_then(Error::as_db_error);
        let Some(refusal) = error.filter(|one| *one.code() == SqlState::INSUFFICIENT_PRIVILEGE)
        else {
            return outcome.or_stop(server);
        };
        let message = format!(
            "walbraid's role may not close and open the {server}: {}",
            refusal.message()
        );
        Err(Stop::new(StopKind::MissingRight, message).hint(format!(
            "Have an administrator with the privileges of role \"{}\", which owns the database, \
             run the output of `walbraid init --goal migration --print-sql {server}`.",
            printable(&self.database_owner)
        )))
    }

    /// COMMIT is sent only while the step has the lock. Whoever takes the lock after this session
    /// was dropped therefore sees the final outcome.
    async fn commit_step(&self, step: GateStep, stream: &str) -> Result<(), Stop> {
        self.begin_step(step, stream).await?;
        self.session.run("COMMIT").await
    }

    /// Signals the sessions that began before the last step, and returns them.
    async fn end_sessions(&self, stream: &str) -> Result<Vec<OtherSession>, Stop> {
        sessions::await_logins(&self.session).await?;
        let others = sessions::list(&self.session, self.actor).await?;
        self.commit_step(GateStep::EndSessions, stream).await?;
        Ok(others)
    }
}

fn is_accepted(accepted: &[ObstacleWaiver], role: &str) -> bool {
    (accepted.iter()).any(|one| {
        one.kind == ObstacleKind::Writer && one.name.as_deref().is_none_or(|name| name == role)
    })
}

/// Whether the subscriber's new sessions are read-only for another reason than a switch. Settings
/// of walbraid's own role do not count.
pub(crate) async fn is_subscriber_read_only(
    config: &Config,
    state: &GateState,
) -> Result<bool, Stop> {
    if let Some(setting) = state.setting_when_open() {
        return Ok(setting);
    }
    let row = Box::pin(session::query_subscriber_defaults(config, SERVER_DEFAULT)).await?;
    let (setting, source): (&str, &str) = (row.get(0), row.get(1));
    let is_servers = !["database", "user", "database user", "client"].contains(&source);
    Ok(is_servers && setting == "on")
}
