//! Creates a new stream's publication, if its name is a default or comes from `init`.
//!
//! The publication and the DDL capture take effect together, after the tables without a key have
//! got a replica identity. So no write of the application fails. A stream that has a slot, or that
//! the subscriber knows, never gets a new publication: it would lack the changes in between.

use walbraid_producer::log::topic;
use walbraid_producer::source::facts;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams;

use super::before::{self, report_warning};
use crate::command::init::discovery::assume_request;
use crate::command::init::request::SqlRequest;
use crate::command::init::{grants, publication, script};
use crate::config::{Config, KeylessTables};
use crate::operator::Operator;
use crate::operator::options::{SetupArgs, SqlServer};
use crate::servers::publisher::capture::{self, CAPTURE_NAME};
use crate::servers::publisher::identity_changes::SCHEMA_CHANGES;
use crate::servers::publisher::{keyless, own_publication};
use crate::servers::script::locks;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::startup::same_database;
use crate::servers::subscriber;
use crate::servers::table_sync::copy_targets::list;
use crate::stream::lifecycle::{PhaseInquiry, StreamCommand};
use crate::text::append_sentence;

const SUBJECT: &str = "publisher: new tables";

const LATER_TABLES_HINT: &str = "Give such a table REPLICA IDENTITY FULL when you create it. With \
    the defaults of ddl.mode and publisher.keyless_tables, walbraid does that.";

/// Returns whether it has created the publication.
pub(super) async fn create_missing(
    config: &Config,
    options: &SetupArgs,
    publisher: &Session,
    operator: &dyn Operator,
) -> Result<bool, Stop> {
    let name = own_publication::find_missing(config, publisher).await?;
    let (Some(name), Some(request)) = (&name, &SqlRequest::for_own_publication(config)) else {
        return Ok(false);
    };
    let settings = &config.producer.publisher;
    if options.is_reversal
        || publisher.inspect_slot(&settings.slot).await?.is_some()
        || !Box::pin(is_new_stream(config, options, publisher)).await?
    {
        return Ok(false);
    }
    let facts = facts::facts(publisher).await.or_stop("publisher")?;
    let refusal = match facts::require_usable(&facts, settings) {
        Ok(()) => Box::pin(publish(config, request, name, publisher, operator)).await?,
        Err(stop) if stop.kind == StopKind::MissingRight => Some(stop.message),
        Err(stop) => return Err(stop),
    };
    match refusal {
        Some(refusal) => Err(Box::pin(ask_administrator(config, &refusal, operator)).await),
        None => Ok(true),
    }
}

/// Fails for what would refuse the stream later, and needs no publication to be found.
async fn is_new_stream(
    config: &Config,
    options: &SetupArgs,
    publisher: &Session,
) -> Result<bool, Stop> {
    if config.sides.subscriber && !options.for_clone {
        let subscriber = session::subscriber(config, "walbraid setup").await?;
        subscriber::refuse_foreign_schema(&subscriber).await?;
        let inquiry = PhaseInquiry::new(config, StreamCommand::Setup).with_publisher(publisher);
        let phase = inquiry.read(Ok(&subscriber)).await;
        phase.admit(&config.stream, StreamCommand::Setup)?;
        let known = streams::find_if_installed(&subscriber, &config.stream).await?;
        if options.from_clone.is_some() || matches!(known, Some((_, true))) {
            return Ok(false);
        }
        same_database::refuse(publisher, &subscriber).await?;
        before::refuse_unfit_subscriber(config, &subscriber).await?;
    }
    if topic::inspect(&config.producer.kafka).await?.is_some() {
        before::refuse_used_topic(config, None).await?;
    }
    Ok(true)
}

/// If the role may not, the result is the server's message.
async fn publish(
    config: &Config,
    request: &SqlRequest,
    name: &String,
    publisher: &Session,
    operator: &dyn Operator,
) -> Result<Option<String>, Stop> {
    let replicates_ddl = config.producer.replicates_ddl;
    if replicates_ddl && !capture::may_install(publisher).await? {
        return Ok(Some("this role may not create event triggers".to_owned()));
    }
    let creation =
        publication::statements(config, request, Some(name)) + &own_publication::write_mark(name);
    let capture = publication::install_capture(config, &capture::read_role(publisher).await?);
    let had_capture = publisher
        .fetch_optional(capture::INSTALLED_CAPTURE, &[])
        .await?;
    let body = match keyless::changes_identities(config) {
        true => keyless::publish_after_identities(config, &creation, &capture),
        false => locks::give_way(&locks::execute(&(creation + &capture)), SCHEMA_CHANGES),
    };
    let earlier = list_replaced_identities(publisher).await?;
    if let Some(refusal) = locks::run_procedure(publisher, &body).await? {
        return Ok(Some(refusal));
    }
    let mut changed = list_replaced_identities(publisher).await?;
    changed.retain(|table| !earlier.contains(table));
    if !changed.is_empty() {
        let tables = list(&changed);
        operator.report(&format!(
            "created a replica identity for tables without a key: {tables}"
        ));
    }
    let scope = match request.list_chosen_schemas() {
        [] => "the whole database".to_owned(),
        schemas => format!("schema {}", list(schemas)),
    };
    operator.report(&format!("created publication \"{name}\" for {scope}"));
    if replicates_ddl && had_capture.is_none() {
        operator.report(&format!("created {CAPTURE_NAME}"));
    }
    if !(replicates_ddl && config.keyless_tables == KeylessTables::Full) {
        let message = "UPDATE and DELETE will fail on a table that is created later without a key";
        report_warning(
            operator,
            &Finding::warning(SUBJECT, message, LATER_TABLES_HINT),
        );
    }
    Ok(None)
}

async fn list_replaced_identities(publisher: &Session) -> Result<Vec<String>, Stop> {
    let mut tables = keyless::list_replaced(publisher, true).await?;
    tables.extend(keyless::list_replaced(publisher, false).await?);
    Ok(tables)
}

async fn ask_administrator(config: &Config, refusal: &str, operator: &dyn Operator) -> Stop {
    let server = SqlServer::Publisher;
    // The script of a configuration from `init` depends on more of its options.
    if config.init.publication.is_none()
        && let Some(request) = assume_request(config).await
        && let Ok(statements) = grants::statements(server, config, &request)
    {
        operator.offer_script(&script::for_psql(server, config, &statements));
    }
    let role = config.producer.publisher.connect.user();
    let message = format!("role \"{role}\" may not prepare the publisher");
    let stop = Stop::new(StopKind::MissingRight, message)
        .detail(format!("Nothing was published: {refusal}."));
    advise_script(stop, server)
}

/// Adds the remedy for a role that lacks a privilege on `server`.
pub(super) fn advise_script(mut stop: Stop, server: SqlServer) -> Stop {
    let name = server.name();
    let advice = format!(
        "Save the SQL for this role with `walbraid init --print-sql {name} > {name}.sql`, have the \
         {name}'s administrator run it with psql, and repeat this command."
    );
    append_sentence(&mut stop.hint, &advice);
    stop
}
