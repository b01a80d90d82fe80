//! Sessions with the two servers for what a command asks once, and their errors as stops.
//!
//! Text settings are pinned so that answers do not depend on a role's or a database's own, nor on
//! functions, operators and types of the same names in a schema that the search path puts first. A
//! command that asks once does not retry: what is transient to a pipeline is an answer here.

mod schema_gate;
mod slot_server;

use std::ops::Deref;
use std::time::Duration;

use tokio_postgres::Row;
use tokio_postgres::types::ToSql;
use walbraid_producer::PRODUCER_APPLICATION_NAME;
use walbraid_producer::source::facts::{self, LOCK_LIMIT};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::schema_maps;
use walbraid_wire::replication::SystemIdentity;
use walbraid_wire::{ConnectOptions, Connection, Error, Replication, ServerRole, Sql, Startup};

use self::slot_server::StandbyLink;
pub(crate) use self::slot_server::add_lost_standby_hint;
use crate::config::{Config, map_standby};

/// A session that knows its server. Its own methods fail with a stop that names that server. The
/// client's methods, which it also has, return the server's error.
#[derive(Debug)]
pub struct Session {
    sql: Sql,
    server: &'static str,
    /// Only a session with the publisher can have one.
    standby: Option<Box<StandbyLink>>,
    /// Whether opening the session has upgraded schema `walbraid`.
    pub(crate) has_upgraded: bool,
}

impl Session {
    pub(crate) async fn connect(
        server: &'static str,
        options: &ConnectOptions,
        settings: &[(&str, &str)],
    ) -> Result<Self, Stop> {
        let sql = walbraid_wire::sql(options, settings)
            .await
            .or_stop(server)?;
        Ok(Self {
            sql,
            server,
            standby: None,
            has_upgraded: false,
        })
    }

