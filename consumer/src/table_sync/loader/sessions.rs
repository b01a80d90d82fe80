//! The loader's sessions, and the fence that leaves one loader for each stream.
//!
//! Every session takes the loader's advisory lock in shared mode, and then checks that this process
//! owns lane 0. A starting loader terminates all holders before it reads the stored state.

use std::time::Duration;

use tokio_postgres::error::DbError;
use walbraid_apply::change::failure::{self, ServerFailure};
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::Stop;
use walbraid_subscriber::config::application_name;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::database::origin;
use walbraid_subscriber::database::session::{SessionConfig, WriterSession};
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::row_code::set_search_path_sql;
use walbraid_subscriber::store::streams;
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::parked::ReplayContext;
use crate::table_sync::gate::{lock_key, lock_requests, require_owner};
use crate::worker::parked::ParkedSource;

/// The first half of the loader's lock ("wall").
const LOADER_CLASS: i32 = 0x7761_6c6c;

/// The pause between two attempts to take the lock from an earlier loader.
const FENCE_PAUSE: Duration = Duration::from_millis(50);

const RELEASE_ORIGIN: &str = "SELECT pg_replication_origin_session_reset()";

pub(super) const SEARCH_PATH_HINT: &str = "Functions in constraints, indexes, defaults and \
    triggers search only those schemas of the database's search_path in which no untrusted role \
    can create objects. On the subscriber, schema-qualify the names in them or use ALTER FUNCTION \
    ... SET search_path, and create the objects that they need.";

/// Opens the coordinator's session. When this returns, no earlier loader can commit.
pub(super) async fn open_control(context: &LoaderContext) -> Result<Sql, Failure> {
    let sql = context.connect("copy control").await?;
    let key = lock_key(&context.stream.name);
    let holders = lock_requests(LOADER_CLASS, key);
    let lock = format!(
        "SELECT CASE WHEN pg_try_advisory_xact_lock({LOADER_CLASS}, {key})
                     THEN pg_try_advisory_lock_shared({LOADER_CLASS}, {key}) ELSE false END"
    );
    loop {
        let is_locked: bool = sql.query_one(&lock, &[]).await?.try_get(0)?;
        require_owner(&sql, &context.stream.name, context.owner).await?;
        if is_locked {
            return Ok(sql);
        }
        sql.batch_execute(&format!("SELECT pg_terminate_backend(pid) FROM {holders}"))
            .await?;
        tokio::time::sleep(FENCE_PAUSE).await;
    }
}

/// A session that runs the steps of copies.
pub(super) struct LoaderSession {
    pub(super) sql: Session,
    pub(super) worker: ReplayWorker,
}

/// The apply session of a [`LoaderSession`], opened for the first parked change. It borrows that
/// session's replication origin while it works.
pub(super) struct ReplayWorker {
    idle: Option<WriterSession>,
    process_id: Option<i32>,
    origin: Option<String>,
}

impl ReplayWorker {
    pub(super) fn has_origin(&self) -> bool {
        self.origin.is_some()
    }

    /// The session, prepared to apply the changes of `source`.
    pub(super) async fn take(
        &mut self,
        context: ReplayContext<'_>,
        source: &ParkedSource,
    ) -> Result<WriterSession, Failure> {
        let take = async {
            let mut session = match self.idle.take() {
                Some(session) => session,
                None => open_worker(context).await?,
            };
            self.process_id = Some(session.process_id);
            if let Some(origin) = &self.origin {
                context.session.batch_execute(RELEASE_ORIGIN).await?;
                session.query(&origin::take_sql(origin)).await?;
            }
            session.prepare_control();
            source.prepare(&mut session, &context.loader.stream.name);
            session.sync().await?;
            Ok(session)
        };
        in_time(context.loader.answer_limit(), Box::pin(take)).await
    }

