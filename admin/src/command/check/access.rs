//! Checks the Kafka privileges that reading the topic does not exercise, and the listed topics.

use walbraid_export::{ExportWatch, check_state_topic, check_transactions};
use walbraid_kafka::Error;
use walbraid_kafka::topic::{may_join, may_write};
use walbraid_producer::log::topic;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use crate::config::Config;
use crate::servers::subscriber::SetUp;
use crate::servers::table_sync::copy_targets;
use crate::stream::export::list_tables;
use crate::stream::kafka_needs::findings::{SUBJECT, TestedStream};
use crate::stream::kafka_needs::{KafkaNeeds, derive_reverse};
use crate::text::append_sentence;
use crate::text::warnings::unchecked;

/// Tests the stream's topics, and those of the way back if `init` has prepared one.
pub(super) async fn check_topics(
    config: &Config,
    set_up: SetUp,
    tables: &[TableName],
) -> Vec<Finding> {
    let tested = async {
        let mut needs = KafkaNeeds::list(config, tables);
        if set_up == SetUp::Yes {
            needs.postpone_roster();
        }
        let mut findings = needs.test_topics(config, TestedStream::Configured).await?;
        findings.extend(Box::pin(needs.test_durability(config)).await);
        if config.init.is_reversible
            && let Some(reverse) = derive_reverse(config)
        {
            let mut further = KafkaNeeds::list(&reverse, tables);
            further.subtract(&needs);
            findings.extend(further.test_topics(config, TestedStream::Planned).await?);
        }
        Ok::<_, Stop>(findings)
    };
    tested
        .await
        .unwrap_or_else(|cause| vec![unchecked(SUBJECT, &cause)])
}

/// Fails unless Kafka is ready for the `successor` that a cutover derives from `former`.
pub(crate) async fn rehearse_kafka(former: &Config, successor: &Config) -> Result<(), Stop> {
    let tables = match &former.export {
        Some(export) => list_tables(former, export).await?,
        None => Vec::new(),
    };
    let needs = KafkaNeeds::list(successor, &tables);
    let mut findings = needs
        .test_topics(successor, TestedStream::Rehearsed)
        .await?;
    findings.extend(needs.test_groups(successor).await?);
    findings.extend(copy_targets::side_topic_policies(successor).await);
    require_no_error(&findings)?;
    let producer = &successor.producer;
    if let Some(found) = topic::inspect(&producer.kafka).await?
        && let Some(stop) = topic::unfit_for_new(Some(&found), &producer.kafka, &producer.limits)
    {
        return Err(stop);
    }
    let Some(export) = &successor.export else {
        return Ok(());
    };
    require_no_error(check_state_topic(export).await?.as_slice())?;
    // The test would interrupt a running exporter.
    if let Some(watch) = ExportWatch::open(export).await?
        && watch.has_exporter().await?
    {
        return Ok(());
    }
    check_transactions(export).await
}

/// Fails with the first error, and names the others in its detail.
fn require_no_error(findings: &[Finding]) -> Result<(), Stop> {
    let mut stops = findings.iter().filter_map(Finding::stop);
    let Some(mut first) = stops.next().cloned() else {
        return Ok(());
    };
    let others = Vec::from_iter(stops.map(|stop| &stop.message));
    if !others.is_empty() {
        let sentence = format!("Also, {}.", copy_targets::list(&others));
        append_sentence(&mut first.detail, &sentence);
    }
    Err(first)
}

/// Checks that the producer may write to the topic.
pub(super) async fn writing(config: &Config) -> Finding {
    let kafka = config.producer.kafka.clone();
    let privilege = format!("WRITE on topic \"{}\"", kafka.topic);
    let test = move || may_write(&kafka.properties, &kafka.topic);
    check("kafka: writing", &privilege, ("produce", "publisher"), test).await
}

/// Checks that the consumer may join its group.
pub(super) async fn group(config: &Config) -> Finding {
    let (kafka, group) = (
        config.consumer.kafka.clone(),
        config.consumer.kafka.group_id.clone(),
    );
    let privilege = format!("READ on consumer group \"{group}\"");
    let test = move || may_join(&kafka.properties, &group, &kafka.topic);
    check(
        "kafka: consumer group",
        &privilege,
        ("consume", "subscriber"),
        test,
    )
    .await
}

async fn check(
    subject: &str,
    privilege: &str,
    (command, side): (&str, &str),
    test: impl FnOnce() -> Result<bool, Error> + Send + 'static,
) -> Finding {
    let stop = match tokio::task::spawn_blocking(test).await {
        Ok(Ok(true)) => return Finding::good(subject, ""),
        Ok(Ok(false)) => {
            let message = format!("the Kafka user lacks {privilege}");
            Stop::new(StopKind::KafkaAuthorization, message).hint(format!(
                "Add that ACL. If this user never runs \"walbraid {command}\", remove \
                 \"{side}.url\" from its configuration."
            ))
        }
        Ok(Err(error)) => error.into(),
        Err(error) => Stop::new(StopKind::Internal, error.to_string()),
    };
    Finding::error(subject, stop)
}
