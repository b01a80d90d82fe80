//! Reads the facts that decide a stream's phase.
//!
//! The subscriber answers for a stream that it has. The publisher and Kafka are asked only if their
//! answer can change the command's admission or advice.
//!
//! Releases before schema version 7 left no record of a removed stream. Its end is inferred here,
//! from the reverse stream's slot and from the closed publisher.

use std::time::Duration;

use tokio::sync::OnceCell;
use walbraid_producer::source::slot;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::streams::{self, StreamEnd};
use walbraid_subscriber::store::{ended_streams, schema};

use super::admission::StreamCommand;
use super::phase::{StoredStream, StreamEnding, StreamFact, StreamFacts, StreamPhase};
use super::switch::UnfinishedSwitch;
use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::subscriber::unknown_stream;
use crate::servers::write_gate::departure::DepartureMark;
use crate::servers::write_gate::read_closure;
use crate::stream::export::read_seal;
use crate::stream::pending_clone::{AwaitedClone, has_cloned_rows};

const APPLICATION: &str = "walbraid";

/// How long a server gets if the command is refused without its answer.
const DECISIVE_PATIENCE: Duration = Duration::from_secs(60);

/// One command's question about the phase.
pub(crate) struct PhaseInquiry<'a> {
    config: &'a Config,
    command: StreamCommand,
    borrowed_publisher: Option<&'a Session>,
    own_publisher: OnceCell<Session>,
}

impl<'a> PhaseInquiry<'a> {
    pub(crate) fn new(config: &'a Config, command: StreamCommand) -> Self {
        Self {
            config,
            command,
            borrowed_publisher: None,
            own_publisher: OnceCell::new(),
        }
    }

    /// Uses the caller's session with the publisher.
    pub(crate) fn with_publisher(mut self, publisher: &'a Session) -> Self {
        self.borrowed_publisher = Some(publisher);
        self
    }

    pub(super) async fn connect_subscriber(&self) -> Result<Session, Stop> {
        let connection = Box::pin(session::subscriber(self.config, APPLICATION));
        self.ask("subscriber", connection).await
    }

    /// Reads the phase for a caller that has no session with the subscriber.
    pub(crate) async fn connect_and_read(&self) -> StreamPhase {
        let subscriber = self.connect_subscriber().await;
        self.read(subscriber.as_ref()).await
    }

    /// Reads the phase. `subscriber` is the caller's session, or the reason why it has none.
    pub(crate) async fn read(&self, subscriber: Result<&Session, &Stop>) -> StreamPhase {
        StreamPhase::decide(Box::pin(self.read_facts(subscriber)).await)
    }

    /// Whether a cutover has ended the stream, for a producer. Its host may not reach the
    /// subscriber, and an export may have none. The publisher and the export's seal then decide.
    pub(super) async fn has_stream_ended(&self) -> Result<bool, Stop> {
        if self.config.sides.subscriber {
            let phase = self.connect_and_read().await;
            if !matches!(phase, StreamPhase::Unknown(..)) {
                return Ok(phase.finishes(StreamCommand::Run));
            }
        }
        let publisher = self.connect_publisher().await?;
        let is_closed = self.is_closed_by_switch(publisher).await?;
        let mark = DepartureMark::read(publisher).await?;
        if is_closed || mark.is_some_and(|mark| mark.stream == self.config.stream) {
            return Ok(true);
        }
        let reverse = reverse_name(&self.config.stream);
        let file = streams::read_reversal_file(publisher, &reverse).await?;
        let is_reversed = file.is_some()
            && !streams::is_prepared_reversal(publisher, &reverse).await?
            && streams::read_end(publisher, &reverse).await?.is_none();
        Ok(is_reversed || read_seal(self.config).await?.is_some())
    }

    /// Whether this stream's switch keeps the publisher closed to writes.
    async fn is_closed_by_switch(&self, publisher: &Session) -> Result<bool, Stop> {
        let closure = read_closure(publisher).await?;
        Ok(closure.is_some_and(|closure| closure.stream == self.config.stream))
    }

