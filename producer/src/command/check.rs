//! What is to be said about the producer's side before it runs.
//!
//! Owns the order of the checks and the sentences about settings that work but may hurt. Changes
//! nothing: it connects, asks, and reports. A server that cannot be reached is one finding, and the
//! checks of the other servers go on.

use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{Error, Sql};

use crate::command::catalog;
use crate::command::setup::reach_registry;
use crate::config::ProducerConfig;
use crate::error;
use crate::log::{distance, reader, topic};
use crate::source::facts::{self, Facts};
use crate::source::standby_server::{SlotSession, explain_misplaced_slot, standby_findings};
use crate::source::{connect, failover, publication, slot, two_phase};
use crate::stream::spool;

/// Looks at the publisher, Kafka and the registry.
pub async fn check(config: &ProducerConfig) -> Vec<Finding> {
    let mut findings = publisher_findings(config).await;
    // A publisher that cannot be queried has been reported.
    if let Ok(sql) = connect::sql(&config.publisher).await {
        match failover::failover_findings(&sql, &config.publisher).await {
            Ok(warnings) => findings.extend(warnings),
            Err(error) => findings.push(Finding::error("publisher: failover", error::stop(&error))),
        }
    }
    findings.extend(kafka_findings(config).await);
    findings.extend(spool_finding(config).await);
    if !config.kafka.registry.urls.is_empty() {
        findings.push(CheckId::RegistryConnection.report(registry(config).await));
    }
    findings
}

/// Checks the spool directory, if the configuration needs one.
pub async fn spool_finding(config: &ProducerConfig) -> Option<Finding> {
    if !config.publisher.may_come_early() {
        return None;
    }
    let probed = spool::probe(&config.limits.spool_directory).await;
    Some(Finding::of("producer: spool directory", probed.err()))
}

/// Checks the publisher's connections, settings, publications and slot.
pub async fn publisher_findings(config: &ProducerConfig) -> Vec<Finding> {
    let sql = match connect::sql(&config.publisher).await {
        Ok(sql) => sql,
        Err(error) => {
            return vec![CheckId::PublisherConnection.report(error::stop(&error))];
        }
    };
    let mut findings = vec![CheckId::PublisherConnection.report(None)];
    match facts::facts(&sql).await {
        Ok(facts) => {
            findings.push(Finding::of("publisher: server", facts::unfit(&facts)));
            let too_old = facts::too_old(&facts, &config.publisher);
            findings.extend(too_old.map(|stop| Finding::error("publisher: options", stop)));
            findings.push(replication_finding(config).await);
            findings.extend(standby_findings(&sql, &config.publisher).await);
            let publications = publication_findings(&sql, &facts, config).await;
            match open_slot_server(&sql, facts, config).await {
                Ok((server, facts)) => {
                    findings.extend(settings(&facts, config));
                    findings.extend(publications);
                    findings.extend(slot_findings((&sql, &*server), &facts, config).await);
                    server.close().await;
                }
                Err(stop) => {
                    findings.extend(publications);
                    // The standby's findings usually have the same error.
                    if !findings.iter().any(|one| one.stop() == Some(&stop)) {
                        findings.push(CheckId::Slot.report(stop));
                    }
                }
            }
        }
        Err(error) => findings.push(Finding::error("publisher: server", error::stop(&error))),
    }
    if let Err(error) = sql.close().await {
        tracing::debug!("publisher session ended: {error}");
    }
    findings
}

/// A session on the server that holds the slot, and the facts that apply to the slot.
async fn open_slot_server<'a>(
    primary: &'a Sql,
    facts: Facts,
    config: &ProducerConfig,
) -> Result<(SlotSession<'a>, Facts), Stop> {
    let server = SlotSession::connect(&config.publisher, primary).await?;
    let facts = server.read_facts(facts).await;
    Ok((server, facts.map_err(|error| error::stop(&error))?))
}

/// A replication connection is let in by rules of its own.
async fn replication_finding(config: &ProducerConfig) -> Finding {
    const SUBJECT: &str = "publisher: replication connection";
    let connected = connect::connect(&config.publisher, None).await;
    let identified = match connected {
        Ok(mut connection) => {
            let identified = connection.identify_system().await.map(|_| ());
            if let Err(error) = connection.close().await {
                tracing::debug!("replication connection ended: {error}");
            }
            identified
        }
        Err(error) => Err(error),
    };
    match identified {
        Ok(()) => Finding::good(SUBJECT, ""),
        Err(error) => Finding::error(SUBJECT, error::stop(&error)),
    }
}

