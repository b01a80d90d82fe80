//! The subscriber's committed state, and the checks on every commit and watermark.

use walbraid_apply::engine::Watermark;
use walbraid_schemas::chain::Position;

use super::producer::Topic;
use super::wal::Wal;
use crate::log::INCARNATION;
use crate::parallel::schema::{CHILD, ORPHAN, PARENT, Row, STAMPED};
use crate::parallel::world::{Op, World};
use crate::random::Random;

/// Everything that a crash can take back.
#[derive(Clone)]
pub struct State {
    pub world: World,
    /// By link.
    pub applied: Vec<bool>,
    /// By lane.
    pub progress: Vec<Position>,
    pub watermarks: Vec<Watermark>,
}

pub struct Subscriber<'a> {
    wal: &'a Wal,
    lane_of: Vec<usize>,
    pub state: State,
    /// The state before each commit.
    earlier: Vec<State>,
}

impl<'a> Subscriber<'a> {
    pub fn new(wal: &'a Wal, topic: &Topic) -> Self {
        let lanes = topic.lanes.iter();
        let state = State {
            world: wal.history.start.clone(),
            applied: vec![false; wal.parts.len()],
            progress: lanes
                .map(|lane| Position::start(INCARNATION, lane.start))
                .collect(),
            watermarks: vec![Watermark::default(); topic.lanes.len()],
        };
        Self {
            wal,
            lane_of: topic.lane_of.clone(),
            state,
            earlier: Vec::new(),
        }
    }

    pub fn crash(&mut self, random: &mut Random) {
        let kept = self.earlier.len().saturating_sub(random.below(6));
        if let Some(state) = self.earlier.drain(kept..).next() {
            self.state = state;
        }
    }

    /// The unapplied links before `link`.
    pub fn unapplied(&self, link: usize) -> impl Iterator<Item = usize> {
        (0..link).filter(|link| !self.state.applied[*link])
    }

    pub fn is_complete(&self) -> bool {
        !self.state.applied.contains(&false)
    }

    pub fn assert_equal(&self) {
        let Wal {
            history, schema, ..
        } = self.wal;
        let expected = history.after(schema, history.links.len());
        assert_eq!(self.state.world.hashes(), expected.hashes());
    }

    pub fn publish(&mut self, lanes: &[u32], watermark: Watermark) {
        let below = self
            .wal
            .count_below(watermark.reached.max(watermark.applied));
        for link in self.unapplied(below) {
            let lane = self.lane_of[link] as u32;
            assert!(!lanes.contains(&lane), "{watermark:?} passes link {link}");
        }
        for lane in lanes {
            self.state.watermarks[*lane as usize] = watermark;
        }
    }

    /// Commits a unit's links, each with its lane's new position. `world` has their changes.
    pub fn commit(&mut self, lanes: &[u32], links: &[(usize, Position)], world: World) {
        self.earlier.push(self.state.clone());
        for &(link, position) in links {
            assert!(!self.state.applied[link], "link {link} was applied twice");
            for earlier in self.unapplied(link) {
                let is_own = lanes.contains(&(self.lane_of[earlier] as u32));
                let must_follow = is_own || self.depends(link, earlier);
                assert!(!must_follow, "link {link} overtook link {earlier}");
            }
            self.state.applied[link] = true;
            self.state.progress[self.lane_of[link]] = position;
        }
        if self.wal.has_catalog {
            let tables = &world.tables;
            for child in tables[CHILD].iter().chain(&tables[ORPHAN]) {
                let has_parent = tables[PARENT].iter().any(|parent| parent[0] == child[1]);
                assert!(has_parent || child[1].is_none(), "{child:?} has no parent");
            }
        }
        self.state.world = world;
    }

    fn depends(&self, link: usize, earlier: usize) -> bool {
        let ops = |link: usize| self.wal.history.links[link].ops.iter();
        let truncates = |op: &Op| matches!(op, Op::Truncate { .. });
        let fires = |op: &Op| matches!(op, Op::Insert { table: STAMPED, .. });
        let conflicts =
            |row| ops(earlier).any(truncates) || self.rows(earlier).any(|one| one == row);
        ops(link).any(|op| truncates(op) || fires(op)) || self.rows(link).any(conflicts)
    }

    /// The table and identity of each row that a link changes.
    fn rows(&self, link: usize) -> impl Iterator<Item = (usize, Row)> {
        let rows = self.wal.history.links[link]
            .ops
            .iter()
            .flat_map(|op| match *op {
                Op::Insert { table, new: row } | Op::Delete { table, old: row } => {
                    [Some((table, row)), None]
                }
                Op::Update { table, old, new } => [Some((table, old)), Some((table, new))],
                Op::Truncate { .. } | Op::Message => [None, None],
            });
        rows.flatten()
            .map(|(table, row)| match self.wal.schema.tables[table].keyed {
                true => (table, [row[0], None, None]),
                false => (table, row),
            })
    }
}
