//! Builds an inventory from a catalog snapshot, examining only the tables that changed.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use tokio::time::timeout;
use walbraid_schemas::Stop;
use walbraid_schemas::avro::names::OWN_SCHEMA;
use walbraid_schemas::ddl::CAPTURE_SCHEMA;
use walbraid_schemas::exclusion::TableFate;
use walbraid_schemas::inventory::{Entry, Inventory, Member, Storage, TableName};
use walbraid_wire::{Error, STANDBY_SERVER, ServerRole, Sql, SqlState};

use super::catalog::{CatalogSnapshot, CatalogTable, CommandStamp, read_standby_xmin};
use super::exclusions::{hide_in_member, judge_table};
use super::{membership, probe, selection};
use crate::config::Publisher;
use crate::source::committed::committed_lsn;
use crate::source::connect;
use crate::source::standby_server::{StandbySession, wait_for_replay};

/// A probe must see all rows, from the start of the table, and must not queue for a lock.
const SETTINGS: &str = "set lock_timeout = 50; set row_security = off; \
    set synchronize_seqscans = off; set max_parallel_workers_per_gather = 0";

const DATABASE: &str = "select current_database()::text as name,
    exists (select from pg_largeobject_metadata) as has_large_objects";

/// How long a survey waits for the standby. A table that it cannot examine counts as having rows.
const STANDBY_WAIT: Duration = Duration::from_secs(2);

/// The tables that the stream publishes now.
pub async fn take_inventory(settings: &Publisher) -> Result<Inventory, Error> {
    take_once(settings, |_, error| error).await
}

/// Like [`take_inventory`], for a command. The stop names the server that failed.
pub async fn take_inventory_or_stop(settings: &Publisher) -> Result<Inventory, Stop> {
    let describe = |server: &str, error: Error| error.to_stop(server, ServerRole::Administered);
    take_once(settings, describe).await
}

/// Takes an inventory on a new session. `describe` gets an error and its server's name.
async fn take_once<E>(
    settings: &Publisher,
    describe: fn(&str, Error) -> E,
) -> Result<Inventory, E> {
    let of_publisher = |error| describe("publisher", error);
    let of_standby = |error| describe(STANDBY_SERVER, error);
    let sql = open(settings).await.map_err(of_publisher)?;
    let standby_xmin = read_standby_xmin(settings).await.map_err(of_standby)?;
    let survey = take(&sql, settings, standby_xmin, None).await;
    let inventory = survey.map_err(of_publisher)?.inventory;
    sql.close().await.map_err(of_publisher)?;
    Ok(inventory)
}

pub(super) async fn open(settings: &Publisher) -> Result<Sql, Error> {
    let sql = connect::sql(settings).await?;
    sql.batch_execute(SETTINGS).await?;
    Ok(sql)
}

/// An inventory, and whether it is worth taking again.
pub(super) struct InventorySurvey {
    pub(super) inventory: Inventory,
    /// A table could not be examined because it was locked, renamed or dropped, or because the
    /// standby was behind.
    pub(super) was_disturbed: bool,
    /// The tables in the database, published or not.
    pub(super) table_count: u32,
}

