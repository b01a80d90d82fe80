//! What a producer's first record says its predecessor is.
//!
//! A producer that holds the slot and has claimed goes back through the log from its claim, to a
//! record that ends at the slot's confirmed LSN C, or reaches over it. There is one: C was
//! confirmed for a record that stands in the log; or the slot was set back since, as a stand-by's
//! is, which may end anywhere in what was confirmed. A link that ends at C is the predecessor
//! itself; any other record there names it.
//!
//! Whether that record counted at its place does not matter, so the way back is short. What it
//! names lies at or below C, and C at or below what every reader has covered, so it can never
//! look like a gap; and readers take a new claim's word for where it begins (rule 5).

use crate::envelope::{Body, Envelope};
use crate::incarnation::Incarnation;
use crate::lsn::Lsn;

/// Goes back through the log, from the newest record to the oldest.
#[derive(Clone, Copy, Debug)]
pub struct Tail {
    incarnation: Incarnation,
    confirmed: Lsn,
}

/// What a record says on the way back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailStep {
    /// Found: the first link's previous end LSN.
    Found(Lsn),
    /// Go on to the record before.
    GoOn,
}

impl Tail {
    /// Looks for the record of the stream at the slot's confirmed LSN.
    pub fn new(incarnation: Incarnation, confirmed: Lsn) -> Tail {
        Tail {
            incarnation,
            confirmed,
        }
    }

    /// Looks at the next record on the way back.
    pub fn offer(&self, record: &Envelope) -> TailStep {
        let (previous, end) = (record.previous_end_lsn, record.end_lsn);
        if record.incarnation != self.incarnation {
            return TailStep::GoOn;
        }
        // What is committed at C or behind it is sent again.
        let quiet_until = match &record.body {
            Body::Part(part) if part.last && end == self.confirmed => return TailStep::Found(end),
            Body::Part(part) if part.last => part.commit_lsn,
            Body::Heartbeat(_) => end,
            Body::Part(_) | Body::Claim(_) | Body::Notice(_) => return TailStep::GoOn,
        };
        match (previous..=quiet_until).contains(&self.confirmed) {
            true => TailStep::Found(previous),
            false => TailStep::GoOn,
        }
    }
}
