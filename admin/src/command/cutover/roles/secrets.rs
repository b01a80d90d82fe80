//! Compares the stored passwords of the clients' roles. Only digests of them leave the servers.

use std::collections::BTreeMap;

use tokio_postgres::error::SqlState;
use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::identifier;

use crate::command::cutover::obstacle::CutoverObstacle;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::session::{OrStop, Session};
use crate::servers::table_sync::copy_targets::list;

const DIGESTS: &str = "SELECT rolname::text, sha256(convert_to(rolpassword, 'UTF8')) AS digest
    FROM pg_authid WHERE rolname = ANY ($1::text[])";

const REMEDY: &str = "`walbraid help poolers logins` shows how to copy the secrets.";

type SecretDigests = BTreeMap<String, Option<Vec<u8>>>;

/// `None` if the server hides them, as managed services do.
async fn read_digests(server: &Session, roles: &[&str]) -> Result<Option<SecretDigests>, Stop> {
    let rows = match server.query(DIGESTS, &[&roles]).await {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => return Ok(None),
        rows => rows.or_stop(server.server())?,
    };
    Ok(Some(
        rows.iter()
            .map(|row| (row.get("rolname"), row.get("digest")))
            .collect(),
    ))
}

/// A missing password is an obstacle if its role must move. Different secrets get a warning,
/// because the same password has another secret each time that it is set.
pub(super) async fn compare(
    (publisher, subscriber): (&Session, &Session),
    roles: &[&str],
    must_move: impl Fn(&str) -> bool,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let mut found = Vec::new();
    if roles.is_empty() {
        return Ok(found);
    }
    let wanted = read_digests(publisher, roles).await?;
    let Some((wanted, present)) = wanted.zip(read_digests(subscriber, roles).await?) else {
        operator.report(&format!(
            "warning   the logins of {} are untested, because walbraid may not read their secrets. \
             Try each on the subscriber. See `walbraid help poolers logins`.",
            list(roles)
        ));
        return Ok(found);
    };
    let mut differing = Vec::new();
    for (name, digest) in wanted.iter().filter(|(_, digest)| digest.is_some()) {
        match present.get(name) {
            Some(None) if must_move(name) => {
                let role = identifier(name);
                let text = format!("role {role} has a password only on the publisher. {REMEDY}");
                found.push(CutoverObstacle::new(ObstacleKind::Login, name, text));
            }
            Some(other) if other != digest => differing.push(name),
            _ => {}
        }
    }
    if !differing.is_empty() {
        operator.report(&format!(
            "warning   these roles have other secrets on the subscriber, so their logins are \
             untested: {}. Even with the same password, a pooler that uses auth_query or SCRAM \
             secrets cannot log in there. {REMEDY}",
            list(&differing)
        ));
    }
    Ok(found)
}
