//! Teardown of a stream that waits for a clone. It does not need a subscriber.

use walbraid_schemas::{Lsn, Stop};

use super::export::{ExportTeardown, find_own_stream};
use super::kept_export::ExportFate;
use super::report::TeardownReport;
use super::{OnLoss, remove_shared, unapplied};
use crate::config::Config;
use crate::operator::options::TeardownArgs;
use crate::servers::subscriber::fan_out::AWAITED_CLONE;
use crate::stream::pending_clone::AwaitedClone;

/// Removes the stream and its export. If others read the stream, it only ends the waiting.
pub(super) async fn remove_unjoined(
    config: &Config,
    options: &TeardownArgs,
    on_loss: OnLoss,
    report: &mut TeardownReport,
) -> Result<(), Stop> {
    let mut config = config.clone();
    config.sides.subscriber = false;
    let config = &config;
    let ends = unapplied::read_lane_ends(config).await?;
    let newest = ends.first().and_then(|end| end.newest.as_ref());
    let incarnation = newest.map(|newest| newest.envelope.incarnation);
    let id = AWAITED_CLONE.to_owned();
    let stream = find_own_stream(config, id, options, incarnation, report).await?;
    let mut export = None;
    if let Some((stream, sharing, publisher)) = &stream {
        export =
            ExportTeardown::prepare(config, options, ExportFate::FollowsStream, on_loss, report)
                .await?;
        let mut losses = Vec::from_iter(sharing.describe_abandoned());
        if unapplied::has_unread_records(config, &ends, Lsn::INVALID).await? {
            losses.push("no clone has applied the changes in the topic".to_owned());
        }
        if let Some(publisher) = publisher {
            let after = unapplied::find_last_link(&ends).unwrap_or_default();
            losses.extend(unapplied::inspect_slot(config, publisher, stream, after).await?);
        }
        unapplied::confirm(&losses, on_loss).await?;
    }
    if let Some(export) = export {
        Box::pin(export.remove(options, report)).await?;
    }
    let Some((stream, sharing, publisher)) = stream else {
        AwaitedClone::end_waiting(config).await?;
        let entry = "the awaited clone's entry in the list of subscribers";
        report.removed.push(entry.to_owned());
        return Ok(());
    };
    let (publisher, stream) = (publisher.as_ref(), (&stream, true));
    remove_shared(config, options, publisher, None, stream, &sharing, report).await
}