    /// The server's name in messages.
    pub fn server(&self) -> &'static str {
        self.server
    }

    /// Runs statements that have no parameters, and discards their rows.
    pub async fn run(&self, statements: &str) -> Result<(), Stop> {
        self.sql
            .batch_execute(statements)
            .await
            .or_stop(self.server)
    }

    /// All rows of a query.
    pub async fn fetch_all(
        &self,
        select: &str,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Stop> {
        self.sql.query(select, values).await.or_stop(self.server)
    }

    /// Like [`Self::fetch_all`], for a query that reads `pg_publication_tables`.
    pub(crate) async fn fetch_listing(
        &self,
        select: &str,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Stop> {
        let rows = walbraid_wire::fetch_listing(&self.sql, select, values).await;
        rows.or_stop(self.server)
    }

    /// The row of a query that returns exactly one.
    pub async fn fetch_one(
        &self,
        select: &str,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Row, Stop> {
        self.sql
            .query_one(select, values)
            .await
            .or_stop(self.server)
    }

    /// The row of a query that returns at most one.
    pub async fn fetch_optional(
        &self,
        select: &str,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Option<Row>, Stop> {
        self.sql
            .query_opt(select, values)
            .await
            .or_stop(self.server)
    }

    pub(crate) async fn close(self) -> Result<(), Stop> {
        self.sql.close().await.or_stop(self.server)
    }

    pub(crate) fn into_sql(self) -> Sql {
        self.sql
    }
}

impl Deref for Session {
    type Target = Sql;

    fn deref(&self) -> &Sql {
        &self.sql
    }
}

const SETTINGS: &[(&str, &str)] = &[
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO"),
    ("TimeZone", "UTC"),
    ("search_path", "pg_catalog, pg_temp"),
    ("statement_timeout", "0"),
    LOCK_LIMIT,
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
    // A switch leaves the old database read-only by default.
    ("default_transaction_read_only", "off"),
];

/// How long the producer's notes on excluded tables are used, and how long reading them may take.
const NOTES_AGE_MAX: Duration = Duration::from_secs(10);
const NOTES_TIMEOUT: Duration = Duration::from_secs(5);

fn configured(is_configured: bool, server: &str) -> Result<(), Stop> {
    let unset = || Stop::new(StopKind::Usage, format!("\"{server}.url\" is not set"));
    is_configured.then_some(()).ok_or_else(unset)
}

/// The producer's configuration, with the application name that the publisher sees.
pub fn as_producer(config: &Config) -> walbraid_producer::ProducerConfig {
    let mut producer = config.producer.clone();
    let name =
        |options: ConnectOptions| options.with_default_application_name(PRODUCER_APPLICATION_NAME);
    let with_named_standby = map_standby(producer.publisher.connect, name);
    producer.publisher.connect = name(with_named_standby);
    producer
}

/// A session with the publisher.
pub async fn publisher(config: &Config, application: &str) -> Result<Session, Stop> {
    configured(config.sides.publisher, "publisher")?;
    let options = config.producer.publisher.connect.clone();
    let options = options.with_default_application_name(application);
    let mut session = Session::connect("publisher", &options, SETTINGS).await?;
    session.standby = StandbyLink::new(config, application);
    announce_exclusions(config, &session).await?;
    Ok(session)
}

/// Tells a session with the publisher what the stream excludes now. Returns the names.
pub(crate) async fn announce_exclusions(
    config: &Config,
    publisher: &Session,
) -> Result<Vec<String>, Stop> {
    let exclusions = &config.producer.publisher.exclusions;
    if exclusions.has_patterns() {
        // Without Kafka, a command still works, but does not know the earlier names.
        let loading = Box::pin(exclusions.load_notes(NOTES_AGE_MAX));
        drop(tokio::time::timeout(NOTES_TIMEOUT, loading).await);
    }
    Box::pin(exclusions.announce(publisher))
        .await
        .or_stop("publisher")
}

/// The same, for what a stand-by in its place would answer otherwise, or not at all.
pub(crate) async fn primary(config: &Config, application: &str) -> Result<Session, Stop> {
    let session = publisher(config, application).await?;
    facts::refuse_stand_by(&session).await?;
    Ok(session)
}

/// A session with the subscriber. Fails if the stream was set up with another schema map, so that
/// no command takes other tables for the stream's.
pub async fn subscriber(config: &Config, application: &str) -> Result<Session, Stop> {
    let session = subscriber_with_any_map(config, application).await?;
    let (stream, map) = (&config.stream, config.schema_map());
    Box::pin(schema_maps::refuse_changed(&session, stream, map)).await?;
    Ok(session)
}

/// Like [`subscriber`], for a caller that uses no table's name or compares the maps itself.
pub(crate) async fn subscriber_with_any_map(
    config: &Config,
    application: &str,
) -> Result<Session, Stop> {
    let mut session = subscriber_of_any_version(config, application).await?;
    session.has_upgraded = Box::pin(schema_gate::pass_gate(&session, config.schema_access)).await?;
    Ok(session)
}

/// A session that has not passed the gate, for a caller that only reports the schema's version.
pub(crate) async fn subscriber_of_any_version(
    config: &Config,
    application: &str,
) -> Result<Session, Stop> {
    configured(config.sides.subscriber, "subscriber")?;
    let options = config
        .consumer
        .subscriber
        .connect
        .clone()
        .with_default_application_name(application);
    Session::connect("subscriber", &options, SETTINGS).await
}

/// The row of a query in a session that keeps the subscriber's defaults, unlike the others.
pub(crate) async fn query_subscriber_defaults(config: &Config, select: &str) -> Result<Row, Stop> {
    Box::pin(query_defaults(
        "subscriber",
        &config.consumer.subscriber.connect,
        select,
    ))
    .await
}

/// Like [`query_subscriber_defaults`], on the publisher.
pub(crate) async fn query_publisher_defaults(config: &Config, select: &str) -> Result<Row, Stop> {
    Box::pin(query_defaults(
        "publisher",
        &config.producer.publisher.connect,
        select,
    ))
    .await
}

async fn query_defaults(
    server: &'static str,
    options: &ConnectOptions,
    select: &str,
) -> Result<Row, Stop> {
    let options = options.clone().with_default_application_name("walbraid");
    let session = Session::connect(server, &options, &[]).await?;
    let row = session.fetch_one(select, &[]).await?;
    session.close().await?;
    Ok(row)
}

/// The default time zone of the subscriber's database and role.
pub(crate) async fn subscriber_zone(config: &Config) -> Result<String, Stop> {
    let row = query_subscriber_defaults(config, "SHOW TimeZone").await?;
    Ok(row.get(0))
}

/// The error for a server that has not answered in time.
pub(crate) fn describe_silence(server: &str, patience: Duration) -> Stop {
    let message = format!("{server}: no response within {} s", patience.as_secs());
    Stop::new(StopKind::ServerUnreachable, message)
}

/// An error of a server, in its own words.
pub(crate) fn stop(server: &str, error: &Error) -> Stop {
    error.to_stop(server, ServerRole::Administered)
}

/// Turns the errors of a client into stops that name their server. It serves the calls that are not
/// a [`Session`]'s own methods, and the places that give the server another name.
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
