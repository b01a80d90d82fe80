//! Checks the subscriber's version and settings, and the consuming role's privileges.
//!
//! A privilege is exercised if that changes nothing, and looked up in the catalog otherwise.

use tokio_postgres::Error;
use tokio_postgres::error::SqlState;
use walbraid_reader::error::Failure;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{ConnectOptions, ENTER_REPLICA_MODE, Sql};

use crate::database::holder;
use crate::database::session::{APPLY_SETTINGS, TEXT_SETTINGS};

/// The oldest major version that can be a subscriber.
const VERSION_MIN: u32 = 14;

/// The subject of findings about the control schema.
pub const SCHEMA: &str = "subscriber: schema walbraid";

/// Adds the findings about what every consumer needs, whether or not its stream is set up.
pub async fn check(session: &Sql, findings: &mut Vec<Finding>) -> Result<(), Error> {
    let version = session.server_version();
    if version.major < VERSION_MIN {
        let message = format!(
            "subscriber is PostgreSQL {}, which is too old",
            version.major
        );
        let hint = format!("PostgreSQL {VERSION_MIN} and later are supported.");
        let stop = Stop::new(StopKind::Usage, message).hint(hint);
        findings.push(Finding::error("subscriber: server", stop));
    }
    findings.push(writable(session).await?);
    findings.push(replica_role(session).await?);
    findings.extend(immediate_keys(session).await?);
    Ok(())
}

/// Checks what `setup` needs, which may run as another role than the consumer.
pub async fn check_for_setup(session: &Sql) -> Result<Vec<Finding>, Error> {
    let mut findings = vec![writable(session).await?];
    findings.extend(missing_schema(session).await?);
    Ok(findings)
}

async fn writable(session: &Sql) -> Result<Finding, Error> {
    const SUBJECT: &str = "subscriber: writable";
    let sql = "SELECT pg_catalog.pg_is_in_recovery()";
    let row = session.query_one(sql, &[]).await?;
    if row.get(0) {
        let stop = Stop::new(StopKind::SubscriberReadOnly, "subscriber is a standby")
            .hint("Set \"subscriber.url\" to the primary, or list all hosts there.");
        return Ok(Finding::error(SUBJECT, stop));
    }
    Ok(Finding::good(SUBJECT, ""))
}

/// The triggers and foreign keys of the publisher have done their work already.
async fn replica_role(session: &Sql) -> Result<Finding, Error> {
    const SUBJECT: &str = "subscriber: session_replication_role";
    let tried = session
        .batch_execute(&format!("BEGIN; {ENTER_REPLICA_MODE}; ROLLBACK"))
        .await;
    let Err(error) = tried else {
        return Ok(Finding::good(SUBJECT, ""));
    };
    let refused = error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE);
    // The error aborted the transaction; the next look must not be in it.
    session.batch_execute("ROLLBACK").await?;
    if !refused {
        return Err(error);
    }
    let role = role(session).await?;
    let message = format!("role {role} may not set session_replication_role");
    let stop = Stop::new(StopKind::MissingRight, message);
    let default = format!(
        "if only walbraid logs in as this role, make replica mode its default: ALTER ROLE {role} \
         SET session_replication_role = replica;"
    );
    if session.server_version().major < 15 {
        let hint = format!("On PostgreSQL 14 only a superuser may set it. Otherwise, {default}");
        return Ok(Finding::error(SUBJECT, stop.hint(hint)));
    }
    let grant = format!("GRANT SET ON PARAMETER session_replication_role TO {role}");
    let hint = format!("{grant}; Where the server refuses that, and {default}");
    Ok(Finding::error(SUBJECT, stop.hint(hint)).sql(grant))
}

/// Opens a session with the settings of the consumer's sessions, in the way that they do.
pub async fn try_apply_session(options: &ConnectOptions) -> Result<(), walbraid_wire::Error> {
    let settings = [TEXT_SETTINGS, APPLY_SETTINGS].concat();
    Box::pin(walbraid_wire::sql(options, &settings))
        .await?
        .close()
        .await
}

