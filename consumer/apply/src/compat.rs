//! The released public paths of items that have moved. The product never imports them.

/// Re-exports from `protocol::action`.
pub mod action {
    pub use crate::protocol::action::{Action, Report, TakeOver};
}

/// Re-exports from `change::batch`.
pub mod batch {
    pub use crate::change::batch::{
        Allowed, COPY_ROWS_MIN, Form, Gathering, JOIN_ROWS_MAX, JOIN_ROWS_MIN, Rows, Run, Sharing,
        copy_row,
    };
}

/// Re-exports from `change::binding`.
pub mod binding {
    pub use crate::change::binding::{BuildError, Builder};
    pub use crate::sql::parameters::{Parameters, Values};
}

/// Re-exports from `transaction::buffer`.
pub mod buffer {
    pub use crate::transaction::buffer::{Buffer, Buffered};
}

/// Re-exports from `dependency::analyzer`.
pub mod conflict {
    pub use crate::dependency::analyzer::{Analysis, ConflictHash, Dependence, Edge, LANE};
}

/// Re-exports from `schedule::commit_order`.
pub mod coordinator {
    pub use crate::schedule::commit_order::{Commit, OnMissing, Progress, may_commit, mode};
}

/// Re-exports from `dependency::dag`.
pub mod dag {
    pub use crate::dependency::dag::Dag;
}

/// Re-exports from `protocol::event`.
pub mod event {
    pub use crate::protocol::event::{CommitTag, Event, Stored};
    pub use crate::transaction::record::Record;
}

/// Re-exports from `change::failure`.
pub mod failure {
    pub use crate::change::failure::{Failure, Place, ServerFailure};
}

/// Re-exports from `dependency::footprint`.
pub mod footprint {
    pub use crate::dependency::footprint::{
        Access, Footprint, Scope, SpaceId, Touch, add, add_tables, old_row, space_name,
    };
    pub use crate::keyplan::old::{NewRow, NoOldValues, Old, OldValues};
    pub use crate::keyplan::plan::Plan;
    pub use crate::keyplan::reason::SerialReason;
}

/// Re-exports from `transaction::frontier`.
pub mod frontier {
    pub use crate::transaction::frontier::Frontier;
}

/// Re-exports from `sql::generated`.
pub mod generated {
    pub use crate::sql::generated::GUARD_SQLSTATE;
}

/// Re-exports from `table::keys`.
pub mod keys {
    pub use crate::table::keys::{
        Call, Firing, ForeignKey, KeyColumn, KeyIndex, KeySource, KeyType, Keys, Reference, Root,
        TypeForm,
    };
}

/// Re-exports from `sql::locator`.
pub mod locator {
    pub use crate::sql::locator::{ALIKE_SQLSTATE, Locator};
}

/// Re-exports from `table::lookup`.
pub mod lookup {
    pub use crate::table::lookup::{Lookup, LookupColumn, Nulls};
}

/// Re-exports from `change::missing`.
pub mod missing {
    pub use crate::change::missing::{Answer, Missing, MissingKind};
}

/// Re-exports from `text::number`.
pub mod number {
    pub use crate::text::number::{write_float4, write_float8, write_hex, write_integer};
}

/// Re-exports from `schedule::pace`.
pub mod pace {
    pub use crate::schedule::pace::{Pace, Workers};
}

/// Re-exports from `transaction::prepared`.
pub mod prepared {
    pub use crate::transaction::prepared::Wanted;
    pub use crate::transaction::store_call::{StoreAct, StoreCall, StoredRecord};
}

/// Re-exports from `walbraid_schemas::quote`.
pub mod quote {
    pub use walbraid_schemas::quote::{identifier, qualified};
}

/// Re-exports from `table::relation`.
pub mod relation {
    pub use crate::table::relation::{
        Column, Hindrances, IdentityColumn, IndexColumn, Operator, Relation, RelationKind,
        Triggers, UniqueIndex, Whole,
    };
}

/// Re-exports from `old_values::resolver`.
pub mod resolver {
    pub use crate::old_values::overlay::Overlay;
    pub use crate::old_values::query::Query;
    pub use crate::old_values::query::query;
    pub use crate::old_values::reads::Cost;
    pub use crate::old_values::resolver::Resolver;
    pub use crate::protocol::old_row::OldRow;
    pub use crate::protocol::old_row::ReadId;
    /// Re-exports from `old_values::query`.
    pub mod query {
        pub use crate::old_values::query::{Query, query};
    }
}

/// Re-exports from `schedule::retry_rule`.
pub mod rule {
    pub use crate::schedule::retry_rule::{BackOff, Cause, Verdict, verdict};
}

/// Re-exports from `schedule::scheduler`.
pub mod scheduler {
    pub use crate::schedule::scheduler::{
        Bound, Given, InFlightLimits, Scheduler, Worker, WorkerId,
    };
}

/// Re-exports from `transaction::state`.
pub mod state {
    pub use crate::transaction::state::{State, Step};
}

/// Re-exports from `sql::statement`.
pub mod statement {
    pub use crate::sql::statement::{Expect, Mask, Shape, Statement};
    pub use crate::table::column::Operation;
}

/// Re-exports from `change::truncate`.
pub mod truncate {
    pub use crate::change::truncate::truncate;
}

/// Re-exports from `transaction::unit`.
pub mod unit {
    pub use crate::transaction::unit::{Ending, Extension, Piece, Transaction, Unit, UnitId};
}

/// Re-exports from `change::referenced_key`.
pub mod uproot {
    pub use crate::change::referenced_key::uproots;
}

/// Re-exports from `transaction::window`.
pub mod window {
    pub use crate::transaction::window::{GroupLimits, Window};
}
