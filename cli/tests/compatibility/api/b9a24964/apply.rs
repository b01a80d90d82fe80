//! What release b9a24964 added to `walbraid_apply`.

use walbraid_apply as apply;
use walbraid_schemas as schemas;

const _: () = {
    use std::collections::BTreeSet;
    use walbraid_apply::CopyFilter;
    calls! {
        CopyFilter::values(&CopyFilter, &[u8], &mut BTreeSet<usize>)
            -> Result<Vec<Vec<Option<Vec<u8>>>>, apply::binding::BuildError>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::sync::Arc;
    use walbraid_apply::engine::{Engine, Input, InputRecord, Output, ParkedRecord, Watermark};
    calls! {
        Engine::handle(&mut Engine, u64, Input, &mut Vec<Output>) -> ();
        Engine::settle(&mut Engine, u32, schemas::Lsn, u32) -> bool;
    }
    enumerates! {
        Input; Event(apply::event::Event), Record(InputRecord), Parked(ParkedRecord),
            Watermarks(Vec<Watermark>), Withheld(schemas::Lsn), Remerge; _
    }
    implements! { Input; Debug, From<apply::event::Event>, Send, Sync }
    readable! {
        InputRecord; record: Box<apply::event::Record>, lane_info: Option<schemas::lanes::LaneInfo>
    }
    implements! { InputRecord; Debug, From<Box<apply::event::Record>>, Send, Sync }
    let _ = |value: Output| {
        if let Output::Examine { worker, until, .. } = value {
            let _: (apply::scheduler::WorkerId, schemas::Lsn) = (worker, until);
        }
    };
    enumerates! { Output; Action(apply::action::Action), Remerge; _ }
    implements! { Output; Debug, Send, Sync }
    readable! {
        ParkedRecord; commit_lsn: schemas::Lsn, parked: apply::Parked,
            mapped: Arc<apply::mapping::Mapped>, size_bytes: usize, is_last: bool
    }
    implements! { ParkedRecord; Debug, Send, Sync }
    calls! {
        ParkedRecord::new(schemas::Lsn, apply::Parked, Arc<apply::mapping::Mapped>, usize)
            -> ParkedRecord;
    }
};

const _: () = {
    use walbraid_apply::footprint::NoOldValues;
    constructible! { NoOldValues; }
};

const _: () = {
    use walbraid_apply::resolution::{Handling, offer_skip};
    calls! { offer_skip(schemas::Stop, u32, schemas::Lsn) -> schemas::Stop; }
    calls! {
        Handling::with_update_rule(Handling, bool) -> Handling;
        Handling::with_shape_check(Handling, bool) -> Handling;
    }
};
