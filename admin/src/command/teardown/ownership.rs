//! Refuses a teardown that the role could not finish, before it removes the slot or the topic.

use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams;

use crate::servers::session::{OrStop, Session};

const OWNERS: &str = "
SELECT quote_ident(current_user) AS role, n.nspowner::regrole::text AS schema_owner,
       c.relowner::regrole::text AS table_owner, pg_has_role(n.nspowner, 'USAGE') AS may_drop,
       has_schema_privilege(n.oid, 'USAGE') AS may_use,
       has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(c.oid, 'DELETE') AS may_delete
FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = 'streams'
WHERE n.nspname = 'walbraid'";

/// Fails unless the role can remove the stream's rows and, with the last stream, the schema.
pub(super) async fn require(subscriber: &Session, stream: &str) -> Result<(), Stop> {
    let Some(row) = subscriber.fetch_optional(OWNERS, &[]).await? else {
        return Ok(());
    };
    let is_last = async || {
        streams::is_last(subscriber, stream)
            .await
            .or_stop("subscriber")
    };
    let holds = |column: &str| row.get::<_, bool>(column);
    let owner: &str = if !holds("may_delete") {
        row.get("table_owner")
    } else if !holds("may_use") || !holds("may_drop") && is_last().await? {
        row.get("schema_owner")
    } else {
        return Ok(());
    };
    let role: &str = row.get("role");
    let message = format!("role {role} may not remove stream \"{stream}\" from the subscriber");
    Err(Stop::new(StopKind::MissingRight, message)
        .detail(format!(
            "Schema \"walbraid\" or its tables belong to role {owner}. Nothing was removed."
        ))
        .hint(format!(
            "Run teardown with a superuser in subscriber.url, or first run on the subscriber: \
             GRANT {owner} TO {role};"
        )))
}
