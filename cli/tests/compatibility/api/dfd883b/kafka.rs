//! The public items of `walbraid_kafka` in release dfd883b.

use walbraid_kafka as kafka;
use walbraid_schemas as schemas;

const _: () = {
    use walbraid_kafka::Error;
    aliases! { Error = kafka::error::Error; }
};

const _: () = {
    use std::fmt::Debug;
    use std::path::PathBuf;
    use walbraid_kafka::auth::{Oidc, Secret, TokenSource};
    readable! {
        Oidc; url: String, client_id: String, client_secret: Secret, scope: Option<String>,
            ca_file: Option<PathBuf>, ca_pem: Option<String>
    }
    implements! { Oidc; Clone, Eq, PartialEq, Send, Sync }
    calls! { Oidc::new(String, String, Secret) -> Oidc; }
    enumerates! { Secret; Value(String), File(PathBuf); _ }
    implements! { Secret; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { TokenSource; Given(Secret), Command(String), Oidc(Oidc); _ }
    implements! { TokenSource; Clone, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::ops::Deref;
    use std::sync::Arc;
    use walbraid_kafka::client::{
        Client, Handle, LastError, Probe, SASL_PROPERTIES, Verbosity, close, configure,
        configure_reading, create, limit_fetch, log_line, on_error, prompt_producer_id, request,
        validate_sasl,
    };
    aliases! { Probe = rdkafka::consumer::BaseConsumer<LastError>; }
    constants! { SASL_PROPERTIES: &[&str]; }
    calls! {
        close(Arc<rdkafka::consumer::BaseConsumer>) -> ();
        configure(&mut rdkafka::config::ClientConfig, &str, &BTreeMap<String, String>) -> ();
        configure_reading(&mut rdkafka::config::ClientConfig, &str) -> ();
        create(&rdkafka::config::ClientConfig, rdkafka::consumer::DefaultConsumerContext)
            -> rdkafka::error::KafkaResult<Arc<rdkafka::consumer::BaseConsumer>>;
        limit_fetch(&mut rdkafka::config::ClientConfig, usize) -> ();
        log_line(Verbosity, rdkafka::config::RDKafkaLogLevel, &str, &str) -> ();
        on_error(&rdkafka::error::KafkaError, &str) -> rdkafka::error::RDKafkaErrorCode;
        prompt_producer_id(&Arc<rdkafka::consumer::BaseConsumer>, &str) -> ();
        request(&Probe, &str, fn(&Probe) -> rdkafka::error::KafkaResult<()>) -> Result<(),
            kafka::Error>;
        validate_sasl(&BTreeMap<String, String>) -> Result<(), String>;
    }
    implements! {
        Client<rdkafka::consumer::BaseConsumer>; Deref, From<Arc<rdkafka::consumer::BaseConsumer>>,
            Send, Sync
    }
    implements! { LastError; Debug, Default, Send, Sync }
    enumerates! { Verbosity; Quiet, Warnings; _ }
    implements! { Verbosity; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_kafka::error::{
        Error, classify, classify_call, is_from_registry, is_refused_login, is_unknown_topic,
        refusal,
    };
    calls! {
        classify(rdkafka::error::RDKafkaErrorCode, &str, Option<&str>) -> Error;
        classify_call(&rdkafka::error::KafkaError, Option<&str>) -> Error;
        is_from_registry(&schemas::Stop) -> bool;
        is_refused_login(&schemas::Stop) -> bool;
        is_unknown_topic(&rdkafka::error::KafkaError) -> bool;
        refusal(rdkafka::error::RDKafkaErrorCode, &str) -> Option<schemas::Stop>;
    }
    readable! { Error; stop: schemas::Stop, is_temporary: bool }
    implements! { Error; Clone, Debug, From<schemas::Stop>, Send, Sync }
    calls! { Error::retrying_login(Error) -> Error; }
};

const _: () = {
    use std::collections::BTreeSet;
    use std::fmt::Debug;
    use std::path::PathBuf;
    use walbraid_kafka::registry::{RegistryClient, RegistryOptions, Subjects};
    implements! { RegistryClient; Send, Sync }
    calls! {
        RegistryClient::new(&schemas::Registry, &RegistryOptions, &str) -> Result<RegistryClient,
            schemas::Stop>;
        RegistryClient::topic(&RegistryClient) -> &str;
    }
    async_calls! {
        RegistryClient::reach(&RegistryClient) -> Result<(), kafka::Error>;
        RegistryClient::has_envelope(&RegistryClient) -> Result<bool, kafka::Error>;
        RegistryClient::register(&RegistryClient, &str, &str) -> Result<i32, kafka::Error>;
        RegistryClient::schema(&RegistryClient, i32) -> Result<Option<String>, kafka::Error>;
        RegistryClient::schemas_of(&RegistryClient, &str) -> Result<Vec<String>, kafka::Error>;
        RegistryClient::table_subjects(&RegistryClient) -> Result<Subjects, kafka::Error>;
        RegistryClient::remove_subjects(&RegistryClient, &[(String, String)]) -> Result<Vec<String>,
            kafka::Error>;
    }
    readable! {
        RegistryOptions; password_file: Option<PathBuf>, token: Option<kafka::auth::TokenSource>,
            cert_file: Option<PathBuf>, key_file: Option<PathBuf>, context: Option<String>
    }
    implements! { RegistryOptions; Clone, Debug, Default, Send, Sync }
    calls! { RegistryOptions::add_header(&mut RegistryOptions, &str) -> bool; }
    readable! { Subjects; names: BTreeSet<String>, is_truncated: bool }
    implements! { Subjects; Debug, Send, Sync }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::ops::Range;
    use walbraid_kafka::snapshot::{
        Chunk, ChunkReader, Control, Fetched, Receipt, Roster, SideTopics, Subscriber, TopicWatch,
        VALUE_BYTES_MAX, Writer,
    };
    aliases! { Chunk = schemas::snapshot::Chunk; }
    constants! { VALUE_BYTES_MAX: usize; }
    implements! { ChunkReader; Send, Sync }
    calls! { ChunkReader::has_passed(&ChunkReader, &schemas::snapshot::Manifest) -> bool; }
    async_calls! {
        ChunkReader::open(&SideTopics, &[i64]) -> Result<ChunkReader, kafka::Error>;
        ChunkReader::next(&mut ChunkReader, fn(&schemas::snapshot::ChunkHeader) -> bool)
            -> Result<Fetched, kafka::Error>;
    }
    implements! { Control; Send, Sync }
    calls! {
        Control::ledger(&Control) -> &schemas::snapshot::Ledger;
        Control::is_used(&Control) -> bool;
    }
    async_calls! {
        Control::open(&SideTopics, schemas::Incarnation) -> Result<Control, kafka::Error>;
        Control::snapshot_offsets(&Control, &SideTopics) -> Result<Vec<Range<i64>>, kafka::Error>;
        Control::catch_up(&mut Control) -> Result<(), kafka::Error>;
        Control::changed(&mut Control) -> Result<(), kafka::Error>;
        Control::send(&mut Control, &[schemas::snapshot::Message]) -> Result<(), kafka::Error>;
    }
    enumerates! { Fetched; Chunk(Chunk), Idle }
    implements! { Fetched; Debug, Send, Sync }
    implements! { Receipt; Send, Sync }
    async_calls! { Receipt::acknowledged(Receipt) -> Result<(i32, i64), kafka::Error>; }
    implements! { Roster; Send, Sync }
    calls! {
        Roster::new(&str, &BTreeMap<String, String>) -> Roster;
        Roster::name(&Roster) -> &str;
    }
    async_calls! {
        Roster::is_hidden(&Roster) -> Result<bool, kafka::Error>;
        Roster::read(&Roster) -> Result<Vec<Subscriber>, kafka::Error>;
        Roster::write(&Roster, &[Subscriber]) -> Result<(), kafka::Error>;
        Roster::delete(&Roster) -> Result<(), kafka::Error>;
        Roster::is_group_used(&Roster, &str) -> Result<bool, kafka::Error>;
    }
    implements! { SideTopics; Clone, Debug, Send, Sync }
    calls! {
        SideTopics::new(&str, &BTreeMap<String, String>) -> SideTopics;
        SideTopics::control(&SideTopics) -> &str;
        SideTopics::snapshot(&SideTopics) -> &str;
        SideTopics::watch(&SideTopics) -> Result<TopicWatch, kafka::Error>;
    }
    async_calls! {
        SideTopics::exist(&SideTopics) -> Result<bool, kafka::Error>;
        SideTopics::create(&SideTopics, &schemas::SnapshotSettings) -> Result<bool, kafka::Error>;
        SideTopics::delete(&SideTopics) -> Result<bool, kafka::Error>;
        SideTopics::delete_chunks(&SideTopics, &[i64]) -> Result<(), kafka::Error>;
        SideTopics::empty_main_topic(&SideTopics) -> Result<(), kafka::Error>;
    }
    readable! {
        Subscriber; id: String, group: Option<String>, producer_stream: String, has_left: bool,
            created_topic: bool
    }
    implements! {
        Subscriber; Clone, Debug, Default, Send, Sync, serde::Serialize, serde::de::DeserializeOwned
    }
    implements! { TopicWatch; Send, Sync }
    async_calls! { TopicWatch::check(&TopicWatch) -> Result<(), kafka::Error>; }
    implements! { Writer; Send, Sync }
    calls! { Writer::for_chunks(&SideTopics, usize) -> Result<Writer, kafka::Error>; }
    async_calls! {
        Writer::offsets(&Writer) -> Result<Vec<Range<i64>>, kafka::Error>;
        Writer::send(&Writer, i32, &[u8], &[u8]) -> Result<Receipt, kafka::Error>;
    }
};

const _: () = {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::time::Duration;
    use walbraid_kafka::topic::{
        RECHECK_DELAY, SchemaScan, UnknownTopicCount, find_twice, may_join, may_write, watermarks,
    };
    constants! { RECHECK_DELAY: Duration; }
    calls! {
        may_join(&BTreeMap<String, String>, &str, &str) -> Result<bool, kafka::Error>;
        may_write(&BTreeMap<String, String>, &str) -> Result<bool, kafka::Error>;
        watermarks(
            &rdkafka::consumer::BaseConsumer<rdkafka::consumer::DefaultConsumerContext>,
            &str, i32, Duration) -> rdkafka::error::KafkaResult<(i64, i64)>;
    }
    async_calls! {
        find_twice(fn() -> std::future::Ready<Result<Option<()>, ()>>) -> Result<Option<()>, ()>;
    }
    implements! { SchemaScan; Clone, Send, Sync }
    calls! {
        SchemaScan::new(rdkafka::config::ClientConfig, &str, i32) -> SchemaScan;
        SchemaScan::or_in(SchemaScan, Vec<i32>) -> SchemaScan;
    }
    async_calls! {
        SchemaScan::find(&SchemaScan, i64, i64) -> Result<schemas::schema_copy::Collector,
            kafka::Error>;
    }
    implements! { UnknownTopicCount; Debug, Default, Send, Sync }
    calls! {
        UnknownTopicCount::record(&mut UnknownTopicCount, bool) -> ();
        UnknownTopicCount::is_confirmed(&UnknownTopicCount) -> bool;
        UnknownTopicCount::needs_recheck(&mut UnknownTopicCount, &rdkafka::error::KafkaResult<()>)
            -> bool;
    }
};
