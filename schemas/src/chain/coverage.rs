//! K, the covered LSN, and the part of it that only heartbeats vouch for.
//!
//! A heartbeat reports that a range of the WAL holds no link. A restore or a failover can discard
//! that range and fill it with new transactions. Nothing was applied from it, so the reader can
//! uncover it and lose nothing (hazard 17).

use crate::envelope::Envelope;
use crate::lsn::Lsn;

/// How far the WAL is known without a gap.
#[derive(Clone, Copy, Debug)]
pub(super) struct Coverage {
    end: Lsn,
    /// The heartbeats after the last link, if they cover anything.
    quiet: Option<Quiet>,
}

/// The range from `start` to K, which has no link under these options and on this timeline.
#[derive(Clone, Copy, Debug)]
struct Quiet {
    start: Lsn,
    options_hash: i64,
    timeline: u32,
}

impl Coverage {
    /// Coverage that ends at `end`, with no heartbeats to take back.
    pub(super) fn up_to(end: Lsn) -> Coverage {
        Coverage { end, quiet: None }
    }

    /// K.
    pub(super) fn end(&self) -> Lsn {
        self.end
    }

    /// Extends the coverage to the end of a heartbeat.
    pub(super) fn extend(&mut self, heartbeat: &Envelope) {
        self.quiet = Some(Quiet {
            start: self.quiet_since(heartbeat).unwrap_or(self.end),
            options_hash: heartbeat.options_hash,
            timeline: heartbeat.timeline,
        });
        self.end = heartbeat.end_lsn;
    }

    /// The LSN from which heartbeats with the options of `record` reported no link.
    pub(super) fn quiet_since(&self, record: &Envelope) -> Option<Lsn> {
        let quiet = self.quiet?;
        (quiet.options_hash == record.options_hash).then_some(quiet.start)
    }

    /// Notes a link in the quiet range that is dropped, but that the next link will follow.
    pub(super) fn skip_to(&mut self, end: Lsn) {
        if let Some(quiet) = &mut self.quiet {
            quiet.start = end;
        }
    }

    /// Whether the last heartbeats came from an earlier timeline than `record`.
    pub(super) fn predates(&self, record: &Envelope) -> bool {
        self.quiet
            .is_some_and(|quiet| quiet.timeline < record.timeline)
    }

    /// Takes back what heartbeats reported above `lsn`.
    pub(super) fn uncover(&mut self, lsn: Lsn) {
        self.end = self.end.min(lsn);
        let end = self.end;
        self.quiet.take_if(|quiet| quiet.start >= end);
    }
}
