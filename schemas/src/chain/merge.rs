//! Merges the chains of several lanes into one chain in LSN order.
//!
//! Each input has its own [`Reader`], which drops duplicates and detects gaps, and holds at most
//! one record. The output is a valid chain that starts at [`Merge::position`], so code written for
//! one lane can read it. Its offsets, claims and predecessors are synthetic.
//!
//! The link with the lowest LSN leaves once no input can still deliver an earlier one. If the
//! inputs are all lanes of the stream, its predecessor in the WAL has normally just left, and idle
//! lanes cause no delay. Otherwise the merge waits for each input's next link or heartbeat.
//!
//! Inputs may start at different positions. Each delivers only the links above its own.

use crate::chain::{Position, Reader, Start, Verdict};
use crate::envelope::{Body, Claim, Envelope, Heartbeat, NO_CLAIM, Part};
use crate::error::{Notice, Stop};
use crate::incarnation::Incarnation;
use crate::lsn::Lsn;

/// A record of the merged chain.
#[derive(Clone, Debug)]
pub struct Merged<T> {
    /// Its offset in the merged chain, counted from 0.
    pub offset: i64,
    /// The record. A claim voids the parts of an unfinished link.
    pub envelope: Envelope,
    /// Where a part was read. `None` for other records.
    pub source: Option<Source<T>>,
}

/// Where a part was read.
#[derive(Clone, Debug)]
pub struct Source<T> {
    /// The number of the input.
    pub input: usize,
    /// The offset in that input.
    pub offset: i64,
    /// The input's position after the link, if this is the link's last part.
    pub position: Option<Position>,
    /// The value that was offered with the record.
    pub tag: T,
}

/// Why a record was not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The input started too late. Call [`Merge::restart`] and read it from an earlier offset.
    SeekBack,
    /// The input cannot be read any further.
    Stop(Stop),
    /// The link precedes one that has already left, which can happen after a publisher was
    /// restored. Continue with a new merge at the positions of the links that have left.
    Reordered,
}

/// An input's next part.
#[derive(Debug)]
struct InputHead<T> {
    envelope: Envelope,
    commit_lsn: Lsn,
    /// Every earlier link of the stream ends at or below this LSN.
    follows: Lsn,
    source: Source<T>,
}

#[derive(Debug)]
struct MergeInput<T> {
    reader: Reader,
    head: Option<InputHead<T>>,
    /// The timeline of the last record that extended the input.
    timeline: u32,
    notice: Option<Notice>,
}

impl<T> MergeInput<T> {
    fn new(position: Position, start: Start) -> Self {
        Self {
            reader: Reader::new(position, start),
            head: None,
            timeline: 0,
            notice: None,
        }
    }

    /// No link that has yet to leave this input ends at or below the result. Heartbeats of an
    /// earlier timeline do not count, because a failover may have discarded their range.
    fn covered(&self, timeline: u32) -> Lsn {
        match &self.head {
            Some(head) => head.commit_lsn,
            None if self.timeline < timeline => self.reader.position().end_lsn,
            None => self.reader.quiet_until(),
        }
    }
}

/// The merge of several lanes. `T` is data of the caller that travels with each part.
#[derive(Debug)]
pub struct Merge<T> {
    inputs: Vec<MergeInput<T>>,
    start: Position,
    next_offset: i64,
    /// The current claim of the merged chain; `None` if a new one is due.
    claim: Option<i64>,
    timeline: u32,
    /// The end of the last link that left.
    end: Lsn,
    /// The end of the last link or heartbeat that left.
    covered: Lsn,
    /// No link that has yet to leave ends at or below this LSN, according to the caller.
    complete: Lsn,
    /// The input whose link has partly left.
    open: Option<usize>,
    /// Whether the last record that left was a notice.
    shows_notice: bool,
    /// Whether a heartbeat must leave even if it covers nothing new.
    is_heartbeat_due: bool,
}