/// Foreign keys are checked while changes are applied where somebody wanted that. The publisher may
/// have brought a child before its parent, where its own key was deferred.
async fn immediate_keys(session: &Sql) -> Result<Option<Finding>, Error> {
    let sql = "SELECT DISTINCT pg_catalog.format('%s (%s)', k.conrelid::pg_catalog.regclass,
                                                 pg_catalog.quote_ident(k.conname)) AS name
               FROM pg_catalog.pg_constraint k
               JOIN pg_catalog.pg_trigger t ON t.tgconstraint = k.oid AND t.tgrelid = k.conrelid
               WHERE k.contype = 'f' AND NOT k.condeferred AND t.tgenabled IN ('R', 'A')
               ORDER BY name";
    let rows = session.query(sql, &[]).await?;
    let names: Vec<&str> = rows.iter().map(|row| row.get(0)).collect();
    Ok((!names.is_empty()).then(|| {
        Finding::warning(
            "subscriber: foreign keys",
            format!(
                "checked at each applied row, not at the commit: {}",
                names.join(", ")
            ),
            "A transaction can insert a child before its parent. Make the constraints DEFERRABLE \
             INITIALLY DEFERRED, or let the triggers fire in origin mode only.",
        )
    }))
}

/// If the control schema does not exist, reports whether the role can create it.
pub async fn missing_schema(session: &Sql) -> Result<Option<Finding>, Error> {
    let sql = "SELECT has_database_privilege(current_database(), 'CREATE'),
                      quote_ident(current_database())
               WHERE to_regnamespace('walbraid') IS NULL";
    let Some(row) = session.query_opt(sql, &[]).await? else {
        return Ok(None);
    };
    if row.get(0) {
        return Ok(Some(Finding::good(
            SCHEMA,
            "does not exist; `walbraid setup` creates it",
        )));
    }
    let (role, database): (_, &str) = (role(session).await?, row.get(1));
    let message = format!("role {role} may not create the schema walbraid");
    let grant = format!("GRANT CREATE ON DATABASE {database} TO {role}");
    let hint = format!("Run setup as another role with --set subscriber.url=URL, or {grant};");
    let stop = Stop::new(StopKind::MissingRight, message).hint(hint);
    Ok(Some(Finding::error(SCHEMA, stop).sql(grant)))
}

/// An error if the role lacks a privilege in the existing control schema.
pub async fn schema_privileges(session: &Sql) -> Result<Option<Finding>, Error> {
    let rights = "SELECT pg_catalog.has_schema_privilege('walbraid', 'USAGE')
                     AND pg_catalog.has_table_privilege('walbraid.streams', 'SELECT')
                     AND pg_catalog.has_table_privilege('walbraid.lanes', 'SELECT')
                     AND pg_catalog.has_table_privilege('walbraid.lanes', 'UPDATE')
                     AND pg_catalog.has_table_privilege('walbraid.progress', 'SELECT')
                     AND pg_catalog.has_table_privilege('walbraid.progress', 'INSERT')
                     AND pg_catalog.has_table_privilege('walbraid.progress', 'DELETE')
                     AND (SELECT pg_catalog.bool_and(pg_catalog.has_table_privilege(t, r))
                          FROM pg_catalog.unnest(ARRAY[
                                   pg_catalog.to_regclass('walbraid.explained'),
                                   pg_catalog.to_regclass('walbraid.recordings'),
                                   pg_catalog.to_regclass('walbraid.prepared'),
                                   pg_catalog.to_regclass('walbraid.prepared_pieces')]) t,
                               pg_catalog.unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) r
                         ) IS NOT FALSE
                     AND (SELECT pg_catalog.bool_and(
                                     pg_catalog.has_function_privilege(oid, 'EXECUTE'))
                          FROM pg_catalog.pg_proc
                          WHERE pronamespace = pg_catalog.to_regnamespace('walbraid')
                         ) IS NOT FALSE";
    let may = match session.query_one(rights, &[]).await {
        Ok(row) => row.get(0),
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => false,
        Err(error) => return Err(error),
    };
    if may {
        return Ok(None);
    }
    let role = role(session).await?;
    let message = format!("role {role} may not use the schema walbraid");
    let grants = [
        "USAGE ON SCHEMA walbraid",
        "SELECT ON ALL TABLES IN SCHEMA walbraid",
        "EXECUTE ON ALL FUNCTIONS IN SCHEMA walbraid",
        "UPDATE ON walbraid.lanes",
        "INSERT, DELETE ON walbraid.progress",
        "INSERT, UPDATE, DELETE ON walbraid.explained, walbraid.recordings, walbraid.prepared, \
         walbraid.prepared_pieces",
    ];
    let grants = grants
        .iter()
        .map(|grant| format!("GRANT {grant} TO {role}"));
    let stop = Stop::new(StopKind::MissingRight, message)
        .hint("Grant the privileges as the owner of the schema.");
    Ok(Some(
        grants.fold(Finding::error(SCHEMA, stop), Finding::sql),
    ))
}

