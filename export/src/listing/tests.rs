//! Tests the decisions about rows and marks, without servers. This file has the fixtures.

mod handover;
mod holds;
mod inventories;
mod marks;
mod masks;
mod origins;
mod repairs;
mod stream;

use walbraid_schemas::inventory::{Entry, Inventory, Member, MemberColumn, Publication, TableName};
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::{Carrier, Column, Identity, Lsn, Table};

use super::follow_inventory;
use crate::config::ExportConfig;
use crate::config::sample::build_config;
use crate::state::{ExportState, TableListing, TableState};

/// The OID of table `t`.
const OID: u32 = 10;
/// An OID above the `last_oid` of every inventory.
const NEW_OID: u32 = 101;

type Edit<T> = fn(&mut T);

/// The export's decision about a table.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Decision {
    Nothing,
    Rows,
    Mark,
    RowsAndMark,
    /// It waits for an inventory that lists the table.
    Deferred,
}

struct TestExport {
    state: ExportState,
    config: ExportConfig,
}

impl TestExport {
    /// An export without tables. It exports rows again where it can, so a mark shows that rows
    /// cannot repair the table.
    fn new() -> Self {
        let mut config = build_config();
        config.exports_again_on_rewrite = true;
        let state = ExportState::default();
        Self { state, config }
    }

    /// An export that has followed an inventory at LSN 100. Table `t` has events with the key `id`.
    fn with_table() -> Self {
        let mut export = Self::new();
        export
            .state
            .set_inventory(build_inventory(100, vec![build_member(OID, "t")]));
        let entry = export.change_table();
        (entry.listing, entry.has_events) = (TableListing::Listed, true);
        entry.schemas.key = Some(vec!["id".to_owned()]);
        entry.copied_lsn = Lsn(50);
        export
    }

    fn change_table(&mut self) -> &mut TableState {
        self.state.change_table(&name_table("t"))
    }

    fn make_outbox(&mut self) {
        self.config.events.outbox.tables = vec![parse_pattern("public.t")];
    }

    /// Follows an inventory at LSN 200.
    fn follow_members(&mut self, members: Vec<Member>) {
        follow_inventory(&mut self.state, &self.config, build_inventory(200, members));
    }

    fn read_decision(&self, table: &str) -> Decision {
        let Some(entry) = self.state.tables().get(&name_table(table)) else {
            return Decision::Nothing;
        };
        match (&entry.copy, &entry.mark) {
            (Some(_), Some(_)) => Decision::RowsAndMark,
            (Some(_), None) => Decision::Rows,
            (None, Some(_)) => Decision::Mark,
            (None, None) if entry.deferred.is_some() => Decision::Deferred,
            (None, None) => Decision::Nothing,
        }
    }
}

fn name_table(table: &str) -> TableName {
    TableName::new("public", table)
}

fn parse_pattern(text: &str) -> Pattern {
    Pattern::of_columns(text).unwrap()
}

fn build_inventory(lsn: u64, members: Vec<Member>) -> Inventory {
    let (mut inventory, mut publication) = (Inventory::default(), Publication::default());
    publication.oid = 1;
    (inventory.taken, inventory.last_oid) = ((1, lsn, 0), NEW_OID - 1);
    (inventory.publications, inventory.members) = (vec![publication], members);
    inventory
}

/// A table with the columns `id` and `v`, which is published and unaltered since its creation.
fn build_member(oid: u32, table: &str) -> Member {
    let mut member = Member::default();
    (member.oid, member.file, member.table) = (oid, oid, name_table(table));
    (member.routes, member.entry) = (vec![(1, 1)], Entry::Created);
    for name in ["id", "v"] {
        add_column(&mut member, name).is_original = true;
    }
    member
}

fn add_column<'a>(member: &'a mut Member, name: &str) -> &'a mut MemberColumn {
    member.last_column += 1;
    let mut column = MemberColumn::default();
    (column.number, column.xid) = (member.last_column, 1);
    (column.name, column.kind) = (name.to_owned(), "int4".to_owned());
    member.columns.push(column);
    member.columns.last_mut().unwrap()
}

/// The definition of a table's rows in the stream.
fn define_table(table: &str, columns: &[&str]) -> Table {
    let define_column = |name: &&str| Column {
        name: (*name).to_owned(),
        type_name: "pg_catalog.int4".to_owned(),
        type_modifier: -1,
        key: *name == "id",
        carrier: Carrier::Int4,
    };
    Table {
        schema: "public".to_owned(),
        name: table.to_owned(),
        identity: Identity::Default,
        columns: columns.iter().map(define_column).collect(),
    }
}
