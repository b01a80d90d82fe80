//! The horizons of copies in two-way replication, and the facts that decide how a copy is merged.

use std::time::SystemTime;

use tokio_postgres::Row;
use walbraid_reader::error::Failure;
use walbraid_schemas::sql::quote;
use walbraid_schemas::table_sync::Id;
use walbraid_wire::Sql;

use super::CopyRow;
use crate::store::tracking::HAS_SLOT;

/// Whether another stream's copy of the table overlaps this one, or came before this first copy.
const OTHER_COPY: &str = "EXISTS (
    SELECT FROM walbraid.table_sync_writer o
    WHERE (o.table_schema, o.table_name) = (r.table_schema, r.table_name) AND o.stream <> r.stream
      AND (o.state <> 'ready' OR o.finished_at >= r.horizon
           OR r.reason = 'initial' AND o.rows > 0))";

const COLUMNS: &str = "horizon, drained, has_peers, replay_from";

/// The stored horizon of one request.
#[derive(Clone, Copy, Debug)]
pub struct CopyHorizon {
    pub time: SystemTime,
    /// Whether the streams had drained. `None` for the first attempt of a first copy between two
    /// nodes: the table was empty, and all the publisher's changes since then are parked.
    pub is_drained: Option<bool>,
    /// Whether a third node replicates to this one.
    pub has_peers: bool,
    /// Parked changes from this commit time on are applied even if the snapshot holds them.
    pub replay_from: Option<SystemTime>,
    /// The copy for which the streams were waited for again, and whether they drained. Not stored.
    pub settled: Option<(Id, bool)>,
}

impl CopyHorizon {
    fn of(row: &Row) -> Result<Self, Failure> {
        Ok(Self {
            time: row.try_get(0)?,
            is_drained: row.try_get(1)?,
            has_peers: row.try_get(2)?,
            replay_from: row.try_get(3)?,
            settled: None,
        })
    }

    /// Whether the streams must drain before `copy` replaces the rows.
    pub fn awaits_peers(&self, copy: Id) -> bool {
        self.has_peers
            && self.is_drained == Some(true)
            && self.settled.is_none_or(|(settled, _)| settled != copy)
    }
}

/// The horizon of the row's request, if it has one.
pub async fn read(sql: &Sql, row: &CopyRow) -> Result<Option<CopyHorizon>, Failure> {
    let select = format!(
        "SELECT {COLUMNS} FROM walbraid.table_sync_writer
         WHERE id = $1 AND horizon_request = $2"
    );
    let stored = sql.query_opt(&select, &[&row.id, &row.request]).await?;
    stored.as_ref().map(CopyHorizon::of).transpose()
}

/// Stores a horizon and returns it. Does nothing if the request was superseded or, without
/// `is_drained`, if an earlier attempt has had a horizon.
pub async fn set(
    sql: &Sql,
    row: &CopyRow,
    time: SystemTime,
    is_drained: Option<bool>,
    has_peers: bool,
) -> Result<Option<CopyHorizon>, Failure> {
    // The table may have been created since the request.
    let update = row.update_sql(
        "horizon = $1, drained = $2::boolean, has_peers = $3, horizon_request = request,
         replay_from = NULL, relation = coalesce(to_regclass($4), relation)",
    );
    let update = format!(
        "{update} AND ($2::boolean IS NOT NULL OR horizon_request IS NULL) RETURNING {COLUMNS}"
    );
    let name = quote::qualified(&row.name.schema, &row.name.name);
    let stored = sql
        .query_opt(&update, &[&time, &is_drained, &has_peers, &name])
        .await?;
    stored.as_ref().map(CopyHorizon::of).transpose()
}

/// The facts about a table that decide how its copy is merged.
#[derive(Clone, Debug)]
pub struct MergeFacts {
    /// The columns by which tombstones identify a row.
    pub key: Vec<String>,
    pub is_unique: bool,
    pub requested_at: SystemTime,
    /// Whether any stream leaves this database.
    pub has_slot: bool,
    /// Whether another stream's copy overlaps this one, or came before this first copy.
    pub has_other_copy: bool,
    /// Whether the tracking of its deletes has lapsed since the horizon.
    pub was_untracked: bool,
}

/// `name` is the table's quoted name. Fails with [`Failure::Fenced`] if the row was deleted.
pub async fn read_merge_facts(sql: &Sql, row: &CopyRow, name: &str) -> Result<MergeFacts, Failure> {
    let select = format!(
        "SELECT k.names, k.is_unique, r.requested_at, {HAS_SLOT}, {OTHER_COPY},
             walbraid.was_untracked($2::text::regclass, r.horizon)
         FROM walbraid.table_sync_writer r, walbraid.key_columns($2::text::regclass) k
         WHERE r.id = $1"
    );
    let found = sql.query_opt(&select, &[&row.id, &name]).await?;
    let found = found.ok_or(Failure::Fenced)?;
    Ok(MergeFacts {
        key: found.try_get(0)?,
        is_unique: found.try_get(1)?,
        requested_at: found.try_get(2)?,
        has_slot: found.try_get(3)?,
        has_other_copy: found.try_get(4)?,
        was_untracked: found.try_get(5)?,
    })
}

/// Stores `replay_from`, and gives the caller's transaction the commit time `stamp`.
pub async fn stamp_merge(
    sql: &Sql,
    row: &CopyRow,
    replay_from: Option<SystemTime>,
    stamp: SystemTime,
) -> Result<(), Failure> {
    let finish = format!(
        "WITH stored AS ({}) SELECT FROM pg_replication_origin_xact_setup('0/0', $2)",
        row.update_sql("replay_from = $1")
    );
    sql.execute(&finish, &[&replay_from, &stamp]).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_copy_in_a_drained_mesh_waits_for_the_peers_once() {
        let (copy, earlier) = (Id([1; 16]), Id([2; 16]));
        for (has_peers, is_drained, settled, expected) in [
            (true, Some(true), None, true),
            (true, Some(true), Some((earlier, true)), true),
            (true, Some(true), Some((copy, true)), false),
            (true, Some(true), Some((copy, false)), false),
            (true, Some(false), None, false),
            (true, None, None, false),
            (false, Some(true), None, false),
        ] {
            let horizon = CopyHorizon {
                time: SystemTime::UNIX_EPOCH,
                is_drained,
                has_peers,
                replay_from: None,
                settled,
            };
            assert_eq!(horizon.awaits_peers(copy), expected, "{horizon:?}");
        }
    }
}
