//! The last inventory that a subscriber has seen, and the marks that the next one causes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use crate::config::ReplicationSettings;
use tokio_postgres::Client;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::inventory::{
    self, Difference, Entry, Inventory, InventoryDelta, Member, Remedy, TableName,
};
use walbraid_schemas::sql::extensions::is_scheduler_name;
use walbraid_schemas::sql::work_table::is_work_table;
use walbraid_wire::Sql;

use super::local::{self, LocalTables};
use crate::store::inventories::Baseline;
use crate::store::marks::{self, ClearCondition, Mark};
use crate::store::schema;

/// How many formerly published tables are remembered.
const RETIRED_MAX: usize = 10_000;

/// How many former members keep their extent, unless more have left at once.
const FORMER_EXTENTS_MAX: usize = 500;

/// Records the tables that a new stream starts with, under the subscriber's names.
pub async fn set_baseline(
    client: &Client,
    stream: &str,
    inventory: Inventory,
) -> Result<(), Failure> {
    let mut baseline = Baseline::default();
    baseline.advance(inventory, &LocalTables::read(client).await?);
    baseline.save(client, stream).await
}

/// The published tables as the producer last reported them, if it has. A name can repeat.
pub async fn published_tables(
    client: &Client,
    stream: &str,
) -> Result<Option<Vec<TableName>>, Failure> {
    if !schema::is_installed(client).await? {
        return Ok(None);
    }
    let baseline = Baseline::load(client, stream).await?;
    Ok(baseline.map(|one| one.inventory.list_targets().cloned().collect()))
}

/// The tables that the stream fills, or that are marked since it filled them. There are none for a
/// role that may not read the stream's state.
pub async fn list_filled_tables(sql: &Sql, stream: &str) -> Result<BTreeSet<TableName>, Failure> {
    let is_readable = "SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE (nspname, relname) = ('walbraid', 'inventories')
          AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')";
    if sql.query_opt(is_readable, &[]).await?.is_none() {
        return Ok(BTreeSet::new());
    }
    let published = published_tables(sql, stream).await?.into_iter().flatten();
    let marked = marks::select(sql, stream).await?.into_iter();
    Ok(published.chain(marked.map(|mark| mark.table)).collect())
}

/// Whether the producer's last report says that the publisher's database has large objects.
pub async fn publisher_has_large_objects(client: &Client, stream: &str) -> Result<bool, Failure> {
    if !schema::is_installed(client).await? {
        return Ok(false);
    }
    let baseline = Baseline::load(client, stream).await?;
    Ok(baseline.is_some_and(|one| one.inventory.has_large_objects))
}

/// The publisher's schemas that have unpublished tables, as the producer last reported them.
pub async fn list_unpublished_schemas(
    client: &Client,
    stream: &str,
) -> Result<Vec<String>, Failure> {
    let baseline = Baseline::load(client, stream).await?;
    Ok(baseline.map_or_else(Vec::new, |one| one.inventory.unpublished_schemas))
}

/// The marks that the consumer will set when it receives `inventory`, which has the subscriber's
/// names.
pub async fn pending(
    client: &Client,
    stream: &str,
    inventory: &Inventory,
    replication: &ReplicationSettings,
) -> Result<Vec<Mark>, Failure> {
    if schema::is_installed(client).await?
        && let Some(mut baseline) = Baseline::load(client, stream).await?
        && baseline.inventory.taken < inventory.taken
    {
        baseline.forget_columns(client).await?;
        let local = LocalTables::read(client).await?;
        return Ok(baseline.marks(&baseline.inventory, inventory, &local, replication));
    }
    Ok(Vec::new())
}

impl Baseline {
    /// The marks for what changed between `old` and `next`. These are the baseline's inventory and
    /// a later one, or the parts of both in the scope of a delta.
    pub(super) fn marks(
        &self,
        old: &Inventory,
        next: &Inventory,
        local: &LocalTables,
        replication: &ReplicationSettings,
    ) -> Vec<Mark> {
        let mut differences = inventory::differences(old, next);
        differences.extend(self.columns.differences(old, next));
        let is_carried = |oid| replication.replicates_ddl && old.is_table_captured_until(next, oid);
        differences.retain(|one| {
            !is_carried(one.member.oid)
                || MarkCause::from_name(one.cause).is_missed_by_ddl_replication()
        });
        if replication.replicates_ddl {
            differences.extend(old.find_unseen_columns(next));
        }
        let mut marks: Vec<Mark> = differences
            .iter()
            .filter_map(|one| self.mark(one, old, local))
            .collect();
        let is_known = |oid: u32| old.find_member(oid).is_some() || self.retired.contains(&oid);
        let is_swap_carried = |oid: u32, table: &TableName| {
            let mut successors = next.members.iter().filter(|one| one.table == *table);
            is_carried(oid) && successors.all(|one| is_carried(one.oid))
        };
        for (_, table) in next
            .displaced
            .iter()
            .filter(|(oid, table)| !is_known(*oid) && !is_swap_carried(*oid, table))
        {
            let reason = "on the publisher, it was replaced by another table";
            marks.push(Mark::with_cause(table.clone(), MarkCause::Replaced, reason));
        }
        if replication.is_two_way() {
            for member in next
                .members
                .iter()
                .filter(|one| was_emptied(one, old) && !is_known(one.oid))
            {
                let reason = "on the publisher, it may have been truncated before it was published";
                marks.push(Mark::with_cause(
                    member.target().clone(),
                    MarkCause::Added,
                    reason,
                ));
            }
        }
        marks.retain(|mark| {
            let (schema, name) = (&mark.table.schema, &mark.table.name);
            let is_skipped = (is_work_table(schema, name) || is_scheduler_name(schema, name))
                && local.oid(&mark.table).is_none();
            !(is_skipped || replication.excludes(schema, name) || local.resolves(mark))
        });
        for mark in &mut marks {
            mark.seen_lsn = Some(Lsn(next.taken.1));
        }
        marks
    }

