//! Sending a burst, and calling a unit back, which may have to be done meanwhile.
//!
//! A server process that waits for a lock reads nothing. What is written to it fills the socket,
//! and the rest stays with us until it has the lock. The unit that waits so may itself hold a lock
//! that an earlier one needs, and is called back for that; if it were told only when all is sent,
//! both would wait for whoever has the lock that it waits for.

use std::time::Duration;

use walbraid_apply::unit::UnitId;

use crate::error::{Failure, in_time};
use crate::worker::driver::Worker;
use crate::worker::order::Order;
use crate::worker::rollback::Mend;

/// How often it is looked whether the unit that is called back is the one that runs.
const LOOK_MS: u64 = 20;

impl Worker {
    /// Sends what was written of units, and takes orders meanwhile.
    pub(crate) async fn send(&mut self) -> Result<(), Failure> {
        loop {
            let is_called_back = self.is_called_back();
            let session = &mut self.session;
            tokio::select! {
                biased;
                sent = session.sender.send_reading(&mut session.receiver) => return Ok(sent?),
                Some(order) = self.orders.recv() => self.accept(order),
                () = tokio::time::sleep(Duration::from_millis(LOOK_MS)), if is_called_back => {
                    self.read_answers()?;
                    self.heed_call_back();
                    self.cancel_called_back().await;
                }
            }
        }
    }

    fn is_called_back(&self) -> bool {
        matches!(self.mending, Some(Mend::Abandon { cancelled: false }))
            || self
                .waiting
                .iter()
                .any(|order| matches!(order, Order::Abandon { .. }))
    }

    /// Takes the call back of the unit that runs before the orders that wait with it, and drops
    /// what follows of the unit: the engine gives this worker none of it anew until it is told that
    /// the unit is rolled back.
    fn heed_call_back(&mut self) {
        let Some(runs) = self.flights.front().filter(|_| self.mending.is_none()) else {
            return;
        };
        let called = (runs.unit, runs.run);
        let calls = |order: &Order| match order {
            Order::Abandon { run, unit } => (*unit, *run) == called,
            _ => false,
        };
        if self.waiting.iter().any(calls) {
            let (unit, run) = called;
            self.waiting.retain(|order| match order {
                Order::Extend { unit: one, .. } | Order::Abandon { unit: one, .. } => *one != unit,
                _ => true,
            });
            self.call_back(unit, run);
        }
    }

    /// Nothing more of the unit is written; it is rolled back once what is due is answered.
    pub(crate) fn call_back(&mut self, unit: UnitId, run: u64) {
        self.called_back = Some((unit, run));
        self.mending = Some(Mend::Abandon { cancelled: false });
    }

    /// Cancels the unit that is called back, once it is the one that runs: what it waits for,
    /// perhaps a lock of a unit whose turn comes later, is not waited for. The server has taken the
    /// request before anything else is sent, so it cannot end what comes next; if one that was not
    /// answered in time does, what it ended is run again.
    pub(crate) async fn cancel_called_back(&mut self) {
        let Some(Mend::Abandon { cancelled: false }) = self.mending else {
            return;
        };
        let runs = self.called_back.is_some_and(|(unit, _)| {
            let first = self.flights.front();
            first.is_some_and(|flight| flight.unit == unit) && !self.due.is_empty()
        });
        if runs {
            self.mending = Some(Mend::Abandon { cancelled: true });
            // Where the request cannot be made, the statement's own end is waited for.
            let cancel = async { Ok(self.session.cancel.cancel().await?) };
            if let Err(failure) = in_time(self.config.answer_limit, cancel).await {
                let (stream, message) = (&self.config.stream, failure.into_stop().message);
                tracing::debug!(stream, message, "cancel request failed");
            }
        }
    }
}
