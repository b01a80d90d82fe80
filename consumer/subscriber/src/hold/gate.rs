//! The consumer's side of a hold: decides which records may go on to the engine.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;
use walbraid_schemas::{Body, Envelope, LinkKind, Lsn, Part};

use super::{Answer, Phase, Request, json};

/// Admitted transactions that are remembered. One that waits for a synchronous standby is in the
/// stream before the publisher's snapshots see it.
const RECENT_MAX: usize = 16_384;

/// A transaction ID further above xmax than this is from before a wraparound.
const AHEAD_MAX: u32 = 1 << 26;

/// How long the gate polls often after a request, because another one is likely to follow.
const ALERT: Duration = Duration::from_secs(2);
const ALERT_INTERVAL: Duration = Duration::from_millis(20);

/// The same after a new phase, which usually ends within a few round trips.
const HURRY: Duration = Duration::from_millis(50);
const HURRY_INTERVAL: Duration = Duration::from_millis(2);

/// Frequent polls would slow a consumer that has a backlog before the snapshot.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(200);

const EXCHANGE: &str = "
UPDATE walbraid.holds_writer
SET answers = answers || jsonb_build_object($2::jsonb ->> 'lanes', $2::jsonb)
WHERE stream = $1 AND expires_at > clock_timestamp()
RETURNING request::text";

/// One exchange of a gate with the subscriber.
pub struct HoldPoll {
    stream: String,
    answer: String,
}

impl HoldPoll {
    /// Stores the answer and returns the current request, for [`HoldGate::follow`].
    pub async fn send(&self, sql: &Client) -> Result<Option<Request>, Failure> {
        let rows = sql
            .query_typed(
                EXCHANGE,
                &[(&self.stream, Type::TEXT), (&self.answer, Type::TEXT)],
            )
            .await?;
        Ok(rows
            .first()
            .and_then(|row| serde_json::from_str(row.get(0)).ok()))
    }
}

/// The gate in front of one engine.
#[derive(Default)]
pub struct HoldGate {
    stream: String,
    request: Option<Request>,
    requested_at: Option<Instant>,
    phase_began_at: Option<Instant>,
    answer: Answer,
    recent: VecDeque<u32>,
    /// The end LSN of the last admitted transaction.
    admitted: Lsn,
}

impl HoldGate {
    pub fn new(stream: &str, lanes: &[u32]) -> Self {
        Self {
            stream: stream.to_owned(),
            answer: Answer {
                lanes: lanes.to_vec(),
                ..Answer::default()
            },
            ..Self::default()
        }
    }

    /// Reading starts again from the applied position.
    pub fn restart(&mut self, applied: Lsn) {
        (self.request, self.admitted) = (None, Lsn::INVALID);
        (self.answer.covered, self.answer.has_failed) = (applied, true);
    }

    /// The time until the next [`HoldPoll`], during and shortly after a request.
    pub fn choose_interval(&self) -> Option<Duration> {
        let is_within = |time: Option<Instant>, limit| time.is_some_and(|at| at.elapsed() < limit);
        if is_within(self.phase_began_at, HURRY) {
            return Some(HURRY_INTERVAL);
        }
        if self.request.as_ref().is_some_and(|request| {
            request.phase == Phase::Advance
                && self.answer.first_hidden.is_none()
                && self.answer.covered < request.wal_end
        }) {
            return Some(BACKLOG_INTERVAL);
        }
        is_within(self.requested_at, ALERT).then_some(ALERT_INTERVAL)
    }

    /// The next poll, with the answer as it is now.
    pub fn prepare_poll(&self) -> HoldPoll {
        HoldPoll {
            stream: self.stream.clone(),
            answer: json(&self.answer),
        }
    }

    /// Obeys `request` from now on. Without one, the gate is open.
    pub fn follow(&mut self, request: Option<Request>) {
        let answer = &mut self.answer;
        if let Some(request) = &request {
            if answer.id != request.id || answer.phase != request.phase {
                self.phase_began_at = Some(Instant::now());
            }
            if self.request.as_ref().is_none_or(|old| old.id != request.id) {
                answer.has_failed = request.phase != Phase::Listen;
                (answer.id, answer.first_hidden) = (request.id, None);
            } else if (answer.phase, request.phase) == (Phase::Pause, Phase::Advance) {
                answer.has_failed |= self.recent.iter().any(|xid| hides(request, *xid));
                answer.last_visible = self.admitted;
            }
            answer.phase = request.phase;
            self.requested_at = Some(Instant::now());
        }
        self.request = request;
    }

