//! Decides whether the subscriber's role can use replication origins.
//!
//! Only a superuser can grant the origin functions, so they are often unavailable on managed
//! PostgreSQL. The consumer then applies without origins. Progress never depended on them, and
//! `flush` has another way to make commits durable. What is lost is the mark on applied rows.

use tokio_postgres::Client;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::error::{Stop, StopKind};

/// Functions are found by name, because their signatures differ between PostgreSQL versions.
const DENIED: &str = "
SELECT pg_catalog.quote_ident(current_user), pg_catalog.string_agg(
           pg_catalog.format('pg_catalog.%s(%s)', proname, pg_catalog.oidvectortypes(proargtypes)),
           ', ' ORDER BY proname)
FROM pg_catalog.pg_proc
WHERE pronamespace = 'pg_catalog'::pg_catalog.regnamespace
  AND proname IN ('pg_replication_origin_create', 'pg_replication_origin_drop',
                  'pg_replication_origin_oid', 'pg_replication_origin_progress',
                  'pg_replication_origin_session_setup', 'pg_replication_origin_session_reset',
                  'pg_replication_origin_xact_setup', 'pg_replication_origin_xact_reset')
  AND NOT pg_catalog.has_function_privilege(oid, 'EXECUTE')";

/// What applying without origins disables.
const DISABLED: &str = "Applied rows look like local writes: a downstream reader with \
    origin = none does not skip them, so two-way replication would loop, and their commit \
    timestamps are the subscriber's. Each transaction is still applied durably and exactly once.";

/// A role's privileges on the replication origin functions.
#[derive(Clone, Debug)]
pub struct OriginPrivileges {
    /// Quoted.
    role: String,
    /// The signatures of the functions that it may not execute.
    denied: Option<String>,
}

impl OriginPrivileges {
    /// Reads the privileges of the session's role.
    pub async fn read(client: &Client) -> Result<Self, tokio_postgres::Error> {
        let row = client.query_typed_one(DENIED, &[]).await?;
        Ok(Self {
            role: row.try_get(0)?,
            denied: row.try_get(1)?,
        })
    }

    /// True if the role may execute every origin function that walbraid calls.
    pub fn are_sufficient(&self) -> bool {
        self.denied.is_none()
    }

    /// Logs what is disabled, if anything is.
    pub fn warn(&self) {
        if !self.are_sufficient() {
            tracing::warn!(
                event = "origins_not_permitted",
                detail = DISABLED,
                "role {} may not execute the replication origin functions; walbraid applies \
                 without replication origins",
                self.role
            );
        }
    }

    /// A warning if functions are denied, or an error if origins are `required` to prevent a loop.
    pub fn finding(&self, required: bool) -> Finding {
        const SUBJECT: &str = "subscriber: replication origin functions";
        let (role, Some(denied)) = (&self.role, &self.denied) else {
            return Finding::good(SUBJECT, "");
        };
        let message = format!("role {role} may not execute the replication origin functions");
        let grant = format!("GRANT EXECUTE ON FUNCTION {denied} TO {role}");
        if !required {
            let message = format!("{message}; walbraid applies without replication origins");
            let hint = "One-way replication needs no change. To use origins, grant the functions \
                        as a superuser and restart the consumer.";
            return Finding::warning(SUBJECT, message, hint)
                .detail(DISABLED)
                .sql(grant);
        }
        let stop = Stop::new(StopKind::MissingRight, message)
            .detail(
                "\"publisher.origin\" is \"none\", as in two-way replication. Without origins, a \
                 stream in the other direction would send every applied change back. Detecting \
                 conflicts by origin, time or tombstone needs them too.",
            )
            .hint(format!(
                "For one-way replication, set \"publisher.origin\" to \"any\" for this command. \
                 Otherwise run as a superuser: {grant};"
            ));
        Finding::error(SUBJECT, stop)
    }
}
