//! What a tenure tells a worker.

use std::sync::Arc;

use walbraid_apply::coordinator::Commit;
use walbraid_apply::unit::{Extension, Unit, UnitId};

/// What a worker is told.
#[derive(Debug)]
pub(crate) enum Order {
    Run {
        run: u64,
        unit: Arc<Unit>,
        commit: Commit,
        /// With a statement for each change.
        singly: bool,
    },
    Extend {
        run: u64,
        unit: UnitId,
        extension: Extension,
    },
    Commit {
        run: u64,
    },
    Abandon {
        run: u64,
        unit: UnitId,
    },
    /// The last one: the worker is not needed, and gives its origin back.
    Leave {
        origin: Arc<str>,
    },
}

impl Order {
    /// The run that it is part of; what is part of none is not swept away with any.
    pub(crate) fn run(&self) -> u64 {
        match self {
            Self::Run { run, .. }
            | Self::Extend { run, .. }
            | Self::Commit { run }
            | Self::Abandon { run, .. } => *run,
            Self::Leave { .. } => u64::MAX,
        }
    }
}