    /// Returns a taken session that has no transaction open.
    pub(super) async fn put_back(
        &mut self,
        context: ReplayContext<'_>,
        mut session: WriterSession,
    ) -> Result<(), Failure> {
        session.query("DEALLOCATE ALL").await?;
        if let Some(origin) = &self.origin {
            session.query(RELEASE_ORIGIN).await?;
            context
                .session
                .batch_execute(&origin::take_sql(origin))
                .await?;
        }
        self.idle = Some(session);
        Ok(())
    }
}

/// The sessions that write to the user's tables. They are opened when first needed.
pub(super) struct LoaderSessions {
    idle: Vec<LoaderSession>,
    busy: usize,
    limit: usize,
    key: i32,
    /// Only one session can use an origin, and the origin must outlive the rows that carry it.
    origin: Option<String>,
}

impl LoaderSessions {
    pub(super) fn new(context: &LoaderContext) -> Self {
        let needs_origin = context.config.replication.needs_origins();
        let origins = streams::origins(context.database_oid, &context.stream, 0);
        Self {
            idle: Vec::new(),
            busy: 0,
            key: lock_key(&context.stream.name),
            limit: if needs_origin {
                1
            } else {
                context.config.replication.snapshot.workers.max(1)
            },
            origin: needs_origin.then(|| origins.loader()),
        }
    }

    /// Takes a session; `None` if all are busy.
    pub(super) async fn take(
        &mut self,
        context: &LoaderContext,
    ) -> Result<Option<LoaderSession>, Failure> {
        while self.idle.len() + self.busy > self.limit
            && let Some(surplus) = self.idle.pop()
        {
            surplus.close().await;
        }
        if self.idle.is_empty() && self.busy < self.limit {
            match in_time(
                context.answer_limit(),
                open(context, self.origin.as_deref()),
            )
            .await
            {
                Err(failure) if self.busy > 0 && failure.is_for_want_of_resources() => {
                    self.limit = self.busy;
                }
                opened => self.idle.push(opened?),
            }
        }
        Ok(self.idle.pop().inspect(|_| self.busy += 1))
    }

    /// Returns a taken session.
    pub(super) fn release(&mut self, session: LoaderSession) {
        self.busy -= 1;
        self.idle.push(session);
    }

    /// Terminates a taken session, which rolls it back, and waits until its origin is free.
    pub(super) async fn discard(
        &mut self,
        session: LoaderSession,
        control: &Sql,
    ) -> Result<(), Failure> {
        self.busy -= 1;
        let (pid, worker) = (session.sql.backend_pid(), session.worker.process_id);
        // A worker may still have COMMITs to execute.
        let must_wait = self.origin.is_some() || worker.is_some();
        let (wait_ms, worker) = (if must_wait { 5_000 } else { 0 }, worker.unwrap_or(pid));
        let holders = lock_requests(LOADER_CLASS, self.key);
        let terminate = format!(
            "SELECT pg_terminate_backend(pid, {wait_ms}) FROM {holders}
             AND pid IN ({pid}, {worker})"
        );
        Ok(control.batch_execute(&terminate).await?)
    }

    /// Leaves connections for a worker, by using one session from now on. Returns false if there
    /// was only one.
    pub(super) async fn shrink(&mut self) -> bool {
        for session in self.idle.drain(..) {
            session.close().await;
        }
        std::mem::replace(&mut self.limit, 1) > 1
    }

    pub(super) async fn close(self) {
        for session in self.idle {
            session.close().await;
        }
    }
}

impl LoaderSession {
    async fn close(self) {
        if let Some(worker) = self.worker.idle {
            // The session is over even if closing it fails.
            let _ = worker.sender.close().await;
        }
        self.sql.close().await;
    }
}

