//! Prepares the watch for writes to the old server, while a failure can still refuse the switch.

use walbraid_producer::source::slot::is_under_patroni;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::write_watches;

use crate::command::cutover::CutoverProcedure;
use crate::command::cutover::obstacle::CutoverObstacle;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::session::OrStop;
use crate::servers::write_watch::slot;

const WAL_LIMIT: &str = "SELECT current_setting('max_slot_wal_keep_size') = '-1' AS is_unlimited";

impl CutoverProcedure<'_> {
    pub(super) async fn rehearse_watch(&self) -> Result<Vec<CutoverObstacle>, Stop> {
        if self.reverse.is_none() {
            self.operator.report(
                "note      without --reverse, nothing watches the old server for writes after the \
                 cutover",
            );
            return Ok(Vec::new());
        }
        if is_under_patroni(&self.publisher)
            .await
            .or_stop("publisher")?
        {
            self.operator.report(
                "warning   Patroni drops the slot that watches the old server for writes, and all \
                 tables are then marked. Add \"plugin: test_decoding\" to its ignore_slots.",
            );
        }
        let limit = self.publisher.fetch_one(WAL_LIMIT, &[]).await?;
        if limit.get("is_unlimited") {
            self.operator.report(
                "note      after the cutover, the old server retains all its WAL while the reverse \
                 stream does not run. To limit that, set max_slot_wal_keep_size there.",
            );
        }
        let outcome = slot::rehearse(&self.publisher, &self.config.producer.publisher.slot).await;
        Ok(Vec::from_iter(outcome.err().map(describe_failure)))
    }

    /// Creates the slot. Removing the prepared reverse stream drops it again.
    pub(super) async fn prepare_watch(&self) -> Result<Vec<CutoverObstacle>, Stop> {
        if let Some(reverse) = &self.reverse {
            let old = &self.publisher;
            slot::remove(old, reverse.name()).await?;
            let source = &self.config.producer.publisher.slot;
            match slot::create(old, reverse.name(), Some(source)).await {
                Ok(slot) => write_watches::set_slot(old, reverse.name(), Some(&slot)).await?,
                Err(stop) => return Ok(vec![describe_failure(stop)]),
            }
        }
        Ok(Vec::new())
    }
}

fn describe_failure(stop: Stop) -> CutoverObstacle {
    let text = format!(
        "writes to the closed publisher would go unnoticed: {}. Watching for them needs a free \
         replication slot there, and the plugin test_decoding from PostgreSQL's contrib package.",
        stop.message
    );
    CutoverObstacle::new(ObstacleKind::Writer, "watch", text)
}
