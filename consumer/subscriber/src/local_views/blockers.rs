//! Finds the views and routines that are in a statement's way, in the catalog.

use tokio_postgres::Client;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;

use crate::database::savepoint::attempt;

const COLUMN_USERS: &str = include_str!("column_users.sql");
const DEPENDENCIES: &str = include_str!("dependencies.sql");
const LOST_DEPENDENCIES: &str = include_str!("lost_dependencies.sql");

/// A statement that other objects can prevent. Names are quoted.
#[derive(Clone, Copy, Debug)]
pub enum BlockedStatement<'a> {
    /// This SQL, which drops something and could end with CASCADE.
    Drop(&'a str),
    /// A change of a table or type, or of one of its columns.
    Change {
        /// The table or type.
        table: &'a str,
        /// The column whose type changes.
        column: Option<&'a str>,
    },
}

/// Whether a statement may have failed because of objects that depend on its own.
pub fn may_be_blocked(refusal: &DbError) -> bool {
    let codes = [
        SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
        SqlState::FEATURE_NOT_SUPPORTED,
    ];
    codes.contains(refusal.code())
}

impl BlockedStatement<'_> {
    /// The OIDs of the views and routines in its way. For a drop, the server finds them itself, in
    /// a CASCADE that is rolled back.
    pub(super) async fn list_blockers(self, client: &Client) -> Result<Vec<Oid>, Failure> {
        let sql = match self {
            Self::Drop(sql) => sql,
            Self::Change { table, column } => {
                let row = client.query_one(COLUMN_USERS, &[&table, &column]).await?;
                return Ok(row.try_get("blocking")?);
            }
        };
        let before = client.query_one(DEPENDENCIES, &[]).await?;
        let before: &str = before.try_get("dependencies")?;
        client.batch_execute("SAVEPOINT cascading").await?;
        attempt(client, &format!("{sql} CASCADE")).await?;
        let row = client.query_one(LOST_DEPENDENCIES, &[&before]).await?;
        client
            .batch_execute("ROLLBACK TO cascading; RELEASE cascading")
            .await?;
        Ok(row.try_get("blocking")?)
    }
}
