//! Recognizes a switch that has no record on this stream's subscriber.
//!
//! A finished switch has removed the stream, and is known only by the reverse stream's slot or by
//! the closed publisher. The switch that creates a reverse stream has its record on the publisher.

use std::time::Duration;

use tokio_postgres::Client;
use walbraid_producer::source::slot;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::streams;
use walbraid_subscriber::store::switches::SwitchPhase;

use super::{APPLICATION, UnfinishedSwitch};
use crate::config::Config;
use crate::config::draft::reverse_name;
use crate::session::{self, OrStop};
use crate::text::shell_word;
use crate::write_gate;

/// A command that does not need the publisher waits this long for it.
const PUBLISHER_PATIENCE: Duration = Duration::from_secs(2);

/// The traces of switches on a stream's publisher.
#[derive(Default)]
pub(super) struct PublisherTraces {
    /// The switch that creates this stream as its reverse stream.
    opposite: Option<UnfinishedSwitch>,
    /// Whether a switch of this stream has closed the database.
    pub(super) is_closed: bool,
    /// The configuration file of the reverse stream.
    reverse_file: Option<String>,
}

impl PublisherTraces {
    /// `None` if the publisher does not answer in time.
    pub(super) async fn read(config: &Config) -> Option<Self> {
        let read = Box::pin(async {
            let publisher = session::publisher(config, APPLICATION).await?;
            Self::query(config, &publisher).await
        });
        let traces = tokio::time::timeout(PUBLISHER_PATIENCE, read).await;
        traces.ok()?.ok()
    }

    pub(super) async fn query(config: &Config, publisher: &Client) -> Result<Self, Stop> {
        let closure = write_gate::query_closure(publisher).await;
        let closure = closure.or_stop("publisher")?;
        let reverse = reverse_name(&config.stream);
        Ok(Self {
            opposite: UnfinishedSwitch::read_opposite(config, publisher).await?,
            is_closed: closure.is_some_and(|closure| closure.stream == config.stream),
            reverse_file: streams::read_reversal_file(publisher, &reverse).await?,
        })
    }

    /// A reverse stream that was only prepared may be removed.
    pub(super) fn refuse_opposite(&self, command: &str) -> Result<(), Stop> {
        match &self.opposite {
            Some(switch) if switch.is_running || switch.phase != SwitchPhase::Preparing => {
                Err(switch.refuse(command).hint(switch.advise_opposite()))
            }
            _ => Ok(()),
        }
    }

    /// The error for a reverse stream that its switch has yet to complete.
    fn describe_opposite(&self) -> Option<Stop> {
        let switch = self.opposite.as_ref()?;
        let mut stop = switch.to_stop().hint(switch.advise_opposite());
        stop.kind = StopKind::NotSetUp;
        Some(stop)
    }
}

pub(super) async fn has_rows(config: &Config, subscriber: &Client) -> Result<bool, Stop> {
    Ok(streams::find_if_installed(subscriber, &config.stream)
        .await?
        .is_some())
}

/// Whether the subscriber has the slot of a reverse stream. The other direction of a two-way stream
/// replaces nothing.
pub(crate) async fn has_opposite_slot(config: &Config, subscriber: &Client) -> Result<bool, Stop> {
    let opposite = reverse_name(&config.producer.publisher.slot);
    let found = slot::inspect(subscriber, &opposite).await;
    Ok(found.or_stop("subscriber")?.is_some() && !config.consumer_options.may_be_two_way())
}

/// For a stream without rows on its subscriber: the error that says what has replaced it.
pub(crate) async fn find_replacement(config: &Config, subscriber: &Client) -> Option<Stop> {
    let traces = PublisherTraces::read(config).await.unwrap_or_default();
    describe_replacement(config, subscriber, traces).await
}

/// Why the stream is not set up, if a switch or a reversal is the reason. `setup` would do harm.
pub(crate) async fn explain_absence(config: &Config, subscriber: &Client) -> Option<Stop> {
    let traces = PublisherTraces::read(config).await.unwrap_or_default();
    if let Some(stop) = traces.describe_opposite() {
        return Some(stop);
    }
    describe_replacement(config, subscriber, traces).await
}

/// Replaces the error of a process whose stream is not set up, as [`explain_absence`] does.
pub async fn explain_error(config: &Config, stop: Stop) -> Stop {
    if stop.kind == StopKind::NotSetUp
        && let Ok(subscriber) = session::subscriber(config, APPLICATION).await
        && let Some(reason) = explain_absence(config, &subscriber).await
    {
        return reason;
    }
    stop
}

/// Replaces the error of a producer that was started before a switch has completed its stream.
pub async fn explain_producer_error(config: &Config, stop: Stop) -> Stop {
    if stop.kind == StopKind::NotSetUp
        && let Some(traces) = PublisherTraces::read(config).await
        && let Some(reason) = traces.describe_opposite()
    {
        return reason;
    }
    stop
}

/// Whether a switch has closed the publisher and removed the stream.
pub async fn is_switched(config: &Config) -> bool {
    let traces = PublisherTraces::read(config).await;
    if traces.is_some_and(|traces| traces.is_closed)
        && let Ok(subscriber) = session::subscriber(config, APPLICATION).await
    {
        return matches!(has_rows(config, &subscriber).await, Ok(false));
    }
    false
}

async fn describe_replacement(
    config: &Config,
    subscriber: &Client,
    traces: PublisherTraces,
) -> Option<Stop> {
    if traces.opposite.is_some() || has_rows(config, subscriber).await.ok()? {
        return None;
    }
    if !has_opposite_slot(config, subscriber).await.ok()? {
        return traces.is_closed.then(|| describe_switched(config));
    }
    let (stream, reverse) = (&config.stream, reverse_name(&config.stream));
    let hint = match traces.reverse_file {
        Some(file) => format!(
            "Use that stream's configuration file, as in `walbraid --config {} status`.",
            shell_word(&file)
        ),
        None => "Use the configuration file that --reverse wrote. By default, its name ends in \
                 \".reverse.toml\"."
            .to_owned(),
    };
    let stop = Stop::new(
        StopKind::NotSetUp,
        format!("stream \"{stream}\" has been reversed"),
    );
    let detail = format!(
        "Its subscriber takes the writes now, and stream \"{reverse}\" replicates the other way."
    );
    Some(stop.detail(detail).hint(hint))
}

/// The error for a stream that was switched without a reverse stream.
pub(super) fn describe_switched(config: &Config) -> Stop {
    let message = format!("stream \"{}\" has been switched and removed", config.stream);
    Stop::new(StopKind::NotSetUp, message)
        .detail("Its subscriber takes the writes now, and its publisher is closed to writes.")
        .hint("Nothing is left to run. To reopen the publisher, run \"walbraid teardown\".")
}
