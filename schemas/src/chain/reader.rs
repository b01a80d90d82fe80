//! The reader's state machine. The rule and the hazards stand in [`super`].
//!
//! One call a record, in rising offsets; the answer says what the record is. A reader that
//! stopped stays stopped: it gives the same answer for ever.

use super::claims::{Claims, Current};
use super::coverage::Coverage;
use super::refusal::{self, Refusal};
use super::{Nothing, Position, Side, Start, Step, Verdict};
use crate::envelope::{Body, Claim, Envelope, LinkKind, NO_CLAIM, Part};
use crate::error::Stop;
use crate::lsn::Lsn;

/// Reads a lane: records in, links out.
#[derive(Clone, Debug)]
pub struct Reader {
    position: Position,
    covered: Coverage,
    newest: Current,
    claims: Claims,
    /// The offset of setup's heartbeat, which voids the claims of older incarnations.
    setup_offset: i64,
    firm: FirmLink,
    /// Another view than F's was newest since F was taken.
    view_changed: bool,
    /// Which commit ends at P, once that link came by.
    commit: Option<CommitIdentity>,
    run: Option<ArrivingParts>,
    /// Whether the record at hand ended a run that was not whole.
    voided: bool,
    place: StartStatus,
    start: Start,
    first_offset: Option<i64>,
    /// The first record preceded P's claim, both by its offset and by its claim number.
    started_early: bool,
    last_offset: i64,
}

/// F, the last link taken that every producer with its options has: P, or what stands before the
/// messages at P (hazard 16).
#[derive(Clone, Copy, Debug)]
struct FirmLink {
    end_lsn: Lsn,
    options_hash: Option<i64>,
}

/// What tells a commit from another one that ends at the same LSN of another WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CommitIdentity {
    xid: u32,
    time_us: i64,
}

/// The link whose parts are arriving.
#[derive(Clone, Copy, Debug)]
struct ArrivingParts {
    commit_lsn: Lsn,
    /// The `seq` of part 0.
    first_seq: i64,
    next_number: u32,
    names_tables: bool,
}

/// What the reader knows of the place it started at.
#[derive(Clone, Debug)]
enum StartStatus {
    /// Nothing yet.
    Unknown(Start),
    /// Started at or before the place where P was taken.
    Following,
    /// Started at the log's first record, which followed P: older claims may be gone.
    FollowingFromLogStart,
    /// Asked to be started further back.
    TooFar,
    /// Stopped.
    Stopped(Stop),
}

impl Reader {
    /// A reader that stands at `position`.
    pub fn new(position: Position, start: Start) -> Reader {
        Reader {
            position,
            covered: Coverage::up_to(position.end_lsn),
            newest: Current::of_position(&position),
            claims: Claims::default(),
            setup_offset: NO_CLAIM,
            firm: FirmLink {
                end_lsn: position.end_lsn,
                options_hash: position.options_hash,
            },
            // Of a position without options it is not known what stands before it.
            view_changed: position.options_hash.is_none(),
            commit: None,
            run: None,
            voided: false,
            place: StartStatus::Unknown(start),
            start,
            first_offset: None,
            started_early: false,
            last_offset: -1,
        }
    }

    /// Puts the reader at another offset of the log. Its position stays; parts that were kept of
    /// an unfinished link are void.
    pub fn restart(&mut self, start: Start) {
        *self = Reader::new(self.position, start);
    }

    /// Where the reader stands: behind the last whole link.
    pub fn position(&self) -> Position {
        self.position
    }

    /// K: no link ends between the position and this LSN.
    pub fn quiet_until(&self) -> Lsn {
        self.covered.end()
    }

    /// Whether the reader knows that it started early enough, and has not stopped.
    pub fn is_following(&self) -> bool {
        matches!(
            self.place,
            StartStatus::Following | StartStatus::FollowingFromLogStart
        )
    }

    /// Says what the record at `offset` is.
    pub fn offer(&mut self, offset: i64, record: &Envelope) -> Step {
        self.voided = false;
        let verdict = match self.judge(offset, record) {
            Ok(verdict) => verdict,
            Err(Refusal::SeekBack) => self.too_far(),
            Err(Refusal::Stop(_)) if self.is_in_doubt() => self.too_far(),
            Err(Refusal::Stop(stop)) => {
                self.void_run();
                self.place = StartStatus::Stopped(stop.clone());
                Verdict::Stop(stop)
            }
        };
        Step {
            voided: self.voided,
            verdict,
        }
    }

