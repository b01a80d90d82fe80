//! What was kept, read again: the events that a plain transaction would have had.

use std::sync::Arc;

use walbraid_schemas::{LinkKind, Lsn};

use super::{Assembler, change_of, streamed};
use crate::assembler::event::{Event, Events, Sealed};
use crate::assembler::kept::Kept;
use crate::error::Undecodable;
use crate::pgoutput::message::Message;

impl Assembler {
    /// Takes back the next of what was kept of a transaction that is complete.
    pub fn again<'a>(
        &mut self,
        sealed: &mut Sealed,
        kept: Kept<'a>,
    ) -> Result<Events<'a>, Undecodable> {
        match kept {
            Kept::Shape(number) => {
                let shape = self.decoder.shape(number).ok_or(Undecodable::NotKept)?;
                sealed.relations.set(Arc::clone(shape));
                Ok(Events::default())
            }
            Kept::Message { lsn, bytes } => self.message_again(sealed, lsn, bytes),
        }
    }

    fn message_again<'a>(
        &mut self,
        sealed: &mut Sealed,
        lsn: Lsn,
        bytes: &'a [u8],
    ) -> Result<Events<'a>, Undecodable> {
        let message = Message::parse(bytes, sealed.framing).map_err(|malformed| {
            let tag = bytes.first().copied().unwrap_or(0);
            Undecodable::Malformed {
                lsn,
                tag,
                malformed,
            }
        })?;
        // The shapes that came with it hold for what follows, whoever was the first to use them.
        if streamed::subtransaction(&message).is_some_and(|xid| sealed.rolled_back.contains(&xid)) {
            return Ok(Events::default());
        }
        sealed.relations.check(lsn, &message)?;
        let Some(kind) = change_of(lsn, &message, &sealed.relations)? else {
            return Ok(Events::default());
        };
        let first = begins(sealed);
        Ok(self.changed(lsn, first, kind))
    }

    /// Everything that was kept was given back.
    pub fn seal<'a>(&self, mut sealed: Sealed) -> Events<'a> {
        let end = sealed.end;
        if sealed.begun {
            return Events::one(Event::Commit(end));
        }
        match sealed.begin.kind {
            LinkKind::Prepare => Events::two(begins(&mut sealed), Event::Commit(end)),
            _ => Events::one(Event::Empty(end)),
        }
    }
}

/// The begin, before the first change.
fn begins<'a>(sealed: &mut Sealed) -> Option<Event<'a>> {
    let first = !std::mem::replace(&mut sealed.begun, true);
    first.then(|| Event::Begin(sealed.begin.clone()))
}