    fn mark(
        &self,
        difference: &Difference<'_>,
        old: &Inventory,
        local: &LocalTables,
    ) -> Option<Mark> {
        let Difference {
            member,
            cause,
            event,
            remedy,
            ..
        } = difference;
        let was = old.find_member(member.oid);
        // The copy for a `truncated` mark deletes the partition's local rows, so it needs a proof.
        let is_proven = was.is_some_and(|was| member.shows_truncate_since(was));
        let cause = if MarkCause::from_name(cause) == MarkCause::Truncated && !is_proven {
            MarkCause::Interrupted.name()
        } else {
            cause
        };
        let (name, target) = (&member.table, member.target().clone());
        let mut mark = match member.root {
            Some(_) => {
                let reason = format!("on the publisher, its partition {name} {event}");
                Mark::new(target, cause, reason).about(name.to_string())
            }
            None => Mark::new(target, cause, format!("on the publisher, it {event}")),
        };
        // The subscriber may have created its copy after the baseline was taken.
        let copy = self.copies.get(&member.oid).copied();
        let copy = copy.or_else(|| namesake(was?, local));
        mark.until = match remedy {
            Some(Remedy::Remove) => {
                // A subscriber without the table has no stale rows.
                let relation = copy.or(local.oid(&mark.table))?;
                Some(ClearCondition {
                    relation,
                    belongs: false,
                })
            }
            Some(Remedy::Adopt) => copy.map(|relation| ClearCondition {
                relation,
                belongs: true,
            }),
            _ => None,
        };
        Some(mark)
    }

    /// Makes `next` the baseline.
    pub(super) fn advance(&mut self, next: Inventory, local: &LocalTables) {
        self.stored = None;
        self.columns.record(&self.inventory, &next);
        let previous = std::mem::replace(&mut self.inventory, next);
        self.retire_tables(&previous);
        self.find_copies(local);
    }

    /// Applies a delta that follows the baseline. `old` is the part that it replaces. Returns false
    /// if the baseline lacks changes of other tables.
    pub(super) fn advance_part(
        &mut self,
        old: &Inventory,
        delta: &InventoryDelta,
        local: &LocalTables,
        replication: &ReplicationSettings,
    ) -> bool {
        self.columns.record(old, &delta.after);
        let is_complete = delta.apply_renamed(&mut self.inventory, &replication.schema_map);
        self.retire_tables(old);
        for member in &old.members {
            self.excluded.remove(&member.oid);
        }
        for member in &delta.after.members {
            note_copy(&mut self.copies, member, local);
            if is_excluded(member, replication) {
                self.excluded.insert(member.oid);
            }
        }
        if let Some(stored) = &mut self.stored {
            stored.changed.include(&delta.scope());
            let displaced = delta.after.displaced.iter().map(|(oid, _)| *oid);
            stored.changed.tables.extend(displaced);
        }
        is_complete
    }

    /// Remembers the members of `previous` and the displaced tables that are no members now.
    fn retire_tables(&mut self, previous: &Inventory) {
        self.keep_extents(previous);
        let displaced = self.inventory.displaced.iter().map(|(oid, _)| *oid);
        let former = previous.members.iter().map(|one| one.oid).chain(displaced);
        let gone = Vec::from_iter(former.filter(|oid| self.inventory.find_member(*oid).is_none()));
        if gone.is_empty() {
            return;
        }
        let mut known: HashSet<u32> = self.retired.iter().copied().collect();
        for oid in gone {
            self.copies.remove(&oid);
            if known.insert(oid) {
                self.retired.push(oid);
            }
        }
        self.retired
            .drain(..self.retired.len().saturating_sub(RETIRED_MAX));
    }