    fn too_far(&mut self) -> Verdict {
        self.void_run();
        self.place = StartStatus::TooFar;
        Verdict::SeekBack
    }

    /// Only a record under P's claim says where the reader started, and a zombie may have written
    /// it (hazard 15): what does not fit is no fact before it was read from P's claim on.
    fn is_in_doubt(&self) -> bool {
        let claim_offset = self.position.claim_offset;
        matches!(self.place, StartStatus::Following)
            && self.start == Start::Offset
            && claim_offset != NO_CLAIM
            && !self.started_early
    }

    fn judge(&mut self, offset: i64, record: &Envelope) -> Result<Verdict, Refusal> {
        match &self.place {
            StartStatus::Stopped(stop) => return Err(Refusal::Stop(stop.clone())),
            StartStatus::TooFar => return Err(Refusal::SeekBack),
            _ => {}
        }
        if offset <= self.last_offset {
            return Err(refusal::out_of_order(offset, self.last_offset));
        }
        self.last_offset = offset;
        if self.first_offset.is_none() {
            let own = self.position.claim_offset;
            self.first_offset = Some(offset);
            self.started_early = offset <= own && record.claim_offset < own;
        }
        if record.incarnation != self.position.incarnation {
            return self.foreign(offset, record);
        }
        match &record.body {
            Body::Claim(claim) if claim.id == [0; 16] => {
                return self.claim_without_id(offset, record, claim);
            }
            Body::Claim(claim) => return self.claim(offset, record, claim),
            _ if self.newest.voids(record.claim_offset) => return self.void(offset, record),
            Body::Notice(_) => return Ok(Verdict::Notice),
            _ => {}
        }
        if let StartStatus::Unknown(start) = self.place
            && let Some(verdict) = self.settle(offset, record, start)?
        {
            return Ok(verdict);
        }
        self.expect_newest(offset, record)?;
        match &record.body {
            Body::Part(part) => self.part(offset, record, part),
            _ => self.heartbeat(offset, record),
        }
    }

    /// Drops a record of a replaced claim, unless it opens the last claim: then its producer took
    /// an offset of a mirror for its number, and everything it writes would be dropped.
    fn void(&self, offset: i64, record: &Envelope) -> Result<Verdict, Refusal> {
        let opens_claim = record.seq == 1
            && record.claim_offset == offset - 1
            && self.claims.waiting() == Some(record.claim_offset);
        match opens_claim && self.is_following() && self.newest.number > offset {
            true => Err(refusal::claim_number_too_low(offset, self.newest.number)),
            false => Ok(Verdict::Nothing(Nothing::Void)),
        }
    }

    /// A record of another incarnation (hazards 13 and 14).
    fn foreign(&mut self, offset: i64, record: &Envelope) -> Result<Verdict, Refusal> {
        let void_below = self.newest.number.max(self.setup_offset);
        match self.place {
            StartStatus::Unknown(_)
                if self.started_early && offset >= self.position.claim_offset =>
            {
                Err(Refusal::Stop(refusal::own_claim_missing(&self.position)))
            }
            _ if writer_of(offset, record) < void_below => Ok(Verdict::Nothing(Nothing::Void)),
            StartStatus::Unknown(start) if self.position.claim_offset == NO_CLAIM => match start {
                Start::LogStart => Ok(Verdict::Nothing(Nothing::Foreign)),
                Start::Offset => Err(Refusal::SeekBack),
            },
            _ => Err(refusal::other_incarnation(
                offset,
                record.incarnation,
                &self.position,
            )),
        }
    }

