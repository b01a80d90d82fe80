//! Finds the offset at which to resume, in the original topic or in a mirror of it.
//!
//! In the original topic the position's claim number is an offset, and the search starts there. If
//! no record confirms that start, the offsets are shifted, and the whole topic is searched by claim
//! number and LSN. The chain's reader verifies either result.

use std::ops::Range;

use walbraid_schemas::chain::{Position, Side};
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn};

use crate::error::Failure;
use crate::log::seek::{Search, Seen, Start, Wanted};

/// So many records before the stream's first landmark are read instead of skipped by a search.
const LEADING_RECORDS: i64 = 128;

/// Whether a record is a link or a heartbeat of the stream.
pub(crate) fn is_landmark(incarnation: Incarnation, record: &Envelope) -> bool {
    record.incarnation == incarnation && matches!(record.body, Body::Part(_) | Body::Heartbeat(_))
}

/// Searches `offsets`. `look` returns the first landmark at or after an offset.
pub(crate) fn locate(
    position: &Position,
    offsets: Range<i64>,
    hint: Option<i64>,
    look: impl Fn(i64) -> Result<Option<(i64, Envelope)>, Failure>,
) -> Result<Start, Failure> {
    // `older` is the side that the records of older claims count for.
    let side = |offset, older| {
        Ok::<_, Failure>(look(offset)?.map(|(offset, record)| {
            match position.side_by_content(&record) {
                Side::Unsaid => Seen {
                    offset,
                    side: older,
                },
                side => Seen { offset, side },
            }
        }))
    };
    let search = |floor, older| {
        let mut search = Search::new(floor, offsets.start, offsets.end, hint);
        loop {
            match search.wanted() {
                Wanted::Start(start) => return Ok::<_, Failure>(start),
                Wanted::Look(offset) => search.seen(side(offset, older)?),
            }
        }
    };
    let own = position.claim_offset;
    // A reader that has taken nothing starts where the stream does, however long the topic is.
    if own == NO_CLAIM
        && !offsets.is_empty()
        && look(offsets.start)?.is_some_and(|(first, _)| first - offsets.start <= LEADING_RECORDS)
    {
        return Ok(Search::back(own, offsets.start));
    }
    if own < offsets.end {
        let start = search(own, Side::After)?;
        let is_early = |seen: Seen| seen.side == Side::AtOrBefore;
        if start.offset > own || side(own, Side::After)?.is_some_and(is_early) {
            return Ok(start);
        }
    }
    if !reaches_claim(own, &offsets, &look)?
        && let Some(stop) = position.is_beyond(own)
    {
        return Err(Failure::Definite(stop));
    }
    search(NO_CLAIM, Side::AtOrBefore)
}

/// Finds a late heartbeat in `offsets` that directly follows the position and ends below
/// `quiet_until`, up to which the subscriber has already read. An idle lane of a busy stream
/// collects millions of them. Returns `None` unless the first record is such a heartbeat.
pub(crate) fn last_idle_heartbeat(
    position: &Position,
    quiet_until: Lsn,
    offsets: Range<i64>,
    look: impl Fn(i64) -> Result<Option<(i64, Envelope)>, Failure>,
) -> Result<Option<i64>, Failure> {
    let idle_at = |offset| {
        let found = look(offset)?.filter(|(_, record)| {
            matches!(record.body, Body::Heartbeat(_))
                && record.previous_end_lsn == position.end_lsn
                && record.end_lsn < quiet_until
        });
        Ok::<_, Failure>(found.map(|(offset, _)| offset))
    };
    let Some(first) = idle_at(offsets.start)? else {
        return Ok(None);
    };
    let mut search = Search::new(first, first, offsets.end, None);
    let side = Side::AtOrBefore;
    loop {
        match search.wanted() {
            Wanted::Start(start) => return Ok(Some(start.offset)),
            Wanted::Look(at) => search.seen(idle_at(at)?.map(|offset| Seen { offset, side })),
        }
    }
}

/// False if the topic ends with records of older claims only: every one would be dropped as void.
fn reaches_claim(
    own: i64,
    offsets: &Range<i64>,
    look: impl Fn(i64) -> Result<Option<(i64, Envelope)>, Failure>,
) -> Result<bool, Failure> {
    let mut saw_older = false;
    let mut distance = 1;
    while distance <= offsets.end - offsets.start {
        match look(offsets.end - distance)? {
            Some((_, record)) if record.claim_offset >= own => return Ok(true),
            found => saw_older |= found.is_some(),
        }
        distance *= 2;
    }
    Ok(!saw_older)
}
