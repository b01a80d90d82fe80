//! Runs the consumer's checks of the subscriber, and finds out whether the stream is set up.

pub(crate) mod conflicts;
pub(crate) mod delay;
pub(crate) mod fan_out;
pub(crate) mod locale;
pub(crate) mod location;
pub mod marks;
pub(crate) mod progress;
pub mod scrub;
pub(crate) mod statistics;
pub mod tables;
pub(crate) mod unknown_stream;

use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::origin::privileges::OriginPrivileges;
use walbraid_subscriber::inspect::server;
use walbraid_subscriber::state_role::STATE_ROLE_PREFIX;
use walbraid_subscriber::store::schema;
use walbraid_subscriber::store::streams::{self, Stream};

use crate::config::Config;
use crate::servers::session::{self, OrStop, Session};

/// The session's role and the owner of schema `walbraid`, if the role has no access to it.
const FOREIGN_SCHEMA: &str = "
SELECT quote_ident(current_user), nspowner::regrole::text
FROM pg_namespace n JOIN pg_class c ON relnamespace = n.oid AND relname = 'lanes'
WHERE nspname = 'walbraid' AND NOT pg_has_role(nspowner, 'USAGE')
    AND NOT (has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'UPDATE'))";

/// Whether the stream is set up on this subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetUp {
    /// It is.
    Yes,
    /// It is, by another configuration: of other names, or of another publisher.
    Otherwise,
    /// A setup did not come to its end; what it left is known for its own.
    Begun,
    /// Nothing of it.
    No,
    /// The subscriber does not say.
    Unknown,
}

/// Looks at everything but the tables.
pub(crate) async fn look(
    config: &Config,
    session: &Session,
    findings: &mut Vec<Finding>,
) -> Result<SetUp, Stop> {
    check_sessions(config, session, findings).await?;
    let privileges = OriginPrivileges::read(session)
        .await
        .or_stop("subscriber")?;
    findings.push(privileges.finding(config.consumer.replication.needs_origins()));
    let set_up = installed(config, session, findings).await?;
    if matches!(set_up, SetUp::Yes | SetUp::Otherwise) {
        findings.extend(server::other_owner(session, &config.stream).await?);
    } else if privileges.are_sufficient() {
        let origins = server::origins(session, config.consumer.apply.workers.most()).await;
        findings.push(origins.or_stop("subscriber")?);
    }
    Ok(set_up)
}

async fn check_sessions(
    config: &Config,
    session: &Session,
    findings: &mut Vec<Finding>,
) -> Result<(), Stop> {
    let before = findings.len();
    server::check(session, findings)
        .await
        .or_stop("subscriber")?;
    if findings[before..].iter().all(|one| one.stop().is_none()) {
        let tried = server::try_apply_session(&config.consumer.subscriber.worker()).await;
        let refusal = tried.or_stop("subscriber").err();
        findings.push(Finding::of("subscriber: apply session", refusal));
    }
    Ok(())
}

/// Fails if the role could not create a stream, or open a session that applies it.
pub(crate) async fn refuse_unfit_role(config: &Config, session: &Session) -> Result<(), Stop> {
    let mut findings = server::check_for_setup(session)
        .await
        .or_stop("subscriber")?;
    check_sessions(config, session, &mut findings).await?;
    findings
        .iter()
        .find_map(Finding::stop)
        .cloned()
        .map_or(Ok(()), Err)
}

/// Whether [`refuse_foreign_schema`] refuses the session's role.
pub(crate) async fn has_foreign_schema(session: &Session) -> Result<bool, Stop> {
    Ok(session.fetch_optional(FOREIGN_SCHEMA, &[]).await?.is_some())
}

/// Fails if another role has created schema `walbraid`, and has not shared it with this one.
pub(crate) async fn refuse_foreign_schema(session: &Session) -> Result<(), Stop> {
    let Some(row) = session.fetch_optional(FOREIGN_SCHEMA, &[]).await? else {
        return Ok(());
    };
    let (role, owner): (&str, &str) = (row.get(0), row.get(1));
    let message = format!("subscriber: permission denied for schema walbraid to role {role}");
    let hint = match owner.trim_start_matches('"').starts_with(STATE_ROLE_PREFIX) {
        true => format!("As the subscriber's administrator, run: GRANT {owner} TO {role};"),
        false => format!(
            "Use role {owner} in \"subscriber.url\". Or run only setup as that role, with --set \
             subscriber.url=URL, and then give {role} the grants that `walbraid check` lists."
        ),
    };
    Err(Stop::new(StopKind::MissingRight, message)
        .detail(format!(
            "Role {owner} owns it, and all streams into this database share it."
        ))
        .hint(hint))
}

/// Fails if setup could not make on the subscriber what it makes there, whoever consumes.
pub(crate) async fn refuse_before_setup(session: &Session) -> Result<(), Stop> {
    for finding in server::check_for_setup(session)
        .await
        .or_stop("subscriber")?
    {
        if let Some(stop) = finding.stop() {
            return Err(stop.clone());
        }
    }
    let privileges = OriginPrivileges::read(session).await;
    privileges.or_stop("subscriber")?.warn();
    Ok(())
}

/// The schema and the stream in it: their rights when they are there, the right to make them if
/// not.
async fn installed(
    config: &Config,
    session: &Session,
    findings: &mut Vec<Finding>,
) -> Result<SetUp, Stop> {
    if let Some(missing) = server::missing_schema(session)
        .await
        .or_stop("subscriber")?
    {
        findings.push(missing);
        return Ok(SetUp::No);
    }
    if let Some(lacking) = server::schema_privileges(session)
        .await
        .or_stop("subscriber")?
    {
        findings.push(lacking);
        return Ok(SetUp::Unknown);
    }
    schema::require(session).await?;
    findings.push(Finding::good(server::SCHEMA, ""));
    let Some((stream, ready)) = streams::find_any(session, &config.stream).await? else {
        return Ok(SetUp::No);
    };
    if let Some(stop) = stream.other_than(&configured(config, &stream).await) {
        findings.push(Finding::error("configuration: stream", stop));
        return Ok(SetUp::Otherwise);
    }
    Ok(if ready { SetUp::Yes } else { SetUp::Begun })
}

/// The stream as it is configured. Which server the publisher is, only it can say; one that is away
/// is reported already.
async fn configured(config: &Config, stream: &Stream) -> Stream {
    let producer = &config.producer;
    let mut configured = Stream {
        slot: producer.publisher.slot.clone(),
        topic: producer.kafka.topic.clone(),
        publisher_database: producer.publisher.connect.database().to_owned(),
        ..stream.clone()
    };
    if !config.sides.publisher {
        configured.slot.clone_from(&stream.slot);
    }
    if let Ok(identity) = session::identify(config).await {
        configured.publisher_system_identifier = identity.system_identifier;
    }
    configured
}