    /// A claim record. It comes into force with the first link or heartbeat under it, so the claim
    /// of a producer that was refused does no harm.
    fn claim(&mut self, offset: i64, record: &Envelope, claim: &Claim) -> Result<Verdict, Refusal> {
        if self.start == Start::Offset && self.first_offset == Some(offset) && !self.started_early {
            return Err(Refusal::SeekBack);
        }
        if !self.claims.insert(offset, record, claim) {
            return Ok(Verdict::Nothing(Nothing::Repeat));
        }
        if self
            .newest
            .generation
            .is_some_and(|own| own < claim.generation)
        {
            self.newest.replaced = true;
            self.void_run();
        }
        Ok(Verdict::Claim)
    }

    /// A claim record without an id: its offset is its number, and it is in force at once.
    fn claim_without_id(
        &mut self,
        offset: i64,
        record: &Envelope,
        claim: &Claim,
    ) -> Result<Verdict, Refusal> {
        let Position {
            claim_offset,
            options_hash,
            ..
        } = self.position;
        match self.place {
            _ if offset < self.newest.number => return Ok(Verdict::Nothing(Nothing::Void)),
            _ if offset == claim_offset => {
                if options_hash.is_some_and(|hash| hash != record.options_hash) {
                    return Err(Refusal::Stop(refusal::own_claim_missing(&self.position)));
                }
                self.place = StartStatus::Following;
            }
            StartStatus::Unknown(_) if self.started_early => {
                return Err(Refusal::Stop(refusal::own_claim_missing(&self.position)));
            }
            StartStatus::Unknown(Start::Offset) => return Err(Refusal::SeekBack),
            StartStatus::Unknown(Start::LogStart) => {}
            _ if claim.confirmed_lsn > self.covered.end() => {
                return Err(refusal::claim_above(
                    offset,
                    claim.confirmed_lsn,
                    self.covered.end(),
                ));
            }
            _ => {}
        }
        self.adopt(Current::at_offset(offset, record, claim));
        Ok(Verdict::Claim)
    }

    /// Makes a claim the newest.
    fn adopt(&mut self, newest: Current) {
        self.void_run();
        self.view_changed |= newest.options_hash != self.firm.options_hash;
        self.newest = newest;
    }

    fn void_run(&mut self) {
        self.voided |= self.run.take().is_some();
    }

    /// The first records of a reader that does not know its place yet (hazards 8, 9, 10). Nothing
    /// is returned for a record that settles it and is still to be judged.
    fn settle(
        &mut self,
        offset: i64,
        record: &Envelope,
        start: Start,
    ) -> Result<Option<Verdict>, Refusal> {
        let passed_own_claim = self.started_early
            && self.claims.generation().is_none()
            && record.claim_offset < offset;
        match (self.position.side_by_content(record), start) {
            (Side::AtOrBefore, _) => {
                self.place = StartStatus::Following;
                if record.claim_offset != NO_CLAIM {
                    self.newest.generation = self.claims.generation();
                    return Ok(None);
                }
                if record.end_lsn != self.position.end_lsn {
                    return Err(refusal::other_start(record.end_lsn, self.position.end_lsn));
                }
                // Setup's heartbeat: what claims stand before it are those of older lives.
                self.setup_offset = offset;
                Ok(Some(Verdict::Nothing(Nothing::Repeat)))
            }
            (Side::Unsaid, _) => Ok(Some(Verdict::Nothing(Nothing::Void))),
            (Side::After, _) if passed_own_claim => {
                Err(Refusal::Stop(refusal::own_claim_missing(&self.position)))
            }
            (Side::After, Start::Offset) => Err(Refusal::SeekBack),
            (Side::After, Start::LogStart) => self.settle_at_log_start(offset, record),
        }
    }

    fn settle_at_log_start(
        &mut self,
        offset: i64,
        record: &Envelope,
    ) -> Result<Option<Verdict>, Refusal> {
        if record.claim_offset > self.newest.number {
            let claim = self.claims.resolve(record, self.covered.end());
            self.adopt(claim.unwrap_or(Current::of_record(record)));
        }
        let p = self.position.end_lsn;
        let known = match &record.body {
            Body::Part(part) => part.commit_lsn < p,
            _ => record.end_lsn <= p,
        };
        if known {
            return Ok(Some(Verdict::Nothing(Nothing::Repeat)));
        }
        // Under other options, P itself may be no link (hazard 5).
        let has_other_view =
            (self.position.options_hash).is_some_and(|hash| hash != record.options_hash);
        let follows = record.previous_end_lsn == p || has_other_view && record.previous_end_lsn < p;
        let begun_before = matches!(&record.body, Body::Part(part) if part.number > 0);
        if !follows || begun_before {
            return Err(refusal::truncated(offset, record, &self.position));
        }
        self.place = StartStatus::FollowingFromLogStart;
        Ok(None)
    }