    async fn read_facts(&self, subscriber: Result<&Session, &Stop>) -> StreamFacts {
        let config = self.config;
        let stored = match subscriber {
            Ok(subscriber) => self.ask_subscriber(subscriber).await,
            Err(cause) => Err(cause.clone()),
        };
        let mut facts = stored.unwrap_or_else(|cause| StreamFacts {
            stream: StreamFact::Unknown(cause),
            ..StreamFacts::default()
        });
        if config.sides.publisher && self.needs_publisher(&facts) {
            let question = Box::pin(self.ask_publisher(&mut facts));
            facts.creating_switch = self.ask("publisher", question).await.into();
        }
        if self.needs_roster(&facts) {
            let question = Box::pin(AwaitedClone::read(config));
            facts.awaited_clone = self.ask("Kafka", question).await.into();
        }
        if let Ok(subscriber) = subscriber
            && self.needs_comparison(&facts)
        {
            let question = Box::pin(async {
                let publisher = self.connect_publisher().await?;
                Ok(has_cloned_rows(config, publisher, subscriber)
                    .await?
                    .then_some(()))
            });
            facts.cloned_rows = self.ask("publisher", question).await.into();
        }
        facts
    }

    /// A command that goes on without the subscriber's answer does not wait long for it.
    async fn ask_subscriber(&self, subscriber: &Session) -> Result<StreamFacts, Stop> {
        let question = Box::pin(read_stored_facts(self.config, subscriber));
        if self.command.tolerates_unknown() {
            self.ask("subscriber", question).await
        } else {
            question.await
        }
    }

    fn needs_publisher(&self, facts: &StreamFacts) -> bool {
        match (&facts.stream, &facts.ending) {
            (StreamFact::Present(_), Some(ending)) => ending.has_reverse_slot,
            (StreamFact::Present(stream), None) => {
                stream.is_reversal && (!stream.is_ready || self.command.creates_or_removes())
            }
            (StreamFact::Absent, _) => true,
            (StreamFact::Unknown(_), _) => self.command == StreamCommand::Produce,
        }
    }

    fn needs_roster(&self, facts: &StreamFacts) -> bool {
        match (self.command, &facts.stream) {
            // Another subscriber may join while a clone is awaited.
            (
                StreamCommand::Setup | StreamCommand::SetupForClone | StreamCommand::ApplySchema,
                _,
            ) => false,
            (
                StreamCommand::Produce | StreamCommand::Consume | StreamCommand::Run,
                StreamFact::Unknown(_),
            ) => false,
            (_, StreamFact::Present(stream)) => stream.has_other_topic,
            (StreamCommand::Teardown { .. }, _) => true,
            _ => facts.ending.is_none(),
        }
    }

    /// Whether to look for a clone's rows. `setup` does that itself, because its options decide. A
    /// subscriber under another stream name, or a copy of one, cannot join as a clone.
    fn needs_comparison(&self, facts: &StreamFacts) -> bool {
        use StreamCommand::{ApplySchema, Setup, SetupForClone, Teardown};
        self.config.sides.publisher
            && !matches!(
                self.command,
                Setup | SetupForClone | ApplySchema | Teardown { .. }
            )
            && matches!(facts.stream, StreamFact::Absent)
            && matches!(facts.creating_switch, StreamFact::Absent)
            && !matches!(facts.awaited_clone, StreamFact::Present(_))
            && facts.ending.is_none()
            && facts.absence.suggestion.is_none()
    }

    async fn ask<T>(
        &self,
        server: &str,
        question: impl Future<Output = Result<T, Stop>>,
    ) -> Result<T, Stop> {
        let expects_loss = self.command == StreamCommand::Teardown { without_slot: true };
        let patience = if self.command.creates_or_removes() && !expects_loss {
            DECISIVE_PATIENCE
        } else {
            PATIENCE
        };
        let answer = tokio::time::timeout(patience, question).await;
        answer.map_err(|_| session::describe_silence(server, patience))?
    }

    async fn connect_publisher(&self) -> Result<&Session, Stop> {
        let connect = || session::publisher(self.config, APPLICATION);
        match self.borrowed_publisher {
            Some(publisher) => Ok(publisher),
            None => self.own_publisher.get_or_try_init(connect).await,
        }
    }

