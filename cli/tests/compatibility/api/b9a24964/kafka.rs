//! What release b9a24964 added to `walbraid_kafka`.

use walbraid_kafka as kafka;
use walbraid_schemas as schemas;

const _: () = {
    use walbraid_kafka::Error;
    implements! { schemas::Stop; From<Error> }
};

const _: () = {
    use std::time::Duration;
    use walbraid_kafka::client::{LastError, cached_end_offset, flush};
    calls! {
        cached_end_offset(&rdkafka::consumer::BaseConsumer, &str, i32) -> Option<i64>;
        flush(&rdkafka::producer::ThreadedProducer<rdkafka::producer::DefaultProducerContext>,
            Duration) -> bool;
    }
    implements! { LastError; rdkafka::client::ClientContext, rdkafka::consumer::ConsumerContext }
};

const _: () = {
    use walbraid_kafka::registry::RegistryClient;
    async_calls! {
        RegistryClient::register_checked(&RegistryClient, &str, &str) -> Result<u32, kafka::Error>;
    }
};

const _: () = {
    use walbraid_kafka::snapshot::Subscriber;
    readable! { Subscriber; source: Option<(String, String)> }
};

const _: () = {
    use std::collections::HashMap;
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_kafka::topic::{TopicRefusal, UnreadableBatch, create, find_ids};
    async_calls! {
        create(&Arc<rdkafka::consumer::BaseConsumer>, &str, (i32, i32), &[(&'static str, &str)])
            -> Result<bool, TopicRefusal>;
        find_ids(&Arc<rdkafka::consumer::BaseConsumer>, Vec<String>) -> Result<HashMap<String,
            String>, kafka::Error>;
    }
    readable! { TopicRefusal; code: rdkafka::types::RDKafkaErrorCode, reason: String }
    implements! { TopicRefusal; Clone, Debug, Send, Sync }
    readable! { UnreadableBatch; partition: i32, offset: i64 }
    implements! { UnreadableBatch; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        UnreadableBatch::cause(&rdkafka::error::KafkaError) -> Option<&'static str>;
        UnreadableBatch::stop(&rdkafka::error::KafkaError, &str, i32, i64) -> Option<schemas::Stop>;
        UnreadableBatch::named_in(&str) -> Option<UnreadableBatch>;
    }
};
