//! The conflict checks of `check`, and the conflict steps of `setup`.

use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;
use walbraid_subscriber::conflicts;
use walbraid_subscriber::inspect::{self, Published};

use crate::config::Config;
use crate::servers::session::{self, Session};

/// Reports what would break conflict detection or two-way replication.
pub(crate) async fn findings(config: &Config, subscriber: &Session) -> Vec<Finding> {
    let options = &config.consumer.replication;
    if !options.conflicts.reads_origins() && !inspect::conflicts::is_two_way(options) {
        return Vec::new();
    }
    let found = async {
        let mut all = inspect::conflicts::subscriber(subscriber, &config.stream, options).await?;
        // Another finding reports an unreachable publisher.
        if let Ok(publisher) = session::publisher(config, "walbraid check").await {
            let (publications, map) =
                (&config.producer.publisher.publications, config.schema_map());
            let tables = Published::read_renamed(&publisher, publications, map).await?;
            all.extend(inspect::conflicts::pair(&publisher, subscriber, options, &tables).await?);
            let stream = &config.stream;
            let tracking =
                inspect::conflicts::delete_tracking(subscriber, stream, options, &tables);
            all.extend(tracking.await?);
        }
        Ok::<_, Failure>(all)
    };
    let failed = |failure: Failure| vec![Finding::error("conflicts: checks", failure.into_stop())];
    found.await.unwrap_or_else(failed)
}

/// Fails if the subscriber cannot detect the configured conflicts.
pub(crate) async fn refuse_before_setup(config: &Config, subscriber: &Session) -> Result<(), Stop> {
    if !config.consumer.replication.conflicts.reads_origins() {
        return Ok(());
    }
    Ok(conflicts::require_commit_times(subscriber, "subscriber").await?)
}
