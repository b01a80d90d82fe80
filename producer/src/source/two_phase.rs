//! Whether a claim reads a slot that decodes two-phase transactions at their PREPARE.
//!
//! Owns the rule by which an existing slot is switched. A slot is marked when it is first read with
//! the option, for good, and from its confirmed LSN on: what is prepared above comes at its
//! PREPARE. But a log may be ahead of the confirmed LSN, by what was acknowledged and not confirmed
//! before a crash, and its readers drop what ends at or below their place. A PREPARE in between
//! would be dropped, while its COMMIT PREPARED, further on, would not.
//!
//! So the switch takes two claims. The first reads without the option until everything that any
//! claim before it can have written is confirmed, which is so at the end that the publisher's WAL
//! had when it began; then it reads no further, waits for what it wrote itself, and ends. The
//! second switches, unless the lane has another claim by then: then it all begins again.
//!
//! A stand-by of 17 that keeps the slot is not told where it was marked, and takes it for marked
//! from the beginning: once it is promoted, what was prepared before comes without its rows, until
//! its commit is in the log. So such a slot is never switched.

use walbraid_schemas::{Claim, Lsn};

use crate::hints::BEGIN_ANEW;
use crate::source::slot::Slot;

/// How a claim reads the slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TwoPhaseDecoding {
    /// A prepared transaction comes with its COMMIT PREPARED.
    AtCommit,
    /// The same, until the slot can be switched.
    NotYet,
    /// The slot is switched now.
    Switching,
    /// It was before.
    AtPrepare,
}

/// A claim that ended with everything in the log confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SettledClaim {
    /// Where the claim lies in the lane.
    pub claim_offset: i64,
    /// Up to where the log reaches.
    pub confirmed: Lsn,
}

impl TwoPhaseDecoding {
    /// What to do with a slot; `settled` is how far the log reaches, where that is known.
    pub(crate) fn of(slot: &Slot, wanted: bool, settled: Option<Lsn>) -> TwoPhaseDecoding {
        if slot.two_phase == Some(true) {
            return TwoPhaseDecoding::AtPrepare;
        }
        let is_confirmed = |log: Lsn| slot.confirmed_flush_lsn.is_some_and(|lsn| lsn >= log);
        match (wanted, settled) {
            (false, _) => TwoPhaseDecoding::AtCommit,
            (true, Some(log)) if is_confirmed(log) => TwoPhaseDecoding::Switching,
            (true, _) => TwoPhaseDecoding::NotYet,
        }
    }

    /// Whether two-phase messages come.
    pub(crate) fn is_at_prepare(self) -> bool {
        matches!(
            self,
            TwoPhaseDecoding::Switching | TwoPhaseDecoding::AtPrepare
        )
    }

    /// From where on the slot decodes at PREPARE: as the server says, as the newest claim says, or
    /// from where it is read now. `0/0` where it does not. It informs only.
    pub(crate) fn since(self, slot: &Slot, newest: Option<&Claim>, confirmed: Lsn) -> Lsn {
        if !self.is_at_prepare() {
            return Lsn::INVALID;
        }
        let known = newest
            .filter(|_| self == TwoPhaseDecoding::AtPrepare)
            .map(|claim| claim.two_phase_lsn)
            .filter(|lsn| !lsn.is_invalid());
        slot.two_phase_at.or(known).unwrap_or(confirmed)
    }
}

/// Whether stand-bys of that major version keep the slot, and not from where on it decodes at
/// PREPARE.
pub(crate) fn is_forgotten(slot: &Slot, major: i32) -> bool {
    slot.failover == Some(true) && major == 17
}

/// What is said of a slot that is not switched for that reason: message, detail and hint.
pub(crate) fn not_switched(slot: &str) -> (String, &'static str, String) {
    let message = format!("slot \"{slot}\" is not switched to decode at PREPARE");
    let detail = "PostgreSQL 17 does not synchronize the start of two-phase decoding to \
         standbys, so a failover could lose the rows of a prepared transaction. Prepared \
         transactions are replicated when they commit.";
    let hint = format!(
        "Remove \"publisher.two_phase\", or stop the producer and drop the slot. {BEGIN_ANEW}"
    );
    (message, detail, hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_whose_switch_a_stand_by_would_forget_is_known() {
        let check = |major: i32, failover: &str, expected| {
            let row = format!(r#"{{"slot_name": "s", "temporary": false{failover}}}"#);
            let slot: Slot = serde_json::from_str(&row).unwrap();
            assert_eq!(is_forgotten(&slot, major), expected, "{major}{failover}");
        };
        check(16, "", false);
        check(17, r#", "failover": false"#, false);
        check(17, r#", "failover": true"#, true);
        check(18, r#", "failover": true"#, false);
    }
}