/// The first minor versions that tell all transactions of a publication that changes while they are
/// open (PostgreSQL's commit 4909b38af0, released in May 2025).
const TOLD_OF_PUBLICATIONS: [i32; 4] = [140_018, 150_013, 160_009, 170_005];

/// Whether a table that is added to a publication may be left out until the walsender is another.
fn forgets_added(version_number: i32) -> bool {
    let is_of = |fixed: &&i32| **fixed / 10_000 == version_number / 10_000;
    let fixed = TOLD_OF_PUBLICATIONS.iter().find(is_of);
    fixed.is_some_and(|fixed| version_number < *fixed)
}

fn settings(facts: &Facts, config: &ProducerConfig) -> Vec<Finding> {
    let mut findings = Vec::new();
    if forgets_added(facts.version_number) {
        findings.push(
            Finding::warning(
                "publisher: minor version",
                "publisher may leave out rows of a table that is added to a publication",
                "Update to 14.18, 15.13, 16.9, 17.5 or newer, or restart the producer after each \
                 change to a publication.",
            )
            .detail(
                "This happens if a transaction that writes to the table is open when the table \
                 is added.",
            ),
        );
    }
    let timeout_ms = facts.wal_sender_timeout_ms;
    if timeout_ms > 0 && timeout_ms < 2 * config.intervals.status_interval_ms {
        findings.push(
            Finding::warning(
                "publisher: wal_sender_timeout",
                format!("publisher has wal_sender_timeout = {timeout_ms} ms"),
                "Raise it, or lower \"producer.status_interval_ms\".",
            )
            .detail("The publisher may end the connection between two status updates."),
        );
    }
    findings.extend(facts.warn_of_awaited_producer(&config.publisher));
    if facts.encoding == "SQL_ASCII" {
        findings.push(
            Finding::warning(
                "publisher: server_encoding",
                "publisher's database has the encoding SQL_ASCII",
                "",
            )
            .detail("The first value that is not UTF-8 stops the stream."),
        );
    }
    if facts.slot_wal_keep_mb >= 0 {
        findings.push(
            Finding::warning(
                "publisher: max_slot_wal_keep_size",
                format!(
                    "publisher has max_slot_wal_keep_size = {} MB",
                    facts.slot_wal_keep_mb
                ),
                "Set it as high as the publisher's disk space allows.",
            )
            .detail("A producer that falls further behind loses its slot."),
        );
    }
    if facts.idle_slot_timeout > 0 {
        findings.push(
            Finding::warning(
                "publisher: idle_replication_slot_timeout",
                format!(
                    "publisher has idle_replication_slot_timeout = {} s",
                    facts.idle_slot_timeout
                ),
                "Set it to 0, or longer than the longest expected producer outage.",
            )
            .detail("The slot is invalidated if the producer is down for longer."),
        );
    }
    findings
}

async fn publication_findings(sql: &Sql, facts: &Facts, config: &ProducerConfig) -> Vec<Finding> {
    const SUBJECT: &str = "publisher: publication";
    let names = &config.publisher.publications;
    let stop = match publication::existing(sql, facts, names).await {
        Ok(found) => publication::unpublished(names, &found),
        Err(error) => Some(error::stop(&error)),
    };
    let stop = match stop {
        Some(stop) => Some(stop),
        None => match publication::contradictory(sql, names).await {
            Ok(stop) => stop,
            // So it would be with each question that follows.
            Err(error) => return vec![Finding::error(SUBJECT, error::stop(&error))],
        },
    };
    let mut findings = vec![Finding::of(SUBJECT, stop)];
    let partitioned = match facts.major() {
        14 => publication::partitioned(sql, names).await,
        _ => Ok(Vec::new()),
    };
    let warnings = [
        (&PARTITIONED, partitioned),
        (&FOLDED, publication::folded(sql, names).await),
        (
            &HASHED_ON_ENUM,
            publication::hashed_on_enum(sql, names).await,
        ),
        (&FILTERED, publication::filtered(sql, names).await),
        (&UNIDENTIFIED, publication::unidentified(sql, names).await),
        (
            &IDENTIFIED_BY_HIDDEN,
            publication::identified_by_hidden(sql, names).await,
        ),
        (
            &IDENTIFIED_OTHERWISE,
            publication::identified_otherwise(sql, names).await,
        ),
    ];
    for (warning, tables) in warnings {
        let failed = |error| Some(Finding::error(warning.subject, error::stop(&error)));
        findings.extend(warning.of(sql, tables).await.unwrap_or_else(failed));
    }
    findings
}

