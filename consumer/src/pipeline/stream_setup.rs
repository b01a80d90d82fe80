//! Reads what `setup` has stored about the stream, before a consumer takes any lane.

use futures_util::future::join5;
use tokio_util::sync::CancellationToken;
use walbraid_reader::error::{Failure, Retry, in_time};
use walbraid_reader::log::fetch::Reader;
use walbraid_reader::log::topic;
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_subscriber::config::ConsumerConfig;
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::store::lanes::layout::{self, StoredLayout};
use walbraid_subscriber::store::streams::{self, Stream};
use walbraid_subscriber::store::{renamed, schema, schema_maps};

use crate::lane::context::clients;
use crate::table_sync::restart::StreamGeneration;

/// The properties of a consumer's stream.
pub(super) struct StreamSetup {
    pub(super) generation: StreamGeneration,
    pub(super) stream: Stream,
    pub(super) database_oid: u32,
    pub(super) layout: StoredLayout,
}

/// Waits for servers that are out of reach; `None` if `shutdown` came first.
pub(super) async fn prepare(
    config: &ConsumerConfig,
    map: &SchemaMap,
    shutdown: &CancellationToken,
) -> Result<Option<StreamSetup>, Stop> {
    let mut retry = Retry::new("reading the stream's setup");
    loop {
        let known = tokio::select! {
            known = look(config, map) => known,
            () = shutdown.cancelled() => return Ok(None),
        };
        match known {
            Ok(known) => {
                retry.worked();
                return Ok(Some(known));
            }
            Err(Failure::Transient(transient)) => {
                let pause = retry.failed(&transient);
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    () = shutdown.cancelled() => return Ok(None),
                }
            }
            Err(other) => return Err(other.into_stop()),
        }
    }
}

/// Reads, and only reads, what setup has made.
async fn look(config: &ConsumerConfig, map: &SchemaMap) -> Result<StreamSetup, Failure> {
    let mut known = in_time(config.subscriber.answer_limit(), read(config, map)).await?;
    renamed::follow(config, &clients(config), &mut known.stream).await?;
    let topic = &known.stream.topic;
    let partitions = partitions(config, topic).await?;
    topic::check_partitions(topic, partitions, known.layout.lane_count as usize)?;
    Ok(known)
}

/// Fails if the stream was set up with another map than `map`.
pub(super) async fn read(config: &ConsumerConfig, map: &SchemaMap) -> Result<StreamSetup, Failure> {
    let name = format!("walbraid {} start", config.stream);
    let sql = side_session::open(&config.subscriber.side(), &name).await?;
    schema::upgrade(&sql).await?;
    let (generation, stream, layout, database_oid, same_map) = join5(
        StreamGeneration::read(&sql, &config.stream),
        streams::require(&sql, &config.stream),
        layout::read(&sql, &config.stream),
        streams::database_oid(&sql),
        schema_maps::refuse_changed(&sql, &config.stream, map),
    )
    .await;
    // Nothing was asked that could fail at its end.
    let _ = sql.close().await;
    same_map?;
    Ok(StreamSetup {
        generation: generation?,
        stream: stream?,
        layout: layout?,
        database_oid: database_oid?,
    })
}

pub(super) async fn partitions(config: &ConsumerConfig, topic: &str) -> Result<usize, Failure> {
    let reader = Reader::open(&clients(config), topic, 0)?;
    let partitions = reader.partitions().await;
    reader.close().await;
    partitions
}
