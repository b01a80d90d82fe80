//! Brings the loop to a position at which the slot's reader can switch its source.

use std::time::Instant;

use walbraid_decode::Streaming;
use walbraid_wire::replication;

use super::ReplicationLoop;
use crate::error::ProducerFailure;
use crate::source::slot_reader::SlotReader;
use crate::stream::spool;

impl ReplicationLoop<'_> {
    /// No link is open when a switch is due.
    pub(super) async fn switch_source(
        &mut self,
        reader: &mut SlotReader,
    ) -> Result<(), ProducerFailure> {
        let directory = reader.context.config.limits.spool_directory.clone();
        let may_stream = !self.loop_config.forbids_streaming;
        let can_spool = async { may_stream && spool::probe(&directory).await.is_ok() };
        let preparing = self
            .shutdown
            .run_until_cancelled(reader.prepare_switch(self.received, can_spool));
        if preparing.await.ok_or(ProducerFailure::Shutdown)?? {
            // The server would spill the part of an unfinished transaction before the position.
            if let Some(end_lsn) = reader.find_batch_end().filter(|_| self.spools.is_empty()) {
                self.received = self.received.max(end_lsn);
                self.lane.quiet(end_lsn);
            }
            self.spools.clear();
            self.spools.tell(&self.metrics);
            // The heartbeat's offset also shows whether another producer has claimed a lane.
            self.lane.heartbeat()?;
            self.lane.await_acknowledgements().await?;
            let position = self.lane.confirmed();
            let restarting = reader.restart(position, self.lane.take_link_delay());
            let restarting = self.shutdown.run_until_cancelled(restarting);
            let streaming = match restarting.await.ok_or(ProducerFailure::Shutdown)?? {
                replication::Streaming::Off => Streaming::Off,
                replication::Streaming::On => Streaming::On,
                replication::Streaming::Parallel => Streaming::Parallel,
            };
            self.assembler.restart(position, streaming);
            self.loop_config.confirmed = position;
        }
        self.heard = Instant::now();
        Ok(())
    }
}
