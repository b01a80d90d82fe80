//! Recognizes a logical message that the publisher cannot send.
//!
//! Any role can write a message whose prefix has no UTF-8 form, or is too large in that form. The
//! walsender fails on it at every attempt, so the next claim reads that WAL without messages.

use walbraid_decode::Undecodable;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::Error;

use crate::error::ProducerFailure;

/// Classifies an error that the walsender of `slot` reported while streaming.
pub(crate) fn classify(error: Error, slot: &str) -> ProducerFailure {
    // The context names the slot and the plugin's callback, and neither name is translated.
    let own = slot.matches("message").count();
    let is_in_callback = |context: &str| context.matches("message").count() > own;
    match error.server_error() {
        Some(server)
            if matches!(server.sqlstate.class(), "22" | "53" | "54" | "XX")
                && server.context.as_deref().is_some_and(is_in_callback) =>
        {
            unsendable(&format!("SQLSTATE {}", server.sqlstate))
        }
        _ => error.into(),
    }
}

/// Classifies an error of the decoder. A UTF8 database sends a prefix without checking it.
pub(crate) fn classify_undecodable(error: Undecodable) -> ProducerFailure {
    match error {
        Undecodable::Malformed { tag: b'M', .. } => unsendable("it is malformed"),
        other => other.into(),
    }
}

fn unsendable(cause: &str) -> ProducerFailure {
    let message = format!("the publisher cannot send a logical message ({cause})");
    ProducerFailure::UnsendableMessage(Stop::new(StopKind::Undecodable, message))
}

/// Makes such a message stop a producer whose export would lose the messages around it.
pub(crate) fn forbid_omission(failure: ProducerFailure) -> ProducerFailure {
    let ProducerFailure::UnsendableMessage(stop) = failure else {
        return failure;
    };
    ProducerFailure::Definite(stop.hint(
        "Run the producer once without \"export.message_prefixes\". It then leaves out all \
         messages up to the end of the WAL, and logs that range. They are not exported.",
    ))
}

/// Whether a claim ended at such a message.
pub(crate) fn is_unsendable(failure: &ProducerFailure) -> bool {
    matches!(failure, ProducerFailure::UnsendableMessage(_))
}

#[cfg(test)]
mod tests {
    use walbraid_decode::{Decoder, Protocol, Streaming};
    use walbraid_schemas::Lsn;

    use super::*;

    #[test]
    fn a_prefix_that_is_not_utf8_is_unsendable() {
        let mut decoder = Decoder::new(Protocol {
            version: 2,
            streaming: Streaming::Off,
            two_phase: false,
        });
        let message = b"M\0\0\0\0\0\0\0\0\x01\xff\0\0\0\0\0";
        let error = decoder.decode(Lsn(1), message).unwrap_err();
        assert!(is_unsendable(&classify_undecodable(error)));
    }
}
