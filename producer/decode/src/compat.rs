//! The released public paths of items that have moved. The product never imports them.

/// Re-exports from `assembler::event`.
pub mod event {
    pub use crate::assembler::event::{
        Begin, Change, ChangeKind, Commit, Event, Events, Keep, LogicalMessage, Sealed, Settled,
    };
}

/// Re-exports from `assembler::kept`.
pub mod kept {
    pub use crate::assembler::kept::{Kept, whole};
}

/// Re-exports from `pgoutput::message`.
pub mod message {
    pub use crate::pgoutput::message::{
        Abort, ColumnBody, Framing, Malformed, Message, Oids, Prepare, RelationBody, kind_name,
    };
}

/// Re-exports from `decoder::relation`.
pub mod relation {
    pub use crate::decoder::relation::Relation;
}

/// Re-exports from `pgoutput::tuple`.
pub mod tuple {
    pub use crate::pgoutput::tuple::{Columns, Datum, OldTuple, Tuple};
}
