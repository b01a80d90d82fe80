//! The merge of lanes delivers each link once and in order, however its inputs arrive.

use std::collections::VecDeque;

use walbraid_schemas::chain::merge::{Merge, Refused};
use walbraid_schemas::chain::{Position, Reader, Start, Verdict};
use walbraid_schemas::{Body, Envelope, Heartbeat, Incarnation, LinkKind, Lsn, Part, TableRef};

use crate::random::for_seeds;

fn at(end: u64) -> (Position, Start) {
    let position = Position {
        incarnation: Incarnation([1; 16]),
        end_lsn: Lsn(end),
        claim_offset: 0,
        options_hash: Some(7),
    };
    (position, Start::LogStart)
}

fn heartbeat(previous: u64, end: u64) -> Envelope {
    Envelope {
        incarnation: Incarnation([1; 16]),
        timeline: 1,
        claim_offset: 0,
        options_hash: 7,
        seq: 0,
        end_lsn: Lsn(end),
        previous_end_lsn: Lsn(previous),
        body: Body::Heartbeat(Heartbeat {}),
    }
}

fn part(previous: u64, end: u64, number: u32, last: bool) -> Envelope {
    let body = Body::Part(Part {
        kind: LinkKind::Transaction,
        xid: 1,
        commit_lsn: Lsn(end - 1),
        commit_time_us: 0,
        prepare_end_lsn: Lsn::INVALID,
        gid: None,
        origin: None,
        number,
        last,
        tables: vec![TableRef {
            schema_id: 1,
            fingerprint: 1,
        }],
        changes: Vec::new(),
        fragment: None,
    });
    Envelope {
        body,
        ..heartbeat(previous, if last { end } else { 0 })
    }
}

/// The ends of the links that a chain reader accepts from the merge now.
fn drain(merge: &mut Merge<()>, reader: &mut Reader) -> Vec<u64> {
    let mut ends = Vec::new();
    while let Some(merged) = merge.pop() {
        match reader.offer(merged.offset, &merged.envelope).verdict {
            Verdict::Link(position) => ends.push(position.end_lsn.0),
            wrong @ (Verdict::Stop(_) | Verdict::SeekBack) => panic!("{wrong:?}: {merged:?}"),
            _ => {}
        }
    }
    ends
}

#[test]
fn any_subset_of_lanes_merges_from_uneven_positions() {
    for_seeds(2_000, |random, _| {
        let lanes = 1 + random.index(5);
        let inputs = 1 + random.index(lanes);
        let applied: Vec<u64> = (0..lanes).map(|_| random.below(200)).collect();
        let (mut last, mut starts) = (vec![10; lanes], vec![10; lanes]);
        let (mut logs, mut expected) = (vec![VecDeque::new(); lanes], Vec::new());
        for end in (20..400).step_by(10) {
            let lane = random.index(lanes);
            let previous = std::mem::replace(&mut last[lane], end);
            // One part, a duplicate, two parts, or a run that starts again.
            let numbers: &[&[u32]] = &[&[0], &[0, 0], &[0, 1], &[0, 1, 0, 1, 2]];
            let numbers = numbers[random.index(4)];
            for number in numbers {
                let record = part(previous, end, *number, numbers.last() == Some(number));
                logs[lane].push_back((record, Some(Lsn(end - 10))));
            }
            match end <= applied[lane] {
                true => starts[lane] = end,
                false => expected.extend((lane < inputs).then_some(end)),
            }
            for lane in (0..lanes).filter(|_| end == 390 || random.chance(10)) {
                logs[lane].push_back((heartbeat(last[lane], end + 5), None));
            }
        }
        let mut merge = Merge::new(starts[..inputs].iter().copied().map(at));
        let mut reader = Reader::new(merge.position(), Start::Offset);
        let mut ends = Vec::new();
        for offset in 1..2_000 {
            let input = random.index(inputs);
            if merge.wants(input)
                && let Some((record, previous)) = logs[input].pop_front()
            {
                merge.offer(input, offset, record, previous, ()).unwrap();
                ends.extend(drain(&mut merge, &mut reader));
                let next = expected.get(ends.len());
                assert!(next.is_none_or(|next| reader.quiet_until().0 < *next));
            }
        }
        assert_eq!((ends, reader.quiet_until()), (expected, Lsn(395)));
    });
}

#[test]
fn idle_lanes_cause_no_delay_and_discarded_heartbeats_lose_no_link() {
    let mut merge = Merge::new([at(10), at(10)]);
    let mut reader = Reader::new(merge.position(), Start::Offset);
    let mut offset = 0;
    let mut offer = |input, record, previous| {
        offset += 1;
        merge.offer(input, offset, record, Some(Lsn(previous)), ())?;
        Ok(drain(&mut merge, &mut reader))
    };
    assert_eq!(offer(0, part(10, 20, 0, true), 10), Ok(vec![20]));
    assert_eq!(offer(0, heartbeat(20, 90), 20), Ok(vec![]));
    assert_eq!(offer(1, heartbeat(10, 90), 20), Ok(vec![]));
    assert_eq!(offer(0, part(20, 50, 0, true), 40), Ok(vec![50]));
    assert_eq!(offer(1, part(10, 40, 0, true), 20), Err(Refused::Reordered));
}
