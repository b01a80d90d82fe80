//! Looks in the topic for transactions that changed a replicated table or the schema.
//!
//! Logical messages, excluded tables, and other tenants' schema changes and prepared transactions
//! also move a stream's progress. They are no writes.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use walbraid_reader::log::transactions::{Piece, Start, TransactionReader};
use walbraid_schemas::avro::names::OWN_SCHEMA;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{LinkKind, Lsn, Stop, StopKind};
use walbraid_subscriber::database::extensions::list_scheduler_tables;

use crate::config::Config;
use crate::servers::session::{OrStop, Session};
use crate::servers::startup::refusal::PATIENCE;

const POLL: Duration = Duration::from_millis(2);

/// Tells the writes among a sequence of links.
#[derive(Default)]
struct WriteRule {
    /// The ends of the prepared transactions that were seen to have no replicated change.
    harmless_prepares: BTreeSet<Lsn>,
}

impl WriteRule {
    /// The object that a part changes. `table` is the first replicated table that it names.
    fn find_changed(
        &mut self,
        kind: LinkKind,
        table: Option<String>,
        (prepare_end_lsn, end_lsn): (Lsn, Lsn),
    ) -> Option<String> {
        match kind {
            _ if table.is_some() => table,
            LinkKind::Ddl => Some("the schema".to_owned()),
            LinkKind::Prepare => {
                self.harmless_prepares.insert(end_lsn);
                None
            }
            // An empty prepared transaction is not in the topic, and its commit names none.
            LinkKind::CommitPrepared
                if !prepare_end_lsn.is_invalid()
                    && !self.harmless_prepares.contains(&prepare_end_lsn) =>
            {
                Some("rows with COMMIT PREPARED".to_owned())
            }
            _ => None,
        }
    }
}

/// A part of a transaction that is a write.
struct TopicWrite {
    description: String,
    /// The replicated tables that it changed. Empty if they are unknown.
    tables: Vec<TableName>,
}

/// A reader that follows the topic. It cannot be used after an error or a cancellation.
pub(in crate::command::cutover) struct TopicWatch {
    reader: TransactionReader,
    scheduler_tables: Vec<TableName>,
}

impl TopicWatch {
    pub(in crate::command::cutover) async fn open(
        config: &Config,
        subscriber: &Session,
        start: Start,
    ) -> Result<Self, Stop> {
        let reader = Box::pin(TransactionReader::open(&config.consumer.kafka, start, true)).await?;
        let reader = reader.ok_or_else(|| {
            let message = format!("topic \"{}\" has no records", config.consumer.kafka.topic);
            Stop::new(StopKind::PipelineStopped, message).hint("Start the producer.")
        })?;
        let scheduler_tables = list_scheduler_tables(subscriber)
            .await
            .or_stop("subscriber")?;
        Ok(Self {
            reader,
            scheduler_tables,
        })
    }

    /// Reads up to `until`, which the topic must have reached. Describes the first write among the
    /// links that `is_late` selects.
    pub(in crate::command::cutover) async fn find_write(
        &mut self,
        config: &Config,
        until: Lsn,
        is_late: impl Fn(&Piece) -> bool,
    ) -> Result<Option<String>, Stop> {
        let mut rule = WriteRule::default();
        let write = self.read_write(config, until, &is_late, &mut rule).await?;
        Ok(write.map(|one| one.description))
    }

    /// Like [`Self::find_write`], but goes on to collect the tables of all such writes. They are
    /// `None` if one write does not name its tables.
    pub(in crate::command::cutover) async fn collect_writes(
        &mut self,
        config: &Config,
        until: Lsn,
        is_late: impl Fn(&Piece) -> bool,
    ) -> Result<(Option<String>, Option<BTreeSet<TableName>>), Stop> {
        let (mut rule, mut first, mut tables) = (WriteRule::default(), None, BTreeSet::new());
        while let Some(write) = self.read_write(config, until, &is_late, &mut rule).await? {
            first = first.or(Some(write.description));
            if write.tables.is_empty() {
                return Ok((first, None));
            }
            tables.extend(write.tables);
        }
        Ok((first, Some(tables)))
    }

