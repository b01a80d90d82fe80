//! The public Rust API that release d515e7d3 added, with its types. The compiler checks it.
//!
//! The list is what the release's source declares beyond that of 72e94695, and follows the earlier
//! lists' conventions. It leaves out the internal crates and the hidden items.

#![allow(
    dead_code,
    unreachable_code,
    unreachable_patterns,
    unused_qualifications,
    clippy::all,
    reason = "the list repeats the released declarations"
)]

use super::checks::{any, type_of};

mod consumer {
    use std::marker::PhantomData;

    use walbraid_consumer::ddl::DdlReport;
    use walbraid_consumer::explain::LaneCounts;
    use walbraid_schemas::Lsn;
    use walbraid_schemas::ddl::CommandReport;

    const _: () = {
        calls! { DdlReport::of_command(&str, &CommandReport, Lsn) -> DdlReport; }
        // The type inside the option is hidden.
        let _ = |report: DdlReport| -> DdlReport { report.with_name(None) };
    };

    // The type of the elements has no released path, but a caller can read their fields.
    const _: () = {
        let _ = |counts: &LaneCounts| {
            let tables: &Vec<_> = &counts.slow_tables;
            let _: PhantomData<String> = super::type_of(&tables[0].table);
            let _: PhantomData<u64> = super::type_of(&tables[0].change_us);
            let _: PhantomData<String> = super::type_of(&tables[0].cause);
            let _: PhantomData<String> = super::type_of(&tables[0].remedy);
        };
    };
}