/// Warnings about the tables in `publications` whose UPDATE and DELETE the publisher refuses,
/// because they have no usable replica identity. `check` reports them too.
pub async fn identity_findings(sql: &Sql, publications: &[String]) -> Result<Vec<Finding>, Error> {
    let without = publication::unidentified(sql, publications).await;
    let hidden = publication::identified_by_hidden(sql, publications).await;
    let without = UNIDENTIFIED.of(sql, without).await?;
    let hidden = IDENTIFIED_BY_HIDDEN.of(sql, hidden).await?;
    Ok(without.into_iter().chain(hidden).collect())
}

/// The text of a warning about some published tables.
struct TableWarning {
    subject: &'static str,
    /// What the tables' names stand behind.
    message: &'static str,
    detail: &'static str,
    hint: &'static str,
    /// Whether REPLICA IDENTITY FULL fixes it.
    needs_full_identity: bool,
}

/// Partitions that a walsender of 14 may say nothing of.
const PARTITIONED: TableWarning = TableWarning {
    subject: "publisher: partitions",
    message: "published tables are partitioned",
    detail: "If a table with replicated rows is attached as a partition, PostgreSQL 14 stops \
             sending its changes until the producer is restarted.",
    hint: "Stop the producer before ATTACH PARTITION and start it afterwards, or use PostgreSQL \
           15 or newer.",
    needs_full_identity: false,
};

/// Partitions that cannot be truncated alone.
const FOLDED: TableWarning = TableWarning {
    subject: "publisher: TRUNCATE of partitions",
    message: "partitioned tables are published under their own name",
    detail: "PostgreSQL does not send a TRUNCATE of one of their partitions. walbraid then \
             copies the whole table again, and can miss a TRUNCATE that a rewrite follows.",
    hint: "DELETE the rows, or set publish_via_partition_root to false.",
    needs_full_identity: false,
};

const HASHED_ON_ENUM: TableWarning = TableWarning {
    subject: "publisher: hash partitions",
    message: "tables that are hash-partitioned on an enum are published by partition",
    detail: "An enum is hashed by the OIDs of its values, which differ between servers. The \
             subscriber's partition of the same name can refuse the rows.",
    hint: "Publish the partitioned table with publish_via_partition_root = true.",
    needs_full_identity: false,
};

/// Row filters that a value stored apart may pass by.
const FILTERED: TableWarning = TableWarning {
    subject: "publisher: row filters",
    message: "tables with a row filter may hold large values",
    detail: "If an UPDATE moves a row into the filter without changing a TOASTed value, the \
             publisher omits that value and the stream stops with an error.",
    hint: "Publish the tables without a filter, or set REPLICA IDENTITY FULL.",
    needs_full_identity: true,
};

const UNIDENTIFIED: TableWarning = TableWarning {
    subject: "publisher: replica identity",
    message: "published tables have no replica identity",
    detail: "The publisher refuses UPDATE and DELETE on them while they are published.",
    hint: "Add a primary key. If that is not possible, set REPLICA IDENTITY FULL, which writes \
           more WAL. On PostgreSQL 18, a table with a generated column needs REPLICA IDENTITY \
           USING INDEX instead, or that column must be published.",
    needs_full_identity: true,
};

const IDENTIFIED_BY_HIDDEN: TableWarning = TableWarning {
    subject: "publisher: replica identity",
    message: "published tables have columns in their replica identity that are not published",
    detail: "The publisher refuses UPDATE and DELETE on them while they are published. \
             PostgreSQL 17 and older allow them if the column is generated, but rows that differ \
             only in that column cannot be distinguished.",
    hint: "Publish these columns (for stored generated columns on PostgreSQL 18 and newer, set \
           publish_generated_columns = stored), or use an index on other columns as the replica \
           identity.",
    needs_full_identity: false,
};

