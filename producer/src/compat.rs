//! The released public paths of items that have moved. The product never imports them.

/// Re-exports from `admin::check`.
pub mod check {
    pub use crate::admin::check::{check, registry};
}

/// Re-exports from `log::properties`.
pub mod kafka {
    pub use crate::log::properties::{Refusal, refusals};
}

/// Re-exports from `log`.
pub mod lane {
    pub use crate::log::growth::add_lanes;
    pub use crate::log::reader::{Found, LaneEnd, inspect, inspect_within};
    pub use crate::log::survey::{inspect_all, layout};
    pub use crate::log::unapplied::has_only_messages_after;
}

/// Re-exports from `source::publication`.
pub mod publication {
    pub use crate::source::publication::{
        Publication, contradictory, existing, filtered, folded, identified_by_hidden,
        identified_otherwise, in_part, partitioned, unidentified, unpublished,
    };
}

/// Re-exports from `source::facts`.
pub mod publisher {
    pub use crate::source::facts::{
        Facts, LOCK_LIMIT, PINNED_SETTINGS, facts, refuse_stand_by, stand_by, too_old, unfit,
    };
}

/// Re-exports from `source::slot`.
pub mod slot {
    pub use crate::hints::{BEGIN_ANEW, FREE_A_WALSENDER};
    pub use crate::source::slot::{
        Exported, Holder, Slot, blockers, create, create_with_snapshot, drop, holder, in_use,
        inspect, no_room, unfit,
    };
}

/// Re-exports from `claim::slot_position`.
pub mod standing {
    pub use crate::claim::slot_position::{look, look_with_options};
}

/// Re-exports from `log::topic`.
pub mod topic {
    pub use crate::log::topic::{
        Topic, create, drop, find, findings, inspect, unfit, unfit_for_new,
    };
}
