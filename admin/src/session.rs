//! Sessions with the two servers for what a command asks once, and their errors as stops.
//!
//! Text settings are pinned so that answers do not depend on a role's or a database's own, nor on
//! functions, operators and types of the same names in a schema that the search path puts first. A
//! command that asks once does not retry: what is transient to a pipeline is an answer here.

use walbraid_producer::source::facts::{self, LOCK_LIMIT};
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::replication::SystemIdentity;
use walbraid_wire::{Connection, Error, Replication, ServerRole, Sql, Startup};

use crate::config::Config;

/// A session.
pub type Session = Sql;

const SETTINGS: &[(&str, &str)] = &[
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO"),
    ("TimeZone", "UTC"),
    ("search_path", "pg_catalog"),
    ("statement_timeout", "0"),
    LOCK_LIMIT,
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
];

fn configured(is_configured: bool, server: &str) -> Result<(), Stop> {
    let unset = || Stop::new(StopKind::Usage, format!("\"{server}.url\" is not set"));
    is_configured.then_some(()).ok_or_else(unset)
}

/// The producer's configuration, with the application name that the publisher sees.
pub fn as_producer(config: &Config) -> walbraid_producer::Config {
    let mut producer = config.producer.clone();
    let connect = producer.publisher.connect;
    producer.publisher.connect = connect.with_default_application_name("walbraid produce");
    producer
}

/// A session with the publisher.
pub async fn publisher(config: &Config, application: &str) -> Result<Session, Stop> {
    configured(config.sides.publisher, "publisher")?;
    let options = config.producer.publisher.connect.clone();
    let options = options.with_default_application_name(application);
    walbraid_wire::sql(&options, SETTINGS)
        .await
        .map_err(|error| stop("publisher", &error))
}

/// The same, for what a stand-by in its place would answer otherwise, or not at all.
pub(crate) async fn primary(config: &Config, application: &str) -> Result<Session, Stop> {
    let session = publisher(config, application).await?;
    facts::refuse_stand_by(&session).await?;
    Ok(session)
}

/// A session with the subscriber.
pub async fn subscriber(config: &Config, application: &str) -> Result<Session, Stop> {
    configured(config.sides.subscriber, "subscriber")?;
    let options = config
        .consumer
        .subscriber
        .connect
        .clone()
        .with_default_application_name(application);
    walbraid_wire::sql(&options, SETTINGS)
        .await
        .map_err(|error| stop("subscriber", &error))
}

/// A session with the subscriber that writes where sessions are read-only by default, as those that
/// apply do.
pub async fn writing_subscriber(config: &Config, application: &str) -> Result<Session, Stop> {
    let session = subscriber(config, application).await?;
    session
        .batch_execute("SET default_transaction_read_only = off")
        .await
        .or_stop("subscriber")?;
    Ok(session)
}

/// The default time zone of the subscriber's database and role, which the other sessions override.
pub(crate) async fn subscriber_zone(config: &Config) -> Result<String, Stop> {
    let session = walbraid_wire::sql(&config.consumer.subscriber.connect, &[]).await;
    let session = session.or_stop("subscriber")?;
    let row = session.query_one("SHOW TimeZone", &[]).await;
    let zone = row.or_stop("subscriber")?.get(0);
    session.close().await.or_stop("subscriber")?;
    Ok(zone)
}

/// An error of a server, in its own words.
pub(crate) fn stop(server: &str, error: &Error) -> Stop {
    error.to_stop(server, ServerRole::Administered)
}

/// Turns the errors of a client into stops that name their server.
pub trait OrStop<T> {
    /// The value, or the stop.
    fn or_stop(self, server: &str) -> Result<T, Stop>;
}

impl<T> OrStop<T> for Result<T, tokio_postgres::Error> {
    fn or_stop(self, server: &str) -> Result<T, Stop> {
        self.map_err(|error| stop(server, &Error::from(error)))
    }
}

impl<T> OrStop<T> for Result<T, Error> {
    fn or_stop(self, server: &str) -> Result<T, Stop> {
        self.map_err(|error| stop(server, &error))
    }
}

/// Which server the publisher is, asked as a walsender is: who may not replicate learns it here.
pub(crate) async fn identify(config: &Config) -> Result<SystemIdentity, Stop> {
    configured(config.sides.publisher, "publisher")?;
    let startup = Startup {
        replication: Replication::Database,
        ..Startup::default()
    };
    let connect = &config.producer.publisher.connect;
    let mut connection = Connection::connect(connect, &startup)
        .await
        .or_stop("publisher")?;
    let identity = connection.identify_system().await.or_stop("publisher")?;
    connection.close().await.or_stop("publisher")?;
    Ok(identity)
}