    /// A member's DROP, or the copy that follows it, can come after the inventory that lacks it.
    fn keep_extents(&mut self, previous: &Inventory) {
        let mut extents = Vec::new();
        for was in &previous.members {
            let now = self.inventory.find_member(was.oid);
            let has_left = now.is_none_or(|now| now.target_oid() != was.target_oid());
            let omitted = was.omitted.max(self.inventory.omitted);
            if has_left && (was.bounds.is_some() || omitted.is_archive()) {
                extents.push(self.describe_extent(was));
            }
        }
        if extents.is_empty() {
            return;
        }
        let names: HashSet<&TableName> = extents.iter().map(|one| &one.table).collect();
        self.former_extents
            .retain(|one| !names.contains(&one.table));
        let excess = self.former_extents.len().saturating_sub(FORMER_EXTENTS_MAX);
        self.former_extents.drain(..excess);
        self.former_extents.extend(extents);
    }

    /// Updates which local relation holds each member's rows, and returns whether any changed.
    pub(super) fn find_copies(&mut self, local: &LocalTables) -> bool {
        let mut changed = false;
        for member in &self.inventory.members {
            if note_copy(&mut self.copies, member, local) {
                changed = true;
                if let Some(stored) = &mut self.stored {
                    stored.changed.tables.insert(member.oid);
                }
            }
        }
        changed
    }

    /// The marks for the members that the consumer has skipped, and now applies.
    pub(super) fn mark_included(&self, replication: &ReplicationSettings) -> Vec<Mark> {
        let skipped = self.excluded.iter();
        let skipped = skipped.filter_map(|oid| self.inventory.find_member(*oid));
        let reason = "its changes were skipped while consumer.exclude_tables listed it";
        skipped
            .filter(|member| !is_excluded(member, replication))
            .map(|member| Mark::with_cause(member.target().clone(), MarkCause::Interrupted, reason))
            .collect()
    }

    /// Updates which members the consumer skips, and returns whether any changed.
    pub(super) fn find_excluded(&mut self, replication: &ReplicationSettings) -> bool {
        let members = self.inventory.members.iter();
        let members = members.filter(|one| is_excluded(one, replication));
        let excluded = BTreeSet::from_iter(members.map(|one| one.oid));
        let has_changed = std::mem::replace(&mut self.excluded, excluded) != self.excluded;
        if has_changed {
            self.stored = None;
        }
        has_changed
    }

    /// Forgets the earlier columns that the subscriber has changed too. Returns whether it did.
    pub(super) async fn forget_columns(&mut self, client: &Client) -> Result<bool, Failure> {
        let copies = &self.copies;
        let members = self.columns.members();
        let relations = Vec::from_iter(members.filter_map(|oid| copies.get(&oid).copied()));
        let mut kinds = HashMap::new();
        if !relations.is_empty() {
            kinds = local::read_column_kinds(client, &relations).await?;
        }
        Ok(self.columns.forget_repeated(|oid, name| {
            let kind = kinds.get(&(*copies.get(&oid)?, name.to_owned()));
            kind.map(String::as_str)
        }))
    }
}

/// Whether a table that is not published in `old` got a new file before it joined without rows. In
/// two-way replication, it may have held this node's rows.
fn was_emptied(member: &Member, old: &Inventory) -> bool {
    matches!(member.entry, Entry::Empty | Entry::FilledLater)
        && member.file != member.oid
        && member.oid <= old.last_oid
}

fn is_excluded(member: &Member, replication: &ReplicationSettings) -> bool {
    replication.excludes(&member.target().schema, &member.target().name)
}

/// Updates which local relation holds the member's rows, and returns whether that changed. A
/// missing relation is remembered: the subscriber may be the first to drop or rename it.
fn note_copy(copies: &mut BTreeMap<u32, u32>, member: &Member, local: &LocalTables) -> bool {
    let known = copies.get(&member.oid).copied();
    let copy = namesake(member, local)
        .or(known)
        .or(local.oid(member.target()));
    copy.is_some_and(|copy| copies.insert(member.oid, copy) != Some(copy))
}

/// The subscriber's table or partition that has the member's name and receives its changes.
fn namesake(member: &Member, local: &LocalTables) -> Option<u32> {
    local
        .oid(&member.table)
        .filter(|oid| local.belongs(*oid, member.target()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_was_truncated_before_it_joined_is_marked_only_in_two_way_replication() {
        let count_marks = |file: u32, is_two_way: bool| {
            let (mut baseline, mut replication) =
                (Baseline::default(), ReplicationSettings::default());
            baseline.inventory.last_oid = 20_000;
            replication
                .conflicts
                .feedback_slots
                .extend(is_two_way.then(|| "back".to_owned()));
            let (mut next, mut member) = (Inventory::default(), Member::default());
            (member.oid, member.file, member.entry) = (20_000, file, Entry::Empty);
            member.routes.push((1, 1));
            next.members.push(member);
            baseline
                .marks(
                    &baseline.inventory,
                    &next,
                    &LocalTables::default(),
                    &replication,
                )
                .len()
        };
        assert_eq!(count_marks(20_001, true), 1);
        assert_eq!(
            (count_marks(20_000, true), count_marks(20_001, false)),
            (0, 0)
        );
    }
}
