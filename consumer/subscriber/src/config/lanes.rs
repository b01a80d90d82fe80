//! The order in which lanes are applied, and the sets of lanes that share an engine.

/// The order in which the transactions of different lanes are committed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LaneOrder {
    /// The publisher's commit order. One member applies all lanes.
    #[default]
    Total,
    /// Each transaction after those it depends on. The members share the lanes.
    Dependency,
}

impl LaneOrder {
    /// The value of `lanes.order`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Total => "total",
            Self::Dependency => "dependency",
        }
    }

    /// The order with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = [Self::Total, Self::Dependency].into_iter();
        all.find(|order| order.name() == name)
    }
}

/// The lanes that one engine applies, merged by LSN.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Bundle {
    /// The lanes, in ascending order. There is at least one.
    pub lanes: Vec<u32>,
    /// The number of lanes of the stream.
    pub lane_count: u32,
    /// The order in force.
    pub order: LaneOrder,
}

impl Bundle {
    pub fn new(lanes: Vec<u32>, lane_count: u32, order: LaneOrder) -> Self {
        Self {
            lanes,
            lane_count,
            order,
        }
    }

    /// The lowest lane, which names the bundle.
    pub fn first(&self) -> u32 {
        self.lanes.first().copied().unwrap_or_default()
    }

    /// Whether the bundle has lane 0, and so does the work that exists once per stream.
    pub fn is_leader(&self) -> bool {
        self.first() == 0
    }

    /// The lanes that other engines apply.
    pub fn peers(&self) -> impl Iterator<Item = u32> {
        (0..self.lane_count).filter(|lane| !self.lanes.contains(lane))
    }

    /// Whether other engines apply lanes of the stream.
    pub fn has_peers(&self) -> bool {
        self.peers().next().is_some()
    }
}