const IDENTIFIED_OTHERWISE: TableWarning = TableWarning {
    subject: "publisher: replica identity",
    message: "partitions have a different replica identity from their root",
    detail: "Their changes are published under the root's name, but with the partition's \
             identity columns. An UPDATE or DELETE may stop the stream unless both sides share a \
             key.",
    hint: "ALTER TABLE … REPLICA IDENTITY on the root does not affect existing partitions. Run \
           it on each partition.",
    needs_full_identity: false,
};

impl TableWarning {
    async fn of(
        &self,
        sql: &Sql,
        tables: Result<Vec<String>, Error>,
    ) -> Result<Option<Finding>, Error> {
        let tables = tables?;
        if tables.is_empty() {
            return Ok(None);
        }
        let message = format!("{}: {}", self.message, tables.join(", "));
        let mut finding = Finding::warning(self.subject, message, self.hint).detail(self.detail);
        if self.needs_full_identity {
            for table in catalog::with_partitions(sql, &tables).await? {
                finding = finding.sql(format!("ALTER TABLE {table} REPLICA IDENTITY FULL"));
            }
        }
        Ok(Some(finding))
    }
}

async fn slot_findings(
    (primary, sql): (&Sql, &Sql),
    facts: &Facts,
    config: &ProducerConfig,
) -> Vec<Finding> {
    let name = &config.publisher.slot;
    match slot::inspect(sql, name).await {
        Ok(Some(slot)) => {
            let asked = &config.publisher;
            // Where it is asked for, the options are refused already.
            let is_at_prepare = slot.two_phase == Some(true) && !asked.two_phase;
            let stop = slot::unfit(Some(&slot), name, &facts.database)
                .or_else(|| facts::blind_to_origins(facts, asked, is_at_prepare));
            let mut findings = vec![CheckId::Slot.report(stop)];
            let is_to_be_switched = asked.two_phase && slot.two_phase == Some(false);
            if is_to_be_switched && two_phase::is_forgotten(&slot, facts.major()) {
                let (message, detail, hint) = two_phase::not_switched(name);
                let subject = "publisher: two-phase transactions";
                findings.push(Finding::warning(subject, message, hint).detail(detail));
            }
            findings
        }
        Ok(None) => {
            let misplaced = explain_misplaced_slot(primary, &config.publisher).await;
            vec![CheckId::Slot.report(misplaced.or_else(|| slot::no_room(facts)))]
        }
        Err(error) => vec![CheckId::Slot.report(error::stop(&error))],
    }
}

/// Checks the connection to Kafka and the topic.
pub async fn kafka_findings(config: &ProducerConfig) -> Vec<Finding> {
    let (kafka, limits) = (&config.kafka, &config.limits);
    let found = match topic::inspect(kafka).await {
        Ok(found) => found,
        Err(stop) => return vec![CheckId::KafkaConnection.report(stop)],
    };
    let mut findings = vec![CheckId::KafkaConnection.report(None)];
    findings.extend(topic::check(found.as_ref(), kafka, limits));
    findings.extend(Box::pin(distance::check(found.as_ref(), kafka, limits)).await);
    if let Some(found) = found {
        if found.cleanup_policy.is_none() {
            findings.retain(|one| one.check != Some(CheckId::Topic) || one.stop().is_some());
            findings.push(CheckId::Topic.report(hidden_settings(&kafka.topic)));
        }
        // Reading is a privilege of its own, which the producer needs to find its position.
        findings.push(CheckId::LaneReading.report(reader::inspect(kafka).await.err()));
    }
    findings
}

fn hidden_settings(topic: &str) -> Stop {
    let message = format!("cannot read the configuration of topic \"{topic}\"");
    Stop::new(StopKind::KafkaAuthorization, message)
        .detail(
            "Its cleanup.policy, retention and max.message.bytes were not checked. A compacted \
             topic loses transactions.",
        )
        .hint("Grant the Kafka user DESCRIBE_CONFIGS on the topic.")
}

/// Why the registry cannot be used, if it cannot.
pub async fn registry(config: &ProducerConfig) -> Option<Stop> {
    reach_registry(config).await.err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_that_forgets_tables_is_older_than_its_majors_fix() {
        let check = |version_number, expected| {
            assert_eq!(forgets_added(version_number), expected, "{version_number}");
        };
        check(140_017, true);
        check(140_018, false);
        check(170_004, true);
        check(170_010, false);
        check(180_000, false);
    }
}
