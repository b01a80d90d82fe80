//! The statement that ends a unit of parked changes, in place of a lane's progress row.
//!
//! It deletes the unit's parked rows, so they disappear in the commit that applies them. It fails
//! unless it finds exactly the unit's transactions. A worker that has outlived its replay therefore
//! cannot apply a transaction twice, or delete one that was parked after the unit was read.

use walbraid_apply::transaction::unit::{Ending, Unit};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Lsn, quote};
use walbraid_subscriber::database::encoding::escaped;
use walbraid_subscriber::database::session::{PROGRESS, WriterSession, commit_time};
use walbraid_wire::Format;

/// The OIDs of pg_lsn, timestamptz, pg_lsn and int8.
const PARAMETER_TYPES: [u32; 4] = [3220, 1184, 3220, 20];

/// The table whose parked changes a worker applies.
#[derive(Clone, Debug)]
pub(crate) struct ParkedSource {
    pub(crate) table_id: i32,
    pub(crate) name: TableName,
    pub(crate) snapshot_lsn: Lsn,
    /// Whether the session has a replication origin, and can therefore set its commit times.
    pub(crate) has_origin: bool,
}

impl ParkedSource {
    /// Queues the statement's Parse.
    ///
    /// It writes the marks that `walbraid.mark_at_commit` writes for a lane. The handover clears
    /// those from before the snapshot, which is right only for an UPDATE that found no row.
    pub(crate) fn prepare(&self, session: &mut WriterSession, stream: &str) {
        let stored = |name: &str| quote::literal(&escaped(&session.encoding, name));
        let (schema, name) = (stored(&self.name.schema), stored(&self.name.name));
        let (stream, id, snapshot) = (quote::literal(stream), self.table_id, self.snapshot_lsn);
        let set_time = if self.has_origin {
            ", pg_replication_origin_xact_setup('0/0', $2)"
        } else {
            ""
        };
        let sql = format!(
            "WITH applied AS (
                 DELETE FROM walbraid.parked_writer
                 WHERE table_id = {id} AND commit_lsn >= $3 AND commit_lsn < $1
                 RETURNING commit_lsn),
             marks AS (
                 INSERT INTO walbraid.out_of_sync_writer AS m
                     (stream, table_schema, table_name, cause, subject, reason, seen_lsn)
                 SELECT DISTINCT {stream}, {schema}, {name}, coalesce(cause, 'update_missing'), '',
                     CASE WHEN cause IS NULL
                     THEN 'an UPDATE found no row on the subscriber and was skipped'
                     WHEN cause = 'old_shape' THEN
                     'the publisher wrote rows before it had a new column, so its values may differ'
                     ELSE 'a replicated row may have undone a local delete that was not tracked'
                     END,
                     CASE WHEN cause IS NULL THEN $1 - 1 ELSE greatest($1, '{snapshot}') END
                 FROM string_to_table(current_setting('walbraid.missed_updates', true), ',') entry,
                     nullif(split_part(trim(entry), ' ', 2), '') cause
                 WHERE entry <> ''
                 ON CONFLICT (stream, table_schema, table_name, cause, subject) DO UPDATE
                 SET repairing = false, seen_lsn = greatest(m.seen_lsn, excluded.seen_lsn))
             SELECT 1 / (count(DISTINCT commit_lsn) = $4)::int{set_time} FROM applied"
        );
        session.sender.parse(PROGRESS, &sql, &PARAMETER_TYPES);
    }
}

/// The parked transactions of the unit that is being written.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ParkedRange {
    first_lsn: Lsn,
    transactions: u64,
}

impl ParkedRange {
    pub(super) fn of(unit: &Unit) -> Self {
        let first = unit.transactions.first();
        Self {
            first_lsn: first.map(|one| one.commit_lsn).unwrap_or_default(),
            transactions: unit.transactions.len() as u64,
        }
    }

    /// Queues the statement that deletes them.
    pub(super) fn delete(self, session: &mut WriterSession, ending: &Ending) {
        let mut bind = session.sender.bind_with(PROGRESS, &[Format::Binary]);
        bind.value(&ending.end_lsn.0.to_be_bytes());
        bind.value(&commit_time(ending.commit_time_us));
        bind.value(&self.first_lsn.0.to_be_bytes());
        bind.value(&self.transactions.to_be_bytes());
        bind.finish();
        session.sender.execute(0);
    }
}