/// Takes an inventory, reusing the results in `previous` for tables that have not changed.
pub(super) async fn take(
    sql: &Sql,
    settings: &Publisher,
    standby_xmin: Option<String>,
    previous: Option<&Inventory>,
) -> Result<InventorySurvey, Error> {
    let catalog = CatalogSnapshot::read(sql, settings, standby_xmin).await?;
    let known = previous.iter().flat_map(|inventory| &inventory.members);
    let known: HashMap<u32, &Member> = known.map(|member| (member.oid, member)).collect();
    let mut inventory = Inventory::default();
    inventory.taken = catalog.taken;
    let database = sql.query_one(DATABASE, &[]).await?;
    inventory.database = database.try_get("name")?;
    inventory.has_large_objects = database.try_get("has_large_objects")?;
    inventory.capture = catalog.capture;
    inventory.trails.clone_from(&catalog.trails);
    inventory.last_oid = catalog.tables.last_key_value().map_or(0, |(oid, _)| *oid);
    inventory
        .publications
        .extend(catalog.publications.iter().map(|one| one.summary.clone()));
    inventory.exceptions = membership::list_exceptions(&catalog);
    inventory.omitted = membership::find_most_omitted(&catalog);
    let mut was_disturbed = false;
    let mut scanner = TableScanner {
        primary: sql,
        settings,
        standby: None,
        has_skipped: false,
    };
    for table in catalog.tables.values().filter(|table| table.is_leaf) {
        let Some((mut member, entered)) = membership::of(&catalog, table) else {
            continue;
        };
        let target_oid = member.root_oid.unwrap_or(table.oid);
        hide_in_member(&mut member, &judge_table(settings, &catalog, target_oid));
        if member.is_excluded {
            inventory.members.push(member);
            continue;
        }
        let was_excepted = previous.is_some_and(|previous| previous.is_excepted(table.oid));
        if entered == table.created && !was_excepted {
            member.entry = Entry::Created;
        }
        let has_new_file = table.file != table.oid;
        if has_new_file && member.root.is_some() {
            member.file_xid = table.file_xid;
            member.has_truncate_proof = table.has_truncate_proof;
            if !table.has_estimate {
                member.storage = Storage::Truncated;
            }
        }
        // An earlier producer has reported what happened before the slot's horizon.
        let is_news = |stamp| table.is_logged && (previous.is_some() || catalog.is_recent(stamp));
        let mut doubts = TableUnknowns {
            entered: (member.entry == Entry::Unknown && is_news(entered)).then_some(entered),
            file: has_new_file && is_news(table.altered),
            is_new: catalog.is_recent(table.created)
                && previous.is_none_or(|previous| table.oid > previous.last_oid),
        };
        let known = known
            .get(&table.oid)
            .filter(|known| known.routes == member.routes);
        if let Some(known) = known {
            doubts.entered = None;
            if known.file == member.file {
                doubts.file = false;
                (member.storage, member.first_row) = (known.storage, known.first_row);
                member.file_xid = known.file_xid;
                member.has_truncate_proof = known.has_truncate_proof;
            }
        }
        if let Err(error) = examine(&mut scanner, table, doubts, &mut member).await {
            match error.sqlstate() {
                Some(SqlState::INSUFFICIENT_PRIVILEGE) => {}
                Some(SqlState::LOCK_NOT_AVAILABLE | SqlState::UNDEFINED_TABLE) => {
                    was_disturbed = true;
                }
                _ => return Err(error),
            }
        }
        member.entry = known.map_or(member.entry, |known| known.entry);
        inventory.members.push(member);
    }
    was_disturbed |= scanner.has_skipped;
    if let Some(Some(standby)) = scanner.standby {
        standby.close().await;
    }
    inventory.bare_roots = list_bare_roots(settings, &catalog, &inventory);
    inventory.unpublished_schemas = list_unpublished_schemas(&catalog, &inventory);
    let columns = inventory.members.iter().flat_map(|member| &member.columns);
    let enums: HashSet<&u32> = columns.flat_map(|column| &column.enums).collect();
    inventory.labels = catalog.labels;
    inventory.labels.retain(|label| enums.contains(&label.0));
    Ok(InventorySurvey {
        inventory,
        was_disturbed,
        table_count: catalog.tables.len() as u32,
    })
}

/// The published partitioned tables that no member of `inventory` stands for.
fn list_bare_roots(
    settings: &Publisher,
    catalog: &CatalogSnapshot,
    inventory: &Inventory,
) -> Vec<TableName> {
    let targets: HashSet<&TableName> = inventory.list_targets().collect();
    let is_bare = |table: &&CatalogTable| {
        !table.is_leaf
            && !targets.contains(&table.name)
            && selection::is_target(catalog, table)
            && judge_table(settings, catalog, table.oid).fate != TableFate::Excluded
    };
    let bare = catalog.tables.values().filter(is_bare);
    bare.map(|table| table.name.clone()).collect()
}