/// Each session that applies takes one of the origins that can be in use; the anchors of streams
/// are rows only. Those of this database are not counted: they may be the stream's own.
pub async fn origins(session: &Sql, workers: usize) -> Result<Finding, Error> {
    let setting = match session.server_version().major {
        ..18 => "max_replication_slots",
        _ => "max_active_replication_origins",
    };
    let sql = "SELECT pg_catalog.current_setting($1)::int8,
                      (SELECT pg_catalog.count(*)
                       FROM pg_catalog.pg_replication_origin
                       WHERE roname !~ '^walbraid_(.*_anchor$|[0-9]+_left:)'
                         AND NOT pg_catalog.starts_with(roname, (
                             SELECT 'walbraid_' || oid || '_' FROM pg_catalog.pg_database
                             WHERE datname = pg_catalog.current_database())))";
    let row = session.query_one(sql, &[&setting]).await?;
    let needed = i64::try_from(workers).unwrap_or(i64::MAX);
    Ok(room(setting, row.get(0), row.get(1), needed))
}

fn room(setting: &str, allowed: i64, there: i64, needed: i64) -> Finding {
    const SUBJECT: &str = "subscriber: replication origins";
    if allowed - there >= needed {
        return Finding::good(SUBJECT, format!("{there} of {allowed} exist"));
    }
    let message = format!("{there} replication origins exist and at most {allowed} can be active");
    if allowed > there {
        return Finding::warning(
            SUBJECT,
            message,
            format!(
                "Only {} of {needed} apply workers can start. Raise {setting}, or lower \
                 consumer.workers or consumer.workers_total.",
                allowed - there
            ),
        );
    }
    Finding::error(
        SUBJECT,
        Stop::new(StopKind::OriginLimit, message)
            .detail(format!(
                "The stream needs {needed}: one for each apply worker."
            ))
            .hint(format!("Raise {setting} on the subscriber and restart it.")),
    )
}

/// Who takes a lane over ends the former owner's sessions, which takes its role or a right.
pub async fn other_owner(session: &Sql, stream: &str) -> Result<Option<Finding>, Failure> {
    const SUBJECT: &str = "subscriber: sessions of the lane's owner";
    let holders = holder::holders(session, stream).await?;
    let foreign = holders.into_iter().find(|holder| !holder.may_be_ended);
    let Some(owner) = foreign.and_then(|holder| holder.role) else {
        return Ok(None);
    };
    let role = role(session).await?;
    let message = format!("role {role} may not terminate the sessions of role \"{owner}\"");
    Ok(Some(Finding::warning(
        SUBJECT,
        format!("{message}, which consumes the stream now"),
        format!("Use the same role for every consumer, or GRANT pg_signal_backend TO {role};"),
    )))
}

async fn role(session: &Sql) -> Result<String, Error> {
    let sql = "SELECT pg_catalog.quote_ident(current_user)";
    Ok(session.query_one(sql, &[]).await?.get(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_session_that_applies_takes_an_origin() {
        let check = |allowed, there, needed, one: bool, text: &str| {
            let finding = room("max_replication_slots", allowed, there, needed);
            assert_eq!(finding.stop().is_none(), one, "{finding:?}");
            assert!(finding.text().contains(text), "{finding:?}");
        };
        check(10, 9, 1, true, "9 of 10 exist");
        check(10, 10, 1, false, "The stream needs 1");
        check(10, 2, 8, true, "2 of 10 exist");
        check(10, 3, 8, true, "Only 7 of 8 apply workers can start");
    }
}
