//! What release b9a24964 added to `walbraid_decode`.

use walbraid_schemas as schemas;

const _: () = {
    use walbraid_decode::{Assembler, LogicalMessage, Undecodable};
    calls! {
        Assembler::peek_relation(&Assembler, &[u8]) -> Option<u32>;
        Assembler::peek_message(&Assembler, &[u8]) -> Option<(LogicalMessage, u32)>;
        Assembler::assign_message(&Assembler, &bytes::Bytes, u32) -> bytes::Bytes;
    }
    implements! { schemas::Stop; From<Undecodable> }
};

const _: () = {
    use std::collections::HashMap;
    use std::fmt::Debug;
    use walbraid_decode::route::{LaneTail, ReplaySummary, Router};
    implements! { LaneTail; Debug, Send, Sync }
    calls! {
        LaneTail::new(u32, schemas::lanes::Layout, schemas::Lsn) -> LaneTail;
        LaneTail::push(&mut LaneTail, schemas::Envelope, schemas::lanes::LaneInfo) -> ();
    }
    opaque_calls! { LaneTail::tables(&LaneTail) -> Iterator<Item = schemas::TableRef>; }
    readable! { ReplaySummary; links: usize, bases: Vec<schemas::Lsn> }
    implements! { ReplaySummary; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! {
        Router::replay(&mut Router, Vec<LaneTail>, HashMap<i64, (u32, schemas::Table)>,
            schemas::Lsn) -> ReplaySummary;
    }
};
