//! `walbraid skip`: discards the transaction that stopped the stream.

use walbraid_admin::config::Config;
use walbraid_admin::servers::session;
use walbraid_admin::stream::lifecycle::{self, StreamCommand};
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::conflicts;
use walbraid_subscriber::database::holder;

use crate::report::output::block;

/// Records the request, which the consumer carries out when it next reaches the transaction.
pub(crate) async fn run(config: &Config, lsn: Lsn) -> Result<(), Stop> {
    let subscriber = session::subscriber(config, "walbraid skip").await?;
    let stream = lifecycle::require_stream(config, &subscriber, StreamCommand::Skip)
        .await?
        .name;
    let next = if holder::waiting_holders(&subscriber, &stream)
        .await?
        .is_empty()
    {
        "restart the consumer if it has exited"
    } else {
        "the consumer continues by itself"
    };
    let xid = conflicts::request_skip(&subscriber, &stream, lsn).await?;
    block(format_args!(
        "transaction {xid}, committed at {lsn}, will be skipped; {next}\n\
         Its tables will be marked out of sync. Its changes will be kept on the subscriber:\n  \
         SELECT change FROM walbraid.skipped_changes \
         WHERE stream = '{stream}' AND commit_lsn = '{lsn}' ORDER BY id;"
    ));
    Ok(())
}
