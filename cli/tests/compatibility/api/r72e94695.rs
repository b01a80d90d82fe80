//! The public Rust API that release 72e94695 added, with its types. The compiler checks it.
//!
//! The list is what the release's source declares beyond that of 543fb8a1, and follows the earlier
//! lists' conventions. It leaves out the internal crates and the hidden items.

#![allow(
    dead_code,
    unreachable_code,
    unreachable_patterns,
    unused_qualifications,
    clippy::all,
    reason = "the list repeats the released declarations"
)]

use std::collections::BTreeSet;
use std::fmt::Debug;

use walbraid_schemas as schemas;

use super::checks::{any, type_of};

mod apply {
    use walbraid_apply::resolution::Handling;

    const _: () = {
        calls! { Handling::with_guarded_groups(Handling, bool) -> Handling; }
    };
}

mod debezium {
    use walbraid_debezium::EventBuffer;

    const _: () = {
        calls! { EventBuffer::count_placeholders(&EventBuffer) -> u64; }
    };
}

mod export {
    use walbraid_export::{ExportConfig, ExportStatus, FormerTable};

    use super::*;

    const _: () = {
        readable! { ExportConfig; wants_whole_rows: Option<bool> }
        readable! {
            ExportStatus; unheld_lsn: Option<schemas::Lsn>, former_tables: Vec<FormerTable>
        }
        readable! { FormerTable; name: schemas::inventory::TableName, topic: String }
        implements! { FormerTable; Clone, Debug, Send, Sync }
    };
}

mod inventory {
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use walbraid_schemas::inventory::{
        Inventory, InventoryDelta, InventoryScope, InventoryUpdate, Reassembler,
    };

    use super::*;

    const _: () = {
        readable! { InventoryDelta; before: Inventory, after: Inventory }
        implements! {
            InventoryDelta; Clone, Debug, PartialEq, Send, Sync, Serialize, DeserializeOwned
        }
        readable! { InventoryScope; tables: BTreeSet<u32>, types: BTreeSet<u32> }
        implements! {
            InventoryScope; Clone, Debug, Default, PartialEq, Send, Sync, Serialize,
                DeserializeOwned
        }
        enumerates! { InventoryUpdate; Whole(Box<Inventory>), Delta(Box<InventoryDelta>) }
        implements! { InventoryUpdate; Clone, Debug, PartialEq, Send, Sync }
        calls! {
            InventoryDelta::between(&Inventory, &Inventory) -> Option<InventoryDelta>;
            InventoryDelta::scope(&InventoryDelta) -> InventoryScope;
            InventoryDelta::follows(&InventoryDelta, &Inventory) -> bool;
            InventoryDelta::apply(&InventoryDelta, &mut Inventory) -> bool;
            InventoryDelta::to_chunks(&InventoryDelta, schemas::Incarnation, usize) -> Vec<Vec<u8>>;
            InventoryScope::include(&mut InventoryScope, &InventoryScope) -> ();
            Reassembler::push_update(&mut Reassembler, schemas::Incarnation, &[u8])
                -> Option<InventoryUpdate>;
        }
    };
}

mod records {
    use walbraid_schemas::ddl::{ChangeSubject, ObjectRename};
    use walbraid_schemas::envelope::{EncodeError, Envelope, Version, encode_with_delta};
    use walbraid_schemas::lanes::LaneInfo;

    const _: () = {
        readable! { ChangeSubject; joining_rename: Option<ObjectRename> }
        enumerates! { Version; V3; _ }
        calls! {
            encode_with_delta(&Envelope, Option<&LaneInfo>, &mut Vec<u8>)
                -> Result<(), EncodeError>;
        }
    };
}
