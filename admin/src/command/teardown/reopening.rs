//! Reopens the database that a switch has closed, once no stream applies to it.
//!
//! A switch leaves the stream's publisher closed. That server is the subscriber of the reverse
//! stream, so the configuration of either stream can reopen it.

use walbraid_producer::source::slot;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::streams;

use super::ending;
use super::report::TeardownReport;
use crate::config::Config;
use crate::operator::options::{SqlServer, TeardownArgs};
use crate::servers::session::{self, OrStop, Session};
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::write_gate::{GateState, WriteGate};

const APPLICATION: &str = "walbraid teardown";

/// The stream must have been removed from its subscriber. Once its slot is gone too, the publisher
/// forgets the stream that this one had replaced.
pub(super) async fn reopen_databases(
    config: &Config,
    options: &TeardownArgs,
    report: &mut TeardownReport,
) -> Result<(), Stop> {
    let reverse = config.given.reverse().get("stream").unwrap_or_default();
    let subscriber = Box::pin(session::subscriber(config, APPLICATION)).await?;
    if is_left_by(&subscriber, &reverse).await? {
        reopen(config, SqlServer::Subscriber, report).await?;
    }
    if options.without_slot || !config.sides.publisher {
        return Ok(());
    }
    // The rest of a teardown needs the publisher only for the last subscriber's slot.
    let connect = tokio::time::timeout(PATIENCE, Box::pin(session::primary(config, APPLICATION)));
    let Ok(Ok(publisher)) = connect.await else {
        let kept =
            "the publisher as it is: could not connect to see whether a switch has closed it";
        report.kept.push(kept.to_owned());
        return Ok(());
    };
    // A reverse stream has its slot on the primary, so this needs no standby.
    let slot = &config.producer.publisher.slot;
    if slot::inspect(&publisher, slot)
        .await
        .or_stop("publisher")?
        .is_none()
    {
        ending::forget_predecessor(config, &publisher, report).await?;
    }
    if !is_left_by(&publisher, &config.stream).await? {
        return Ok(());
    }
    let has_slot = publisher.inspect_slot(slot).await?.is_some();
    let has_reverse = streams::find_if_installed(&publisher, &reverse)
        .await?
        .is_some();
    let cause = match (has_reverse, has_slot) {
        (true, _) => format!("stream \"{reverse}\" applies to it, and its teardown reopens it"),
        (false, true) => "the stream has other subscribers".to_owned(),
        (false, false) => return reopen(config, SqlServer::Publisher, report).await,
    };
    let kept = format!("the publisher closed to writes: {cause}");
    report.kept.push(kept);
    Ok(())
}

/// Whether the database has the record of this stream's switch.
async fn is_left_by(session: &Session, stream: &str) -> Result<bool, Stop> {
    let state = GateState::read(session).await.or_stop(session.server())?;
    Ok(state.record.is_some_and(|record| record.stream == stream))
}

async fn reopen(
    config: &Config,
    server: SqlServer,
    report: &mut TeardownReport,
) -> Result<(), Stop> {
    if WriteGate::new(config, server).reopen().await? {
        report.reopened.push(server.name());
    }
    Ok(())
}
