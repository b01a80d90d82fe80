//! Lets a caller examine a message before the assembler takes it.

use bytes::Bytes;

use super::{Assembler, AssemblerState};
use crate::assembler::event::LogicalMessage;
use crate::pgoutput::message::{Framing, Message};

impl Assembler {
    /// The OID of the table that `bytes` describe, if they are a Relation message.
    pub fn peek_relation(&self, bytes: &[u8]) -> Option<u32> {
        let framing = Framing {
            in_stream: matches!(self.state, AssemblerState::Block(_)),
            parallel: false,
        };
        match Message::parse(bytes, framing) {
            Ok(Message::Relation(body)) => Some(body.oid),
            _ => None,
        }
    }

    /// The transactional logical message in `bytes`, with the id of its top-level transaction.
    pub fn peek_message<'a>(&self, bytes: &'a [u8]) -> Option<(LogicalMessage<'a>, u32)> {
        let (top, in_stream) = match &self.state {
            AssemblerState::Begun(begin) | AssemblerState::Open(begin) => (begin.xid, false),
            AssemblerState::Late(late) => (late.begin.xid, false),
            AssemblerState::Block(xid) => (*xid, true),
            AssemblerState::Idle | AssemblerState::Prepared(_) => return None,
        };
        let framing = Framing {
            in_stream,
            parallel: false,
        };
        let Ok(Message::Logical {
            transactional: true,
            lsn,
            prefix,
            content,
            ..
        }) = Message::parse(bytes, framing)
        else {
            return None;
        };
        let message = LogicalMessage {
            lsn,
            transactional: true,
            prefix,
            content,
        };
        Some((message, top))
    }

    /// The message that [`Self::peek_message`] found, as one of this subtransaction. The publisher
    /// names only the top-level transaction, so a streamed message would survive ROLLBACK TO.
    pub fn assign_message(&self, bytes: &Bytes, subtransaction: u32) -> Bytes {
        match (&self.state, bytes.split_at_checked(5)) {
            (AssemblerState::Block(_), Some((head, rest))) => {
                [&head[..1], &subtransaction.to_be_bytes(), rest]
                    .concat()
                    .into()
            }
            _ => bytes.clone(),
        }
    }
}