    /// A record's claim must have come by before it, with the same options.
    fn expect_newest(&mut self, offset: i64, record: &Envelope) -> Result<(), Refusal> {
        if record.claim_offset > self.newest.number {
            let (number, covered) = (record.claim_offset, self.covered.end());
            let gone = number > offset || self.first_offset.is_some_and(|first| number < first);
            let claim = match (self.claims.resolve(record, covered), &self.place) {
                (Some(claim), _) => claim,
                (None, StartStatus::FollowingFromLogStart) if gone => Current::of_record(record),
                // It was a zombie that said where we are (hazard 15).
                (None, StartStatus::Following) if gone && self.start == Start::Offset => {
                    return Err(Refusal::SeekBack);
                }
                (None, _) => return Err(refusal::impossible_claim(offset, number)),
            };
            if let Some(confirmed) = claim.confirmed.filter(|confirmed| *confirmed > covered) {
                return Err(refusal::claim_above(offset, confirmed, covered));
            }
            self.adopt(claim);
        }
        if self.covered.predates(record) && self.newest.confirmed.is_some() {
            self.uncover(self.position.end_lsn);
        }
        match self.newest.options_hash {
            Some(hash) if hash != record.options_hash => {
                Err(refusal::other_options(offset, record.claim_offset))
            }
            _ => Ok(()),
        }
    }

    /// Takes heartbeats back to `lsn`, or to where the newest claim resumed (hazard 17).
    fn uncover(&mut self, lsn: Lsn) {
        self.covered
            .uncover(lsn.max(self.newest.confirmed.unwrap_or(lsn)));
    }

    fn heartbeat(&mut self, offset: i64, record: &Envelope) -> Result<Verdict, Refusal> {
        let (previous, end) = (record.previous_end_lsn, record.end_lsn);
        if previous > end {
            return Err(refusal::inconsistent(offset, record));
        }
        if previous > self.covered.end() {
            return Err(refusal::gap(offset, record, self.covered.end()));
        }
        if end <= self.covered.end() {
            // Once this heartbeat is confirmed, the next claim would hide that P is gone.
            if end >= self.position.end_lsn && record.claim_offset != self.position.claim_offset {
                self.expect_explained(offset, record)?;
            }
            return Ok(Verdict::Nothing(Nothing::Repeat));
        }
        self.expect_explained(offset, record)?;
        if self.run.is_some_and(|run| end > run.commit_lsn) {
            return Err(refusal::diverged(offset, record, &self.position));
        }
        self.covered.extend(record);
        Ok(Verdict::Quiet(end))
    }