impl<T> Merge<T> {
    /// A merge of inputs that are numbered from 0 in the given order.
    pub fn new(lanes: impl IntoIterator<Item = (Position, Start)>) -> Self {
        let input = |(position, start)| MergeInput::new(position, start);
        let inputs: Vec<MergeInput<T>> = lanes.into_iter().map(input).collect();
        let start = start_of(inputs.iter().map(|input| input.reader.position()));
        Self {
            inputs,
            start,
            next_offset: 0,
            claim: None,
            timeline: 0,
            end: start.end_lsn,
            covered: start.end_lsn,
            complete: Lsn::INVALID,
            open: None,
            shows_notice: false,
            is_heartbeat_due: false,
        }
    }

    /// Replaces an input, or adds the one with the next number. This is for a caller that learns
    /// the lanes and their positions while it reads.
    ///
    /// # Panics
    /// If `input` is greater than the number of inputs.
    pub fn set_input(&mut self, input: usize, position: Position, start: Start) {
        self.void(input);
        match self.inputs.get_mut(input) {
            Some(old) => *old = MergeInput::new(position, start),
            None => self.inputs.insert(input, MergeInput::new(position, start)),
        }
    }

    /// The position from which to read the merged chain.
    pub fn position(&self) -> Position {
        self.start
    }

    /// Whether the input has room for a record.
    pub fn wants(&self, input: usize) -> bool {
        self.inputs[input].head.is_none()
    }

    /// The end of the last link or heartbeat that the input has accepted.
    pub fn read_until(&self, input: usize) -> Lsn {
        self.inputs[input].reader.quiet_until()
    }

    /// Requests a heartbeat even if it covers nothing new, for a caller that attaches data to it.
    pub fn repeat_heartbeat(&mut self) {
        self.is_heartbeat_due = true;
    }

    /// Notes that the inputs' positions include every link up to `lsn`. The link after it then
    /// needs no heartbeats of the other inputs.
    pub fn assume_complete(&mut self, lsn: Lsn) {
        self.complete = lsn;
    }

    /// Takes an input's next record. `wal_previous` is the end of the preceding link in any lane,
    /// if the record names it.
    ///
    /// # Panics
    /// If the input has no room: see [`Self::wants`].
    pub fn offer(
        &mut self,
        input: usize,
        offset: i64,
        envelope: Envelope,
        wal_previous: Option<Lsn>,
        tag: T,
    ) -> Result<(), Refused> {
        assert!(self.wants(input), "input {input} already holds a record");
        let step = self.inputs[input].reader.offer(offset, &envelope);
        if step.voided {
            self.void(input);
        }
        let lane = &mut self.inputs[input];
        if step.verdict == Verdict::Part || envelope.end_lsn == lane.reader.quiet_until() {
            lane.timeline = lane.timeline.max(envelope.timeline);
        }
        let (commit_lsn, position) = match (step.verdict, &envelope.body) {
            (Verdict::Part, Body::Part(part)) => (part.commit_lsn, None),
            (Verdict::Link(position), Body::Part(part)) => (part.commit_lsn, Some(position)),
            (Verdict::SeekBack, _) => return Err(Refused::SeekBack),
            (Verdict::Stop(stop), _) => return Err(Refused::Stop(stop)),
            (Verdict::Nothing(_), _) => return Ok(()),
            (_, body) => {
                lane.notice = match body {
                    Body::Notice(notice) => Some(notice.clone()),
                    _ => None,
                };
                return Ok(());
            }
        };
        if commit_lsn < self.end {
            return Err(Refused::Reordered);
        }
        lane.notice = None;
        let known = wal_previous.filter(|lsn| !lsn.is_invalid());
        lane.head = Some(InputHead {
            envelope,
            commit_lsn,
            follows: known.map_or(commit_lsn, |lsn| lsn.min(commit_lsn)),
            source: Source {
                input,
                offset,
                position,
                tag,
            },
        });
        Ok(())
    }

    /// Prepares an input for records from another offset, after [`Refused::SeekBack`].
    pub fn restart(&mut self, input: usize, start: Start) {
        self.void(input);
        self.inputs[input].reader.restart(start);
    }

    /// The next record of the merged chain, or `None` until more is offered.
    pub fn pop(&mut self) -> Option<Merged<T>> {
        self.pop_released(|_| true)
    }