    /// Whether the record may go on. If not, the caller offers it again after the next poll.
    pub fn admits(&mut self, record: &Envelope) -> bool {
        if let Body::Part(part) = &record.body
            && changes_rows(part)
            && !self.admits_commit(part.xid, part.commit_lsn, record.end_lsn)
        {
            return false;
        }
        self.answer.covered = self.answer.covered.max(record.end_lsn);
        true
    }

    fn admits_commit(&mut self, xid: u32, commit_lsn: Lsn, end_lsn: Lsn) -> bool {
        let answer = &mut self.answer;
        answer.covered = answer.covered.max(commit_lsn);
        if let Some(request) = self.request.as_ref().filter(|_| !answer.has_failed) {
            match request.phase {
                Phase::Listen => {}
                Phase::Pause => return false,
                phase if commit_lsn >= request.wal_end || hides(request, xid) => {
                    answer.first_hidden.get_or_insert(commit_lsn);
                    if phase == Phase::Advance {
                        return false;
                    }
                }
                _ if answer.first_hidden.is_some() => answer.has_failed = true,
                _ => answer.last_visible = answer.last_visible.max(end_lsn),
            }
        }
        if self.recent.back() != Some(&xid) {
            if self.recent.len() == RECENT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back(xid);
        }
        self.admitted = self.admitted.max(end_lsn);
        true
    }
}

fn hides(snapshot: &Request, xid: u32) -> bool {
    snapshot
        .xmax
        .is_some_and(|xmax| xid.wrapping_sub(xmax) < AHEAD_MAX)
        || snapshot.in_progress.contains(&xid)
}

/// Whether applying the part's link can change what a reader of the tables sees.
fn changes_rows(part: &Part) -> bool {
    match part.kind {
        LinkKind::Transaction => !part.tables.is_empty() || part.number > 0 || !part.last,
        kind => matches!(kind, LinkKind::CommitPrepared | LinkKind::Ddl),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The snapshot sees the transactions below 10, except 5.
    fn enter(gate: &mut HoldGate, phases: &[Phase]) {
        for &phase in phases {
            let (in_progress, wal_end) = (vec![5], Lsn(1000));
            gate.follow(Some(Request {
                id: 1,
                phase,
                xmax: Some(10),
                in_progress,
                wal_end,
            }));
        }
    }

    fn commit(gate: &mut HoldGate, xid: u32, lsn: u64) -> bool {
        gate.admits_commit(xid, Lsn(lsn), Lsn(lsn + 10))
    }

    #[test]
    fn the_gate_stops_at_the_first_hidden_commit_and_notices_a_visible_one_after_it() {
        let gate = &mut HoldGate::new("s", &[0]);
        enter(gate, &[Phase::Listen, Phase::Pause]);
        assert!(!commit(gate, u32::MAX, 100));
        enter(gate, &[Phase::Advance]);
        assert!(commit(gate, u32::MAX, 100) && !commit(gate, 5, 200));
        let matches = |lsn| gate.answer.matches(&[(0, Lsn(lsn))].into());
        assert_eq!([100, 110, 210].map(matches), [false, true, false]);
        enter(gate, &[Phase::Release]);
        assert!(commit(gate, 5, 200) && commit(gate, 10, 300) && !gate.answer.has_failed);
        assert!(commit(gate, 6, 400) && gate.answer.has_failed);
    }

    #[test]
    fn the_gate_polls_often_only_while_its_answer_is_about_to_change() {
        let gate = &mut HoldGate::new("s", &[0]);
        assert_eq!(gate.choose_interval(), None);
        enter(gate, &[Phase::Listen, Phase::Pause, Phase::Advance]);
        gate.phase_began_at = Some(Instant::now() + ALERT);
        assert_eq!(gate.choose_interval(), Some(HURRY_INTERVAL));
        (gate.phase_began_at, gate.requested_at) = (None, gate.phase_began_at);
        assert_eq!(gate.choose_interval(), Some(BACKLOG_INTERVAL));
        assert!(!commit(gate, 5, 200));
        assert_eq!(gate.choose_interval(), Some(ALERT_INTERVAL));
    }

    #[test]
    fn a_request_fails_if_a_hidden_commit_was_admitted_before_it() {
        let gate = &mut HoldGate::new("s", &[0]);
        assert!(commit(gate, 5, 100));
        enter(gate, &[Phase::Listen, Phase::Pause, Phase::Advance]);
        assert!(gate.answer.has_failed);
    }

    #[test]
    fn an_interrupted_request_fails_and_holds_nothing() {
        let gate = &mut HoldGate::new("s", &[0]);
        enter(gate, &[Phase::Listen, Phase::Pause]);
        gate.follow(None);
        enter(gate, &[Phase::Pause]);
        assert!(gate.answer.has_failed && commit(gate, 5, 100));
    }
}