    async fn read_write(
        &mut self,
        config: &Config,
        until: Lsn,
        is_late: &impl Fn(&Piece) -> bool,
        rule: &mut WriteRule,
    ) -> Result<Option<TopicWrite>, Stop> {
        while let Some(piece) = self.read_piece(config, until).await? {
            if !is_late(&piece) {
                continue;
            }
            let mut tables = self.list_replicated(config, &piece);
            let table = (tables.first()).map(|one| quote::readable(&one.schema, &one.name));
            let ends = (piece.part.prepare_end_lsn, piece.end_lsn);
            if let Some(changed) = rule.find_changed(piece.part.kind, table, ends) {
                // A PREPARE that cannot be read counts as a write.
                if piece.part.kind == LinkKind::CommitPrepared
                    && tables.is_empty()
                    && let Ok(true) =
                        Box::pin(self.is_harmless_prepare(config, piece.part.prepare_end_lsn)).await
                {
                    continue;
                }
                if piece.part.kind == LinkKind::Ddl {
                    tables.clear();
                }
                let lsn = piece.part.commit_lsn;
                return Ok(Some(TopicWrite {
                    description: format!("a transaction changed {changed} at {lsn}"),
                    tables,
                }));
            }
        }
        Ok(None)
    }

    fn list_replicated(&self, config: &Config, piece: &Piece) -> Vec<TableName> {
        let options = &config.consumer.replication;
        (piece.tables.iter())
            .map(|one| TableName::new(one.schema.as_str(), one.name.as_str()))
            .map(|name| OnPublisher::new(name).rename(config.schema_map()))
            .filter(|one| one.schema != OWN_SCHEMA && !options.excludes(&one.schema, &one.name))
            .filter(|one| !self.scheduler_tables.contains(one))
            .collect()
    }

    /// Whether the PREPARE that ends at this LSN has no replicated change. It can precede the start
    /// of the watch, so another reader looks for it.
    async fn is_harmless_prepare(&self, config: &Config, end_lsn: Lsn) -> Result<bool, Stop> {
        let start = Start::After(Lsn(end_lsn.0.saturating_sub(1)));
        let opened = TransactionReader::open(&config.consumer.kafka, start, true);
        let Some(reader) = opened.await? else {
            return Ok(false);
        };
        let mut earlier = Self {
            reader,
            scheduler_tables: Vec::new(),
        };
        while let Some(piece) = earlier.read_piece(config, end_lsn).await? {
            if piece.part.kind != LinkKind::Prepare
                || !self.list_replicated(config, &piece).is_empty()
            {
                break;
            }
            if piece.part.last {
                return Ok(piece.end_lsn == end_lsn);
            }
        }
        Ok(false)
    }

    /// The next piece, or `None` once everything up to `until` has been read. A piece from after
    /// `until` may come first.
    async fn read_piece(&mut self, config: &Config, until: Lsn) -> Result<Option<Piece>, Stop> {
        let (mut covered, mut deadline) = (self.reader.covered_lsn(), Instant::now() + PATIENCE);
        while covered < until {
            if let Some(piece) = Box::pin(self.reader.poll_piece()).await? {
                return Ok(Some(piece));
            } else if self.reader.covered_lsn() > covered {
                (covered, deadline) = (self.reader.covered_lsn(), Instant::now() + PATIENCE);
            } else if Instant::now() < deadline {
                tokio::time::sleep(POLL).await;
            } else {
                let topic = &config.consumer.kafka.topic;
                let message = format!("could not read topic \"{topic}\" up to {until}");
                return Err(Stop::new(StopKind::KafkaUnreachable, message)
                    .detail("It is unknown whether the publisher has taken writes.")
                    .hint("Check Kafka and the producer, and repeat the command."));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_schema_changes_and_the_commit_of_prepared_rows_are_writes() {
        use LinkKind::{CommitPrepared, Ddl, Message, Prepare, RollbackPrepared, Transaction};
        let mut rule = WriteRule::default();
        // The kind, its table, the end of its PREPARE, its own end, and whether it is a write.
        for (kind, table, prepare_end, end, expected) in [
            (Transaction, Some("t"), 0, 10, true),
            (Transaction, None, 0, 20, false),
            (Message, None, 0, 30, false),
            (Ddl, None, 0, 40, true),
            (Prepare, Some("t"), 0, 50, true),
            (Prepare, None, 0, 60, false),
            (CommitPrepared, None, 50, 70, true),
            (CommitPrepared, None, 60, 80, false),
            (CommitPrepared, None, 0, 90, false),
            (CommitPrepared, None, 5, 100, true),
            (RollbackPrepared, None, 6, 110, false),
        ] {
            let ends = (Lsn(prepare_end), Lsn(end));
            let changed = rule.find_changed(kind, table.map(str::to_owned), ends);
            assert_eq!(changed.is_some(), expected, "{kind:?} at {end}");
        }
    }
}
