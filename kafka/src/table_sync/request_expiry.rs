//! Notices that retention has deleted an open request from the control topic.
//!
//! A reader that started later does not know that request, so producer and subscriber could wait
//! for each other for ever. The earlier reader therefore reconnects and reads the topic again. The
//! subscriber then misses its request, and repeats it.

use std::collections::VecDeque;

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table_sync::{Id, Ledger, Message};
use walbraid_schemas::{Stop, StopKind};

use crate::error::Error;

/// The offsets of the requests that may be open, oldest first.
#[derive(Default)]
pub(super) struct RequestOffsets(VecDeque<(i64, Id, TableName)>);

impl RequestOffsets {
    /// Call it before the ledger applies the message.
    pub(super) fn note_message(&mut self, ledger: &Ledger, offset: i64, message: &Message) {
        self.forget_released(ledger);
        if let Message::Request { request, table, .. } = message {
            self.0.push_back((offset, *request, table.clone()));
        }
    }

    /// Fails temporarily if an open request is before `start`, the topic's first offset.
    pub(super) fn require_retained(
        &mut self,
        ledger: &Ledger,
        topic: &str,
        start: i64,
    ) -> Result<(), Error> {
        self.forget_released(ledger);
        let Some((.., table)) = self.0.front().filter(|(offset, ..)| *offset < start) else {
            return Ok(());
        };
        let message =
            format!("the request to copy table {table} has expired from topic \"{topic}\"");
        let hint = "It is sent again. If this repeats, raise the topic's retention.";
        Err(Error::temporary(
            Stop::new(StopKind::KafkaUnreachable, message).hint(hint),
        ))
    }

    fn forget_released(&mut self, ledger: &Ledger) {
        while let Some((_, request, table)) = self.0.front()
            && ledger.get(*request, table).is_none()
        {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_request_before_the_first_offset_has_expired() {
        let request = Id([1; 16]);
        let table = TableName::new("public", "t");
        let asked = Message::Request {
            request,
            subscriber: "g".to_owned(),
            table: table.clone(),
        };
        let released = Message::Release { request, table };
        for (messages, start, has_expired) in [
            (vec![&asked], 0, false),
            (vec![&asked], 1, true),
            (vec![&asked, &asked], 1, true),
            (vec![&asked, &released], 2, false),
            (vec![&asked, &released, &asked], 2, false),
        ] {
            let mut offsets = RequestOffsets::default();
            let mut ledger = Ledger::default();
            for (offset, message) in (0..).zip(messages) {
                offsets.note_message(&ledger, offset, message);
                ledger.apply(message.clone());
            }
            let result = offsets.require_retained(&ledger, "c", start);
            assert_eq!(result.is_err_and(|error| error.is_temporary), has_expired);
        }
    }
}
