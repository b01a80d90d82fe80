//! Transactions that came before it was known that they hold: kept, and carried when they do.
//!
//! Owns the way from the spool through the same events as those of a plain transaction, so that the
//! lane sees one run. It waits where plain ones wait; delivery reports, a shutdown and the
//! connection to the publisher are looked at before each block of the spool.
//!
//! Once the connection is lost, nothing can be confirmed under this claim: the publisher sends the
//! transaction again, and the next claim writes all of it. So the claim ends, and the next one
//! voids what there is of the run. Only behind the last block the run is finished all the same: a
//! record is left, and readers have the transaction before the publisher is back.

use bytes::Bytes;
use walbraid_decode::{Event, Kept, Sealed};
use walbraid_wire::Error;

use super::ReplicationLoop;
use crate::error::ProducerFailure;
use crate::source::rolled_back;

impl ReplicationLoop<'_> {
    /// A step of a transaction that is not complete; any other is carried.
    pub(super) async fn step(&mut self, event: Event<'_>) -> Result<(), ProducerFailure> {
        match event {
            Event::Keep(keep) => self.spools.keep(keep).await,
            Event::Cut { xid, length } => self.spools.cut(xid, length).await,
            Event::Drop { xid } => {
                self.spools.drop(xid);
                Ok(())
            }
            Event::Sealed(sealed) => Box::pin(self.sealed(*sealed)).await,
            event => self.event(event).await,
        }
    }

    /// A transaction that was kept is complete.
    async fn sealed(&mut self, mut sealed: Sealed) -> Result<(), ProducerFailure> {
        let end_lsn = sealed.end.end_lsn;
        if self.leaves_out(&sealed.begin) {
            self.spools.drop(sealed.xid);
            self.received = self.received.max(end_lsn);
            self.lane.quiet(end_lsn);
            return Ok(());
        }
        self.require_certain_messages(&sealed)?;
        self.pass_over_rolled_back(&mut sealed).await?;
        if let Some(routing) = &mut self.routing {
            routing.described();
        }
        self.spools.give_back(sealed.xid);
        while let Some(block) = self.spools.next().await? {
            self.before_block().await?;
            let block = Bytes::from(block);
            self.hold(&block);
            let mut rest = &block[..];
            while let Ok((kept, behind)) = Kept::read(rest)? {
                for event in self.assembler.again(&mut sealed, kept)? {
                    self.event(event).await?;
                }
                rest = behind;
            }
            self.release();
        }
        for event in self.assembler.seal(sealed) {
            self.event(event).await?;
        }
        Ok(())
    }

    /// Ends the claim if only the whole transaction can show which of its messages were committed.
    /// An exporter can select any prefix, whatever the producer's configuration says.
    fn require_certain_messages(&self, sealed: &Sealed) -> Result<(), ProducerFailure> {
        let cause = if sealed.has_uncertain_message() {
            "has a logical message"
        } else if sealed.may_lack_message() && self.loop_config.serves_export {
            "was rolled back to a savepoint"
        } else {
            return Ok(());
        };
        tracing::info!(
            event = "streamed_transaction_reread",
            "reading transaction {} again without streaming, because it {cause}",
            sealed.xid
        );
        Err(ProducerFailure::UncertainMessages)
    }

    /// Has the subtransactions passed over of whose rollback the publisher did not tell.
    async fn pass_over_rolled_back(&mut self, sealed: &mut Sealed) -> Result<(), ProducerFailure> {
        if sealed.subtransactions.is_empty() {
            return Ok(());
        }
        let shutdown = self.shutdown.clone();
        let asking = rolled_back::among(self.publisher, self.server, &sealed.subtransactions);
        sealed.rolled_back = tokio::select! {
            () = shutdown.cancelled() => return Err(ProducerFailure::Shutdown),
            found = self.taking_reports(asking) => found?,
        };
        Ok(())
    }

    async fn before_block(&mut self) -> Result<(), ProducerFailure> {
        if self.shutdown.is_cancelled() {
            return Err(ProducerFailure::Shutdown);
        }
        if self.feedback.is_unheard() {
            return Err(Error::Closed { source: None }.into());
        }
        // A publisher that shuts down waits for what it has sent, and is to be seen doing so.
        self.feedback.tell(self.received);
        self.lane.reports_so_far().await?;
        self.spools.tell(&self.metrics);
        // Other tasks of this thread, the status updates among them, have their turn.
        tokio::task::yield_now().await;
        Ok(())
    }
}