    /// Like [`Self::pop`], but a link stays until `is_released` accepts its first part. Meanwhile,
    /// a heartbeat covers the WAL before it.
    pub fn pop_released(&mut self, is_released: impl FnOnce(&Part) -> bool) -> Option<Merged<T>> {
        if self.claim.is_none() {
            return Some(self.new_claim());
        }
        if let Some(input) = self.open.or_else(|| self.next_link(is_released))
            && let Some(InputHead {
                envelope, source, ..
            }) = self.inputs[input].head.take()
        {
            self.timeline = envelope.timeline;
            let mut merged = self.emit(self.end, envelope.end_lsn, envelope.body);
            self.open = source.position.is_none().then_some(input);
            if let Some(position) = source.position {
                (self.end, self.covered) = (position.end_lsn, position.end_lsn);
            }
            merged.source = Some(source);
            return Some(merged);
        }
        let timeline = self.inputs.iter().map(|input| input.timeline).min()?;
        self.is_heartbeat_due |= timeline > self.timeline;
        self.timeline = self.timeline.max(timeline);
        let covered = self.inputs.iter().map(|input| input.covered(self.timeline));
        let covered = covered.min()?.max(self.end);
        if self.open.is_none() && (covered > self.covered || self.is_heartbeat_due) {
            self.is_heartbeat_due = false;
            self.covered = covered;
            return Some(self.emit(self.end, covered, Body::Heartbeat(Heartbeat {})));
        }
        match self.inputs.iter().find_map(|input| input.notice.as_ref()) {
            Some(notice) if !self.shows_notice => {
                let body = Body::Notice(notice.clone());
                Some(self.emit(Lsn::INVALID, Lsn::INVALID, body))
            }
            None if self.shows_notice && self.open.is_none() => Some(self.new_claim()),
            _ => None,
        }
    }

    /// The input with the lowest link, if nothing can still precede that link.
    fn next_link(&self, is_released: impl FnOnce(&Part) -> bool) -> Option<usize> {
        let heads = self.inputs.iter().filter_map(|input| input.head.as_ref());
        let head = heads.min_by_key(|head| head.commit_lsn)?;
        let is_past = |input: &MergeInput<T>| input.covered(head.envelope.timeline) >= head.follows;
        let is_next =
            head.follows <= self.end.max(self.complete) || self.inputs.iter().all(is_past);
        match &head.envelope.body {
            Body::Part(part) if is_next && is_released(part) => Some(head.source.input),
            _ => None,
        }
    }

    fn void(&mut self, input: usize) {
        if self.open == Some(input) {
            (self.open, self.claim) = (None, None);
        }
    }

    /// A claim without an id is in force at once, and its offset is its number.
    fn new_claim(&mut self) -> Merged<T> {
        let claim = Claim {
            generation: 0,
            id: [0; 16],
            confirmed_lsn: Lsn::INVALID,
            system_identifier: String::new(),
            database: String::new(),
            slot: String::new(),
            publications: Vec::new(),
            protocol: 0,
            writer: String::new(),
            two_phase_lsn: Lsn::INVALID,
        };
        self.claim = None;
        let merged = self.emit(Lsn::INVALID, Lsn::INVALID, Body::Claim(claim));
        self.claim = Some(merged.offset);
        merged
    }

    fn emit(&mut self, previous_end_lsn: Lsn, end_lsn: Lsn, body: Body) -> Merged<T> {
        let offset = self.next_offset;
        self.next_offset += 1;
        self.shows_notice = matches!(body, Body::Notice(_));
        let envelope = Envelope {
            incarnation: self.start.incarnation,
            timeline: self.timeline,
            claim_offset: self.claim.unwrap_or(NO_CLAIM),
            options_hash: 0,
            seq: 0,
            end_lsn,
            previous_end_lsn,
            body,
        };
        Merged {
            offset,
            envelope,
            source: None,
        }
    }
}

/// The position at which the merged chain of lanes at these positions starts.
pub fn start_of(positions: impl IntoIterator<Item = Position>) -> Position {
    let lowest = positions.into_iter().min_by_key(|one| one.end_lsn);
    Position {
        claim_offset: 0,
        options_hash: Some(0),
        ..lowest.unwrap_or(Position::start(Incarnation([0; 16]), Lsn::INVALID))
    }
}
