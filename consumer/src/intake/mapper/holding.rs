//! Polls for holds on the mapper's catalog session, and waits while the gate is closed.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use walbraid_schemas::{Body, Envelope};

use super::outlet::MapperOutlet;
use super::{LOOK_MS, MapperOutput, RecordMapper};
use crate::error::{Failure, in_time};
use crate::hold::gate::HoldGate;

const POLL: Duration = Duration::from_millis(20);

impl RecordMapper {
    /// Makes the mapper obey the holds of `gate`'s stream.
    pub(crate) fn with_gate(self, gate: HoldGate) -> Self {
        Self { gate, ..self }
    }

    /// Lets the engine finish what was admitted, and waits until the next poll is due.
    pub(super) async fn hold(
        &mut self,
        next: &Envelope,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        if let Body::Part(part) = &next.body {
            // Other lanes may wait for this one to reach an LSN before the held link.
            outlet.queue(MapperOutput::Withheld(part.commit_lsn));
        }
        self.hand_over(outlet).await?;
        let poll = tokio::time::sleep_until(self.look_at);
        outlet
            .stop
            .run_until_cancelled(poll)
            .await
            .ok_or(Failure::Shutdown)
    }

    /// Polls the gate and schedules the next poll. Returns whether the catalog is due as well.
    pub(super) async fn poll_gate(&mut self, stop: &CancellationToken) -> bool {
        let limit = self.answer_limit;
        let poll = async {
            let session = match self.session.take() {
                Some(session) => session,
                None => self.open().await?,
            };
            Ok(self.gate.poll(self.session.insert(session)).await?)
        };
        let polled = stop
            .run_until_cancelled(Box::pin(in_time(limit, poll)))
            .await;
        let request = polled.unwrap_or(Ok(None)).unwrap_or_else(|failure| {
            tracing::debug!(
                error = failure.into_stop().message,
                "could not poll for a hold"
            );
            self.session = None;
            None
        });
        self.gate.follow(request);
        let is_due = !self.gate.is_alert() || Instant::now() >= self.catalog_at;
        if !is_due {
            self.look_at = Instant::now() + POLL;
        }
        is_due
    }

    /// Schedules the next poll after the catalog was read.
    pub(super) fn schedule_look(&mut self) {
        self.catalog_at = Instant::now() + Duration::from_millis(LOOK_MS);
        self.look_at = match self.gate.is_alert() {
            true => Instant::now() + POLL,
            false => self.catalog_at,
        };
    }
}
