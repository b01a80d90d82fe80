//! Finds the sessions that keep an upgrade of schema `walbraid` waiting, such as a `pg_dump`.

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use walbraid_reader::error::Failure;

const READERS: &str = "
SELECT l.pid, a.application_name
FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation
    JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
WHERE l.locktype = 'relation' AND l.granted AND l.pid <> pg_catalog.pg_backend_pid()
    AND l.database = a.datid AND a.datname = pg_catalog.current_database()
    AND c.relnamespace = 'walbraid'::pg_catalog.regnamespace AND c.relkind = 'r'
    AND c.relname <> 'version' AND a.backend_xid IS NULL
GROUP BY 1, 2 HAVING pg_catalog.bool_and(l.mode = 'AccessShareLock') ORDER BY 1";

/// A session whose transaction only reads, and has locked a table of the schema.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct BlockingReader {
    pub pid: i32,
    pub application: String,
}

impl BlockingReader {
    pub async fn list(client: &Client) -> Result<Vec<Self>, Failure> {
        let mut readers = Vec::new();
        for row in client.query_typed(READERS, &[]).await? {
            let application: Option<String> = row.try_get("application_name")?;
            readers.push(Self {
                pid: row.try_get("pid")?,
                application: application.unwrap_or_default(),
            });
        }
        Ok(readers)
    }

    /// The statement that ends the session.
    pub fn build_termination(&self) -> String {
        format!("SELECT pg_terminate_backend({});", self.pid)
    }

    /// Ends the session. Returns false if the role may not.
    pub async fn terminate(&self, client: &Client) -> Result<bool, Failure> {
        match client.batch_execute(&self.build_termination()).await {
            Ok(()) => Ok(true),
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
