//! Decides whether a stream's backlog concerns only a server that the clients have left.
//!
//! A reverse stream always has a backlog while the application writes. Discarding it loses nothing,
//! because the live server has those rows. The same holds for a stream that a cutover has ended:
//! its subscriber has got everything, and may apply nothing more.

use walbraid_schemas::Stop;
use walbraid_subscriber::store::streams::{self, Stream};

use super::refuse_other_publisher;
use crate::config::Config;
use crate::operator::options::TeardownArgs;
use crate::servers::session::{self, Session};
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::write_gate::departure::DepartureMark;
use crate::servers::write_gate::read_closure;
use crate::stream::lifecycle::read_stored_phase;

/// The stream's part in a move of the clients.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum StreamRole {
    /// Its subscriber may be meant to get every row. That includes a promoted one.
    Ordinary,
    /// A cutover has created it, and it still applies to the server that was left.
    WayBack,
    /// A cutover has drained it, and has moved the clients to its subscriber.
    HandedOver,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum PublisherState {
    HasClients,
    /// It is closed to writes, or has the mark that its clients have left.
    Left,
    /// It is lost, does not answer, or is another server.
    Unknown,
}

/// Whether the teardown may discard the subscriber's backlog without a question.
pub(super) async fn is_backlog_spare(
    config: &Config,
    options: &TeardownArgs,
    subscriber: &Session,
    stream: &Stream,
) -> Result<bool, Stop> {
    let phase = read_stored_phase(config, subscriber).await?;
    let role = if phase.find_lasting_end().is_some() {
        StreamRole::HandedOver
    } else if !phase.is_fenced() && streams::is_reversal(subscriber, &stream.name).await? {
        StreamRole::WayBack
    } else {
        StreamRole::Ordinary
    };
    let mut publisher = PublisherState::Unknown;
    if role != StreamRole::Ordinary && !options.without_slot {
        let answer = tokio::time::timeout(PATIENCE, Box::pin(ask_publisher(config, stream))).await;
        publisher = answer.ok().and_then(Result::ok).unwrap_or(publisher);
    }
    Ok(is_spare(role, publisher))
}

async fn ask_publisher(config: &Config, stream: &Stream) -> Result<PublisherState, Stop> {
    let publisher = session::primary(config, "walbraid teardown").await?;
    refuse_other_publisher(config, stream).await?;
    let is_left = DepartureMark::read(&publisher).await?.is_some()
        || read_closure(&publisher).await?.is_some();
    Ok(if is_left {
        PublisherState::Left
    } else {
        PublisherState::HasClients
    })
}

fn is_spare(role: StreamRole, publisher: PublisherState) -> bool {
    match role {
        StreamRole::Ordinary => false,
        StreamRole::WayBack => publisher == PublisherState::HasClients,
        StreamRole::HandedOver => publisher != PublisherState::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_spare_only_if_the_live_server_does_not_need_it() {
        use PublisherState::{HasClients, Left, Unknown};
        use StreamRole::{HandedOver, Ordinary, WayBack};
        for (role, publisher, expected) in [
            (Ordinary, HasClients, false),
            (Ordinary, Left, false),
            (Ordinary, Unknown, false),
            (WayBack, HasClients, true),
            (WayBack, Left, false),
            (WayBack, Unknown, false),
            (HandedOver, HasClients, true),
            (HandedOver, Left, true),
            (HandedOver, Unknown, false),
        ] {
            assert_eq!(
                is_spare(role, publisher),
                expected,
                "{role:?} {publisher:?}"
            );
        }
    }
}
