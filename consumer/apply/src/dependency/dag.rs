//! The DAG: the graph of dependencies between uncommitted units.
//!
//! A unit has edges only to earlier units, at most one to each, so the graph has no cycle. A node
//! and its edges are removed when its unit commits.

use std::collections::HashMap;

use crate::dependency::analyzer::Edge;
use crate::transaction::unit::UnitId;

/// The uncommitted units and their predecessors.
#[derive(Debug, Default)]
pub struct Dag {
    nodes: HashMap<UnitId, DagNode>,
}

#[derive(Debug, Default)]
struct DagNode {
    predecessors: Vec<Edge>,
    successors: Vec<UnitId>,
}

impl Dag {
    /// Adds a unit, with an edge to each predecessor that is still in the graph.
    pub fn add(&mut self, unit: UnitId, predecessors: &[Edge]) {
        let mut waits_for: Vec<Edge> = Vec::with_capacity(predecessors.len());
        for &edge in predecessors {
            let known = edge.unit == unit || waits_for.iter().any(|one| one.unit == edge.unit);
            if !known && let Some(node) = self.nodes.get_mut(&edge.unit) {
                node.successors.push(unit);
                waits_for.push(edge);
            }
        }
        let predecessors = waits_for;
        let successors = Vec::new();
        let node = DagNode {
            predecessors,
            successors,
        };
        self.nodes.insert(unit, node);
    }

    /// The uncommitted units that `unit` waits for.
    pub(crate) fn predecessors(&self, unit: UnitId) -> &[Edge] {
        self.nodes.get(&unit).map_or(&[], |node| &node.predecessors)
    }

    /// Removes a committed unit, and its successors' edges to it.
    pub fn committed(&mut self, unit: UnitId) {
        let Some(node) = self.nodes.remove(&unit) else {
            return;
        };
        for successor in node.successors {
            if let Some(waiting) = self.nodes.get_mut(&successor) {
                waiting.predecessors.retain(|edge| edge.unit != unit);
            }
        }
    }

    /// The number of units in the graph.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether the graph has no unit.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Removes all units.
    pub fn clear(&mut self) {
        self.nodes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dependency::footprint::SpaceId;

    #[test]
    fn a_unit_waits_for_what_is_unfinished_and_never_for_itself() {
        let mut dag = Dag::default();
        let edge = |unit| Edge {
            unit: UnitId(unit),
            space: SpaceId(0),
        };
        let [a, b, c] = [UnitId(1), UnitId(2), UnitId(3)];
        dag.add(a, &[]);
        dag.add(b, &[edge(1), edge(1), edge(2)]);
        dag.add(c, &[edge(1), edge(2), edge(99)]);
        assert_eq!(dag.predecessors(b), [edge(1)]);
        assert_eq!(dag.predecessors(c), [edge(1), edge(2)]);
        dag.committed(a);
        assert_eq!(dag.predecessors(b), []);
        assert_eq!(dag.predecessors(c), [edge(2)]);
        dag.committed(b);
        dag.committed(c);
        assert!(dag.is_empty());
    }
}
