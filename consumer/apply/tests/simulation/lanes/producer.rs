//! The topic that a series of producers writes for one history.

use std::collections::VecDeque;

use walbraid_decode::route::Router;
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::envelope::lanes::{LaneInfo, Layout, Rules};
use walbraid_schemas::{Body, Claim, Envelope, Heartbeat, Lsn};

use super::Seen;
use super::wal::Wal;
use crate::log::{INCARNATION, START, claim};
use crate::random::Random;

/// A record. Only the parts of a stream with several lanes carry lane information here.
pub type Logged = (Envelope, Option<LaneInfo>);

pub struct Partition {
    pub start: Lsn,
    pub records: Vec<Logged>,
    /// Records of dead producers that may still arrive.
    zombie: VecDeque<Logged>,
}

pub struct Topic {
    pub lanes: Vec<Partition>,
    /// The lane of each link.
    pub lane_of: Vec<usize>,
    layout: Layout,
    rules: Rules,
    /// The number of links that the slot has confirmed.
    confirmed: usize,
    generation: i64,
}

/// One producer's records for one lane.
struct Writer {
    claim: i64,
    previous: Lsn,
    sent: Vec<Logged>,
}

impl Writer {
    fn send(&mut self, end_lsn: Lsn, body: Body, info: Option<LaneInfo>) {
        let envelope = Envelope {
            claim_offset: self.claim,
            seq: self.sent.len() as i64 + 1,
            ..envelope(self.previous, end_lsn, body)
        };
        self.sent.push((envelope, info));
    }

    fn heartbeat(&mut self, end_lsn: Lsn) {
        self.send(end_lsn, Body::Heartbeat(Heartbeat {}), None);
    }
}

pub fn envelope(previous_end_lsn: Lsn, end_lsn: Lsn, body: Body) -> Envelope {
    Envelope {
        incarnation: INCARNATION,
        timeline: 1,
        claim_offset: NO_CLAIM,
        options_hash: 1,
        seq: 0,
        end_lsn,
        previous_end_lsn,
        body,
    }
}

impl Topic {
    pub fn write(wal: &Wal, random: &mut Random, seen: &mut Seen) -> Self {
        let grows = random.once_in(4);
        let lanes = if grows { 1 } else { 2 } + random.below(3) as u32;
        let mut topic = Self {
            lanes: Vec::new(),
            lane_of: Vec::new(),
            layout: Layout::first(lanes, START),
            rules: Rules::default(),
            confirmed: 0,
            generation: 0,
        };
        if grows {
            seen.insert("added lanes");
            let switch = random.below(wal.parts.len());
            topic.write_layout(wal, switch, random, seen);
            let lanes = lanes + 1 + random.below(2) as u32;
            topic.layout = topic.layout.next(lanes, &topic.rules, wal.end_of(switch));
        }
        topic.write_layout(wal, wal.parts.len(), random, seen);
        topic
    }

    /// Writes the links before `end` with the current layout and a new routing key.
    fn write_layout(&mut self, wal: &Wal, end: usize, random: &mut Random, seen: &mut Seen) {
        self.rules.key = ["", "a", "a", "b", "c"][random.below(5)].to_owned();
        let start = self.layout.since_lsn;
        self.lanes.resize_with(self.layout.lanes as usize, || {
            let mut first = envelope(start, start, Body::Heartbeat(Heartbeat {}));
            first.options_hash = 0;
            Partition {
                start,
                records: vec![(first, None)],
                zombie: VecDeque::new(),
            }
        });
        for _ in 0..random.below(3) {
            let until = self.confirmed + random.below(end - self.confirmed + 1);
            let writers = self.produce(wal, until, random);
            let mut acknowledged = Vec::new();
            for (lane, mut writer) in self.lanes.iter_mut().zip(writers) {
                let lost = random.below(writer.sent.len() + 1) / (1 + random.below(3));
                let lost = writer.sent.split_off(writer.sent.len() - lost);
                let covered = writer.sent.iter().map(|(one, _)| one.end_lsn).max();
                acknowledged.push(wal.count_below(covered.unwrap_or_default()));
                lane.append(writer.sent, random, seen);
                lane.zombie.extend(lost);
            }
            let least = acknowledged.iter().copied().min().unwrap();
            if acknowledged.iter().any(|count| *count > least) {
                seen.insert("unevenly acknowledged lanes");
            }
            self.confirmed = self.confirmed.max(least.saturating_sub(random.below(3)));
        }
        let writers = self.produce(wal, end, random);
        for (lane, mut writer) in self.lanes.iter_mut().zip(writers) {
            writer.heartbeat(wal.end_of(end));
            lane.append(writer.sent, random, seen);
        }
        self.confirmed = end;
    }

    /// A new producer claims every lane and routes the unconfirmed links before `end`.
    fn produce(&mut self, wal: &Wal, end: usize, random: &mut Random) -> Vec<Writer> {
        self.generation += 1;
        let confirmed = wal.end_of(self.confirmed);
        let mut writers = Vec::new();
        for (number, lane) in self.lanes.iter_mut().enumerate() {
            let last = self.lane_of[..self.confirmed]
                .iter()
                .rposition(|lane| *lane == number);
            writers.push(Writer {
                claim: lane.records.len() as i64,
                previous: last.map_or(lane.start, |link| wal.end_of(link + 1)),
                sent: Vec::new(),
            });
            let body = Body::Claim(Claim {
                generation: self.generation,
                id: [self.generation as u8; 16],
                ..claim(confirmed)
            });
            lane.records
                .push((envelope(Lsn::INVALID, Lsn::INVALID, body), None));
        }
        let keys_max = [8, 40, 1_000, 1_000][random.below(4)];
        let mut router = Router::new(self.layout, self.rules.clone(), confirmed, keys_max);
        wal.introduce(&mut router);
        for link in self.confirmed..end {
            let parts = wal.route(link, &mut router);
            let lane = router.lane().unwrap() as usize;
            match self.lane_of.get(link) {
                Some(before) => assert_eq!(*before, lane, "link {link} changed its lane"),
                None => self.lane_of.push(lane),
            }
            for (part, info) in parts {
                let info = (self.layout.lanes > 1).then_some(info);
                writers[lane].send(part.end_lsn, Body::Part(part.part), info);
            }
            writers[lane].previous = wal.end_of(link + 1);
            for writer in &mut writers {
                if random.once_in(6) {
                    writer.heartbeat(wal.end_of(link + 1));
                }
            }
        }
        writers
    }
}

impl Partition {
    fn append(&mut self, records: Vec<Logged>, random: &mut Random, seen: &mut Seen) {
        for record in records {
            while !self.zombie.is_empty() && random.once_in(3) {
                seen.insert("a zombie producer");
                self.records.extend(self.zombie.pop_front());
            }
            self.records.push(record);
        }
    }
}
