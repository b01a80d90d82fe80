//! Real brokers with SASL over TLS: bearer tokens, a password rotation and a hung leader.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::secured::SecuredKafka;

/// An unsigned JWT with the claims `{"sub":"admin","exp":9999999999}`.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhZG1pbiIsImV4cCI6OTk5OTk5OTk5OX0.";
const COMMAND: &str = "sasl.oauthbearer.token_command";
const INSERT: &str = "INSERT INTO t DEFAULT VALUES";
const KAFKA_AUTHORIZATION: i32 = 38;

async fn bed() -> Bed {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id serial PRIMARY KEY)").await;
    bed
}

async fn replicates(bed: &Bed, pipeline: &Pipeline) {
    bed.run_on_publisher(INSERT).await;
    pipeline.catch_up_equal(bed).await;
}

#[tokio::test]
async fn every_command_logs_in_with_a_token_command() {
    let (kafka, bed) = (SecuredKafka::start(1).await, bed().await);
    let mut config = bed.config();
    let command = format!("cat '{}'", kafka.service.path("token"));
    kafka
        .connect(&mut config, "OAUTHBEARER")
        .text("kafka", COMMAND, &command);
    kafka.service.write("token", TOKEN);
    let mut pipeline = bed.pipeline_with(&config).await;
    replicates(&bed, &pipeline).await;
    pipeline.succeed(&["check"]).await;
    pipeline.reason_of("running").await;
    pipeline.terminate().await;
    let failing = format!("kafka.{COMMAND}=exit 3");
    let message = pipeline
        .fail(KAFKA_AUTHORIZATION, &["consume", "--set", &failing])
        .await;
    assert!(message.contains("token command failed"), "{message}");
    let removed = pipeline.succeed(&["teardown"]).await.stdout;
    assert!(removed.contains("removed topic"), "{removed}");
}

mod long {
    use std::time::Instant;

    use serde_json::json;
    use walbraid_tests::service::Service;
    use walbraid_tests::trouble::{ACKNOWLEDGEMENT, CARRYING, GROUP, LANE, LOG};

    use super::*;

    fn expect_outage(pipeline: &mut Pipeline) {
        pipeline.producer().expect(&[ACKNOWLEDGEMENT, CARRYING]);
        pipeline.consumer().expect(&[GROUP, LANE, LOG]);
    }

    #[tokio::test]
    async fn running_processes_survive_a_password_rotation() {
        let (kafka, bed) = (SecuredKafka::with_short_sessions().await, bed().await);
        let mut config = bed.config();
        kafka.configure(&mut config, "admin");
        let mut pipeline = bed.set_up(&config).await;
        for operation in ["READ", "WRITE"] {
            kafka
                .allow("alice", "topic", &bed.topic.name, operation)
                .await;
        }
        kafka.allow("alice", "group", "*", "READ").await;
        kafka.configure(&mut config, "alice");
        config.write(&pipeline.config);
        pipeline.start();
        expect_outage(&mut pipeline);
        replicates(&bed, &pipeline).await;
        kafka
            .service
            .call(json!(["set_password", "alice", "rotated"]))
            .await;
        pipeline
            .producer()
            .wait_for_log("authentication failed")
            .await;
        pipeline
            .consumer()
            .wait_for_log("authentication failed")
            .await;
        for command in ["produce", "consume"] {
            pipeline.exit_with(KAFKA_AUTHORIZATION, &[command]).await;
        }
        kafka.service.write("alice", "rotated");
        replicates(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    /// Tokens last ten seconds, so the clients renew them several times.
    #[tokio::test]
    async fn three_brokers_with_oidc_replicate_past_a_hung_leader() {
        let (kafka, bed) = (SecuredKafka::start(3).await, bed().await);
        let provider = Service::start("hosted_mock", &[]).await;
        let mut config = bed.config();
        kafka.connect(&mut config, "OAUTHBEARER").text(
            "kafka",
            "https.ca.location",
            &provider.path("tls/ca.crt"),
        );
        for (key, value) in [
            ("method", "oidc"),
            ("token.endpoint.url", provider.address("token")),
            ("client.id", "admin"),
            ("client.secret", "client-secret"),
            ("scope", "read write"),
            ("extensions", "logicalCluster=one,identityPoolId=two"),
        ] {
            config.text("kafka", &format!("sasl.oauthbearer.{key}"), value);
        }
        let mut pipeline = bed.pipeline_with(&config).await;
        expect_outage(&mut pipeline);
        replicates(&bed, &pipeline).await;
        let tokens = provider.call(json!(["tokens"])).await.as_u64();
        kafka.freeze_leader(&bed.topic.name).await;
        let frozen = Instant::now();
        bed.run_on_publisher(INSERT).await;
        let subscriber = bed.subscriber().await;
        subscriber.await_true("SELECT count(*) = 2 FROM t").await;
        eprintln!(
            "the hung leader stalled the stream for {:.1?}",
            frozen.elapsed()
        );
        assert!(provider.call(json!(["tokens"])).await.as_u64() > tokens);
        replicates(&bed, &pipeline).await;
        pipeline.terminate().await;
    }
}