async fn open(context: &LoaderContext, origin: Option<&str>) -> Result<LoaderSession, Failure> {
    let stream = &context.stream.name;
    let name = application_name(stream, 0, "copy");
    let options = context.config.subscriber.worker();
    let sql = side_session::open_writer(&options, &name, &[("enable_seqscan", "on")]).await?;
    let path = set_search_path_sql(&context.config.replication.trusted_roles);
    sql.batch_execute(&path).await?;
    sql.batch_execute(&share_lock_sql(stream)).await?;
    require_owner(&sql, stream, context.owner).await?;
    if let Some(origin) = origin {
        sql.batch_execute(&origin::create_sql(origin)).await?;
        sql.batch_execute(&origin::take_sql(origin)).await?;
    }
    Ok(LoaderSession {
        sql: Session::new(sql).await?,
        worker: ReplayWorker {
            idle: None,
            process_id: None,
            origin: origin.map(str::to_owned),
        },
    })
}

async fn open_worker(context: ReplayContext<'_>) -> Result<WriterSession, Failure> {
    let (loader, stream) = (context.loader, &context.loader.stream.name);
    let config = SessionConfig {
        options: loader.config.subscriber.worker(),
        application_name: application_name(stream, 0, "copy"),
        statement_timeout_ms: 0,
        lock_timeout_ms: 0,
        trusted_roles: loader.config.replication.trusted_roles.clone(),
        other_lanes: None,
        shared_origins: None,
    };
    let mut session = WriterSession::open_unfenced(&config).await?;
    let _ = session.query(side_session::CHECK_CLIENT).await;
    session.query(&share_lock_sql(stream)).await?;
    require_owner(context.session, stream, loader.owner).await?;
    Ok(session)
}

fn share_lock_sql(stream: &str) -> String {
    format!(
        "SELECT pg_advisory_lock_shared({LOADER_CLASS}, {})",
        lock_key(stream)
    )
}

/// Converts the error of a statement on the user's rows, leaving out their values.
pub(super) fn redact(error: tokio_postgres::Error) -> Failure {
    let message = error.as_db_error().map(|error| {
        let error = Some(ServerFailure {
            sqlstate: error.code().code().to_owned(),
            message: error.message().to_owned(),
            ..ServerFailure::default()
        });
        failure::Failure::Batch {
            error,
            relation: String::new(),
        }
        .message()
    });
    let hint = error.as_db_error().and_then(remedy);
    match (Failure::from(error), message) {
        (Failure::Definite(stop), Some(message)) => {
            let mut stop = Stop::new(stop.kind, format!("subscriber: {message}"));
            stop.hint = hint.map(str::to_owned);
            Failure::Definite(stop)
        }
        (other, _) => other,
    }
}

/// Whether a function did not find a table, function, type or schema.
pub(super) fn needs_search_path(error: &DbError) -> bool {
    error.where_().is_some() && matches!(error.code().code(), "42P01" | "42883" | "42704" | "3F000")
}

/// What to do about a row that the publisher holds and the subscriber refuses.
fn remedy(error: &DbError) -> Option<&'static str> {
    Some(match error.code().code() {
        "23514" if error.constraint().is_none() => {
            "Run `walbraid schema apply`, or create a partition for these rows on the subscriber."
        }
        "23502" | "23514" => {
            "If the publisher was migrated first, run `walbraid schema apply`. The publisher can \
             also hold such rows if the constraint is NOT VALID there, or reads other rows. Drop \
             the constraint from the subscriber's table or domain, run `walbraid wait`, and add it \
             again as NOT VALID."
        }
        "23503" | "23505" | "23P01" => {
            "If the publisher was migrated first, run `walbraid schema apply`. Otherwise drop the \
             constraint on the subscriber until the table is ready, or fix the rows."
        }
        state if state.starts_with("22") && !matches!(state, "22P05" | "22021") => {
            "If the publisher was migrated first, run `walbraid schema apply`."
        }
        _ if needs_search_path(error) => SEARCH_PATH_HINT,
        // A function raised an error, or found no row.
        state if state.starts_with("P0") => {
            "A function of the subscriber refused the row. Drop the constraint or disable the \
             trigger that calls it until the table is ready, and then add the constraint again as \
             NOT VALID."
        }
        _ => return None,
    })
}