    /// Completes the stream's ending, and returns the switch that creates the stream.
    async fn ask_publisher(
        &self,
        facts: &mut StreamFacts,
    ) -> Result<Option<UnfinishedSwitch>, Stop> {
        let publisher = self.connect_publisher().await?;
        let stream = &self.config.stream;
        let reverse = reverse_name(stream);
        let is_closed = self.is_closed_by_switch(publisher).await?;
        if matches!(facts.stream, StreamFact::Absent) {
            // A clone inherits the record of an earlier move to its publisher.
            if facts.ending.is_some() && ended_streams::is_readable(publisher).await? {
                let original = ended_streams::read(publisher, stream).await?;
                facts
                    .ending
                    .take_if(|ending| Some(&ending.record) == original.as_ref());
            }
            if is_closed {
                let switched = StreamEnding::infer(StreamEnd::Switched);
                facts.ending.get_or_insert(switched).record.end = StreamEnd::Switched;
            }
        }
        if let Some(ending) = &mut facts.ending {
            ending.is_publisher_closed = is_closed;
            ending.reverse_file = streams::read_reversal_file(publisher, &reverse).await?;
        }
        UnfinishedSwitch::read(publisher, &reverse, &self.config.producer.publisher.slot).await
    }
}

/// The phase as far as the subscriber knows it, which is enough for a stream that is set up there.
pub(crate) async fn read_stored_phase(
    config: &Config,
    subscriber: &Session,
) -> Result<StreamPhase, Stop> {
    let facts = Box::pin(read_stored_facts(config, subscriber)).await?;
    Ok(StreamPhase::decide(facts))
}

async fn read_stored_facts(config: &Config, subscriber: &Session) -> Result<StreamFacts, Stop> {
    let name = &config.stream;
    let mut facts = StreamFacts::default();
    let mut record = None;
    facts.absence.has_schema = schema::is_installed(subscriber).await?;
    if facts.absence.has_schema {
        // In this order, a stream that is removed meanwhile is absent and has its record.
        record = streams::read_end_record(subscriber, name).await?;
        let end = record.as_ref().map(|record| record.end);
        facts.stream = match read_row(config, subscriber, end).await? {
            Some(stream) => StreamFact::Present(stream),
            None => {
                record = ended_streams::read(subscriber, name).await?;
                StreamFact::Absent
            }
        };
    }
    let is_absent = matches!(facts.stream, StreamFact::Absent);
    facts.ending = record.map(StreamEnding::new);
    if (is_absent || facts.ending.is_some()) && has_reverse_slot(config, subscriber).await? {
        let reversed = StreamEnding::infer(StreamEnd::Reversed);
        let ending = facts.ending.get_or_insert(reversed);
        ending.has_reverse_slot = true;
        ending.record.successor = Some(reverse_name(name));
    }
    if is_absent {
        if facts.absence.has_schema {
            facts.absence.suggestion = unknown_stream::suggestion(config, subscriber).await;
        }
        let closure = read_closure(subscriber).await?;
        let closure = closure.filter(|closure| closure.stream == reverse_name(name));
        facts.absence.closure = closure.map(|closure| closure.describe("subscriber"));
    }
    Ok(facts)
}

async fn read_row(
    config: &Config,
    subscriber: &Session,
    end: Option<StreamEnd>,
) -> Result<Option<StoredStream>, Stop> {
    let name = &config.stream;
    let slot = reverse_name(&config.producer.publisher.slot);
    let mut switch = UnfinishedSwitch::read(subscriber, name, &slot).await?;
    if let Some(switch) = &mut switch {
        switch.has_released_processes = end == Some(StreamEnd::Switched);
    }
    let Some((stream, is_ready)) = streams::find_any(subscriber, name).await? else {
        return Ok(None);
    };
    // A user may set a stream up from the reverse file, so an unfinished one's name proves nothing.
    let is_reversal = if is_ready {
        streams::is_reversal(subscriber, name).await?
    } else {
        streams::is_prepared_reversal(subscriber, name).await?
    };
    Ok(Some(StoredStream {
        is_ready,
        is_reversal,
        has_other_topic: stream.topic != config.producer.kafka.topic,
        switch,
    }))
}

/// Whether the subscriber has the slot of a reverse stream. The other direction of a two-way stream
/// replaces nothing.
pub(crate) async fn has_reverse_slot(config: &Config, subscriber: &Session) -> Result<bool, Stop> {
    let name = reverse_name(&config.producer.publisher.slot);
    let found = slot::inspect(subscriber, &name)
        .await
        .or_stop("subscriber")?;
    Ok(found.is_some() && !config.consumer.replication.may_be_two_way())
}