fn list_unpublished_schemas(catalog: &CatalogSnapshot, inventory: &Inventory) -> Vec<String> {
    let is_left_out = |table: &&CatalogTable| {
        table.is_leaf && table.is_logged && inventory.find_member(table.oid).is_none()
    };
    let tables = catalog.tables.values().filter(is_left_out);
    let mut schemas = BTreeSet::from_iter(tables.map(|table| table.name.schema.as_str()));
    schemas.retain(|schema| ![OWN_SCHEMA, CAPTURE_SCHEMA].contains(schema));
    schemas.into_iter().map(str::to_owned).collect()
}

/// What the catalog does not tell about a table.
struct TableUnknowns {
    /// Whether it had rows at this command.
    entered: Option<CommandStamp>,
    /// Why it has a new file.
    file: bool,
    is_new: bool,
}

/// Scans tables for the rows that they had, on the standby if there is one.
struct TableScanner<'a> {
    primary: &'a Sql,
    settings: &'a Publisher,
    /// Set at the first scan. The inner value is `None` if the standby was not ready.
    standby: Option<Option<StandbySession>>,
    has_skipped: bool,
}

impl TableScanner<'_> {
    async fn find_entry(
        &mut self,
        table: &CatalogTable,
        entered: CommandStamp,
        is_new: bool,
    ) -> Result<Entry, Error> {
        if self.settings.connect.standby().is_none() {
            return probe::entry(self.primary, table, entered, is_new).await;
        }
        if self.standby.is_none() {
            let opened = timeout(STANDBY_WAIT, Box::pin(self.open_standby())).await;
            self.standby = Some(opened.ok().flatten());
        }
        if let Some(Some(StandbySession { sql, .. })) = &self.standby {
            let found = match probe::needs_commands(sql, table, entered).await {
                Ok(true) => return probe::entry(self.primary, table, entered, is_new).await,
                Ok(false) => probe::entry(sql, table, entered, is_new).await,
                Err(error) => Err(error),
            };
            match found {
                // A restart of the standby, or a conflict with its recovery.
                Err(error) if error.is_transient() => {}
                found => return found,
            }
        }
        self.has_skipped = true;
        Ok(Entry::Unknown)
    }

    /// A session on the standby, once that has everything that the catalog snapshot shows.
    async fn open_standby(&self) -> Option<StandbySession> {
        let (settings, primary) = (self.settings, self.primary);
        let needed = committed_lsn(primary).await.ok()?;
        let opened = StandbySession::open(settings, settings.connect.standby()?, primary).await;
        let standby = opened.ok()?;
        standby.sql.batch_execute(SETTINGS).await.ok()?;
        let replayed = wait_for_replay(&standby.sql, needed, STANDBY_WAIT).await;
        replayed.ok()?.then_some(standby)
    }
}

async fn examine(
    scanner: &mut TableScanner<'_>,
    table: &CatalogTable,
    doubts: TableUnknowns,
    member: &mut Member,
) -> Result<(), Error> {
    let sql = scanner.primary;
    if (doubts.entered.is_some() || doubts.file) && probe::is_empty(sql, table).await? {
        member.entry = Entry::Empty;
        if doubts.file && member.storage == Storage::Other {
            member.storage = Storage::Emptied;
        }
        return Ok(());
    }
    if doubts.file && probe::is_repacked(sql, table).await? {
        // No value has changed, but the rows no longer show when they were written.
        return Ok(());
    }
    if let Some(entered) = doubts.entered {
        member.entry = scanner.find_entry(table, entered, doubts.is_new).await?;
    }
    if doubts.file {
        let (storage, first_row) = probe::storage(sql, table).await?;
        member.first_row = first_row;
        if storage == Storage::Rewritten || member.storage != Storage::Truncated {
            member.storage = storage;
        }
    }
    Ok(())
}
