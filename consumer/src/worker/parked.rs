//! The statement that ends a unit of parked changes, in place of a lane's progress row.
//!
//! It deletes the unit's parked rows, so they disappear in the commit that applies them. It fails
//! unless it finds exactly the unit's transactions. A worker that has outlived its replay therefore
//! cannot apply a transaction twice, or delete one that was parked after the unit was read.

use walbraid_apply::transaction::unit::{Ending, Unit};
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::session::{PROGRESS, WriterSession, commit_time};
use walbraid_subscriber::store::parked;
use walbraid_wire::Format;

/// The type OIDs of `pg_lsn`, `timestamptz`, `pg_lsn` and `int8`.
const PARAMETER_TYPES: [u32; 4] = [3220, 1184, 3220, 20];

/// The table whose parked changes a worker applies.
#[derive(Clone, Debug)]
pub(crate) struct ParkedSource {
    pub(crate) table_id: i32,
    pub(crate) name: TableName,
    pub(crate) snapshot_lsn: Lsn,
    /// Whether the session has a replication origin, which it needs to set a commit's timestamp.
    pub(crate) has_origin: bool,
    /// Whether the replay belongs to state `catching_up`, and must end with it.
    pub(crate) is_catching_up: bool,
}

impl ParkedSource {
    pub(crate) fn prepare(&self, session: &mut WriterSession, stream: &str) {
        let sql = parked::compose_unit_end(
            &session.encoding,
            stream,
            self.table_id,
            &self.name,
            self.snapshot_lsn,
            self.has_origin,
            self.is_catching_up,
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