    fn part(&mut self, offset: i64, record: &Envelope, part: &Part) -> Result<Verdict, Refusal> {
        let end_fits = if part.last {
            part.commit_lsn < record.end_lsn
        } else {
            record.end_lsn.is_invalid()
        };
        if !end_fits || record.previous_end_lsn > part.commit_lsn {
            return Err(refusal::inconsistent(offset, record));
        }
        if let Some(since) = self.covered.quiet_since(record)
            && (since..self.covered.end()).contains(&part.commit_lsn)
        {
            // Heartbeats with the same options reported no link here: hazard 16, or else 17.
            self.expect_explained(offset, record)?;
            match holds_only_messages(part) && record.end_lsn <= self.covered.end() {
                true => self.covered.skip_to(record.end_lsn),
                false => self.uncover(since),
            }
        }
        if part.commit_lsn < self.covered.end() {
            // WAL records do not overlap: what starts below P or K ends at or below it.
            let spans = |lsn| part.commit_lsn < lsn && lsn < record.end_lsn;
            if spans(self.covered.end())
                || spans(self.position.end_lsn)
                || self.is_another_at_p(record, part)
            {
                return Err(refusal::diverged(offset, record, &self.position));
            }
            return Ok(Verdict::Nothing(Nothing::Repeat));
        }
        match self.run {
            Some(run) if run.commit_lsn != part.commit_lsn => {
                return Err(refusal::diverged(offset, record, &self.position));
            }
            Some(run) if part.number > 0 && part.number < run.next_number => {
                return Ok(Verdict::Nothing(Nothing::Repeat));
            }
            Some(run) if part.number == 0 && record.seq > 0 && record.seq == run.first_seq => {
                return Ok(Verdict::Nothing(Nothing::Repeat));
            }
            Some(run) if part.number == run.next_number => {}
            _ if part.number == 0 => self.begin(offset, record)?,
            _ => {
                return Err(refusal::part_missing(
                    offset,
                    part,
                    self.run.map(|run| run.next_number),
                ));
            }
        }
        let names_tables = !part.tables.is_empty() || self.run.is_some_and(|run| run.names_tables);
        if part.last {
            let may_be_nothing = may_be_omitted(part) && !names_tables;
            self.commit = Some(commit_of(part));
            return Ok(Verdict::Link(self.take(record, may_be_nothing)));
        }
        self.run = Some(ArrivingParts {
            commit_lsn: part.commit_lsn,
            first_seq: self.run.map_or(record.seq, |run| run.first_seq),
            next_number: part.number + 1,
            names_tables,
        });
        Ok(Verdict::Part)
    }

    /// Whether a link that was known ends where the last one taken does, and is not that one: the
    /// publisher came back from a backup and wrote as much again (hazard 7).
    fn is_another_at_p(&mut self, record: &Envelope, part: &Part) -> bool {
        let commit = commit_of(part);
        record.end_lsn == self.position.end_lsn && *self.commit.get_or_insert(commit) != commit
    }

    /// A run that may be taken begins, or begins again.
    fn begin(&mut self, offset: i64, record: &Envelope) -> Result<(), Refusal> {
        if record.previous_end_lsn > self.covered.end() {
            return Err(refusal::gap(offset, record, self.covered.end()));
        }
        self.expect_explained(offset, record)?;
        self.void_run();
        Ok(())
    }

    /// A link is whole; one that may be nothing to another producer holds in no view (hazard 16).
    fn take(&mut self, record: &Envelope, may_be_nothing: bool) -> Position {
        self.run = None;
        self.covered = Coverage::up_to(record.end_lsn);
        if !may_be_nothing {
            self.view_changed = false;
            self.firm = FirmLink {
                end_lsn: record.end_lsn,
                options_hash: Some(record.options_hash),
            };
        }
        self.position = Position {
            incarnation: record.incarnation,
            end_lsn: record.end_lsn,
            claim_offset: record.claim_offset,
            options_hash: (!may_be_nothing).then_some(record.options_hash),
        };
        self.position
    }

    /// Rule 5: what passes over P must be explained by a new claim (hazards 5, 6, 7), or hold to F
    /// (hazard 16).
    fn expect_explained(&self, offset: i64, record: &Envelope) -> Result<(), Refusal> {
        let (previous, firm) = (record.previous_end_lsn, self.firm.end_lsn);
        let explained = previous >= self.position.end_lsn
            || (self.newest.number != self.position.claim_offset
                && (previous >= firm
                    || self.view_changed
                    || self.newest.confirmed.is_some_and(|c| c >= firm)));
        if explained {
            Ok(())
        } else {
            Err(refusal::diverged(offset, record, &self.position))
        }
    }
}

fn commit_of(part: &Part) -> CommitIdentity {
    CommitIdentity {
        xid: part.xid,
        time_us: part.commit_time_us,
    }
}

/// The claim under which a record was written.
fn writer_of(offset: i64, record: &Envelope) -> i64 {
    match record.body {
        Body::Claim(_) => offset,
        _ => record.claim_offset,
    }
}

/// Whether another producer may omit a link of this kind if it changes no table.
fn may_be_omitted(part: &Part) -> bool {
    matches!(part.kind, LinkKind::Transaction | LinkKind::Message)
}

/// Whether the part is a whole link that holds only logical messages.
fn holds_only_messages(part: &Part) -> bool {
    may_be_omitted(part) && part.number == 0 && part.last && part.tables.is_empty()
}
