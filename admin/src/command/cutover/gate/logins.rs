//! Tells the operator which roles the closed publisher will refuse, and which can still write.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::identifier;

use crate::command::cutover::obstacle::CutoverObstacle;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::table_sync::copy_targets::list;
use crate::servers::write_gate::{DatabaseLogin, OtherSession, WriteGate};

const ONLY_READ_ONLY: &str = "warning   the closed publisher will only be read-only by default. A \
    driver that sends BEGIN READ WRITE, such as Go's lib/pq, can still write there. To prevent \
    that, remove publisher.on_switch = \"read_only\".";

pub(super) async fn rehearse(
    config: &Config,
    gate: &mut WriteGate<'_>,
    sessions: &[OtherSession],
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    if !config.cutover.refuses_writers {
        operator.report(ONLY_READ_ONLY);
        return Ok(Vec::new());
    }
    let Some(change) = gate.rehearse_refusal().await? else {
        let text = "the publisher's function walbraid_gate.run_step is too old to refuse writers. \
            Have an administrator run the output of `walbraid init --goal migration --print-sql \
            publisher`.";
        return Ok(vec![CutoverObstacle::new(
            ObstacleKind::Writer,
            "publisher",
            text,
        )]);
    };
    let mut refused = Vec::from_iter(change.before.iter().map(|one| &one.name));
    refused.retain(|name| change.after.iter().all(|one| one.name != **name));
    if !refused.is_empty() {
        let names = list(&refused);
        operator.report(&format!(
            "note      the closed publisher will refuse these roles: {names}"
        ));
    }
    for login in change
        .after
        .iter()
        .filter(|one| one.is_kept && one.may_write)
    {
        if login.is_owner || sessions.iter().any(|one| one.role == login.name) {
            operator.report(&format!(
                "warning   role {} can still write to the closed publisher, which refuses no \
                 superuser, administrator or replication role. Make sure that all its \
                 applications move.",
                identifier(&login.name)
            ));
        }
    }
    let writers = change.after.iter().filter(|one| !one.is_kept);
    Ok(writers.map(describe_writer).collect())
}

fn describe_writer(login: &DatabaseLogin) -> CutoverObstacle {
    let text = format!(
        "role {} could connect and write to the closed publisher. It inherits CONNECT from a role \
         that may still log in, or shares it through a grant that is not the database owner's. \
         Revoke that membership, give that role NOLOGIN if it is only a group, or let the owner \
         make the grant.",
        identifier(&login.name)
    );
    CutoverObstacle::new(ObstacleKind::Writer, &login.name, text)
}
