//! Lets a stream move to a topic with another name, such as a mirror.
//!
//! The incarnation in the records identifies the stream, so the stored name only guards against a
//! wrong configuration. Whether the new topic is complete is for the chain to show.

use crate::config::ConsumerConfig;
use walbraid_reader::error::{Failure, in_time};
use walbraid_reader::log::client::Clients;
use walbraid_reader::log::fetch::Reader;

use crate::database::side_session;
use crate::store::streams::Stream;

/// Switches `stream` to the configured topic. Fails if that topic has no record of the stream.
pub async fn follow(
    config: &ConsumerConfig,
    clients: &Clients,
    stream: &mut Stream,
) -> Result<(), Failure> {
    let topic = &config.kafka.topic;
    let configured = Stream {
        topic: topic.clone(),
        ..stream.clone()
    };
    let Some(stop) = stream.other_than(&configured) else {
        return Ok(());
    };
    let reader = Reader::open(clients, topic, 0)?;
    let holds = reader.holds(stream.incarnation).await;
    reader.close().await;
    if !holds? {
        let detail = format!("No record of this stream was found in topic \"{topic}\".");
        return Err(Failure::Definite(stop.detail(detail)));
    }
    tracing::info!(
        event = "topic_renamed",
        "the stream has moved from topic \"{}\" to \"{topic}\"",
        stream.topic
    );
    *stream = configured;
    if let Err(failure) = in_time(config.subscriber.answer_limit(), store(config)).await {
        tracing::warn!(
            event = "topic_name_not_stored",
            "cannot store the new topic name: {}; as the owner of walbraid.streams, set topic to \
             \"{topic}\" and topic_made to false, or check and setup will report the old name",
            failure.into_stop().message
        );
    }
    Ok(())
}

/// `setup` did not create the new topic, so `teardown` must not delete it.
async fn store(config: &ConsumerConfig) -> Result<(), Failure> {
    let name = format!("walbraid {} start", config.stream);
    let sql = side_session::open(&config.subscriber.side(), &name).await?;
    let update = "UPDATE walbraid.streams SET topic = $2, topic_made = false WHERE stream = $1";
    sql.execute(update, &[&config.stream, &config.kafka.topic])
        .await?;
    Ok(sql.close().await?)
}
