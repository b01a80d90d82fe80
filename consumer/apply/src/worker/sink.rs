//! The worker's output. Row data is borrowed, so a driver can encode it into its send buffer.

use walbraid_schemas::lsn::Lsn;

use super::missing_rows::MissingRow;
use super::summary::Summary;
use crate::change::batch::Run;
use crate::change::failure::Place;
use crate::protocol::event::Event;
use crate::sql::parameters::{Parameters, Values};
use crate::sql::statement::Statement;
use crate::transaction::store_call::{StoreCall, StoredRecord};
use crate::transaction::unit::{Ending, Unit, UnitId};

/// A statement and the name under which the session has prepared it.
#[derive(Clone, Copy, Debug)]
pub struct Prepared<'a> {
    /// The name on the session.
    pub name: &'a str,
    /// The statement.
    pub statement: &'a Statement,
}

/// One statement on the store of prepared transactions. A sink must handle every variant.
#[derive(Clone, Copy, Debug)]
pub enum StoreRequest<'a> {
    /// Removes from the store an unapplied transaction that was prepared under this gid before this
    /// LSN. The reply's row count is 1 if there was such a transaction.
    RollbackOrphan(&'a str, Lsn),
    /// Deletes the store's row that says this gid was applied before this LSN, to free the gid.
    AcknowledgeBefore(&'a str, Lsn),
    /// Stores one record of a prepared transaction.
    AddRecord(&'a StoredRecord),
    /// Records the PREPARE, COMMIT PREPARED or ROLLBACK PREPARED that ends the unit.
    Finish(&'a StoreCall, &'a Ending),
}

/// Receives a worker's statements and reports.
///
/// Each method from [`begin`](Self::begin) to [`commit`](Self::commit) queues exactly one
/// statement, which the driver answers with one [`Reply`](super::Reply), in order. After an error
/// the session must skip everything until the driver has rolled it back.
pub trait Sink {
    /// Begins the transaction of a unit.
    fn begin(&mut self, unit: UnitId);

    /// Begins a unit. Override it if the sink needs the unit's transactions and not only its ID.
    fn begin_unit(&mut self, unit: &Unit) {
        self.begin(unit.id);
    }

    /// Sets a timeout until the end of the transaction.
    fn set_timeout(&mut self, setting: &'static str, value_ms: u64);

    /// Forces custom plans until the end of the transaction.
    fn force_custom_plans(&mut self);

    /// Finds and locks the row for the next change. `values` are a subset of `all`.
    fn locate<'a>(
        &mut self,
        prepared: Prepared<'_>,
        values: impl Iterator<Item = Option<&'a [u8]>>,
        all: &'a Parameters,
    );

    /// Runs a statement, usually for the change at `place`. Binds [`Statement::parameters`].
    fn change(&mut self, prepared: Prepared<'_>, all: &Parameters, place: Place);

    /// Applies the change at `place`, with every value in text format.
    fn text_change(&mut self, prepared: Prepared<'_>, values: Values<'_>, place: Place);

    /// Applies the TRUNCATE at `place`. The statement is used once and has no parameters.
    fn truncate(&mut self, statement: &Statement, place: Place);

    /// Applies several changes of one table with one COPY, or one UPDATE or DELETE over arrays.
    fn batch(&mut self, prepared: Prepared<'_>, run: &Run);

    /// Runs a statement that is used once, has no parameters and belongs to no change. The default
    /// implementation passes it to [`truncate`](Self::truncate).
    fn execute_once(&mut self, statement: &Statement) {
        let place = Place {
            transaction: 0,
            change: 0,
        };
        self.truncate(statement, place);
    }

    /// Changes the store of prepared transactions.
    fn store(&mut self, request: StoreRequest<'_>);

    /// Records the unit's end position as the lane's progress.
    fn progress(&mut self, ending: &Ending);

    /// Commits the transaction.
    fn commit(&mut self);

    /// Prepares a statement. The driver passes a reply to the worker only on an error.
    fn parse(&mut self, prepared: Prepared<'_>);

    /// Closes a prepared statement. The driver passes a reply to the worker only on an error.
    fn close(&mut self, name: &str);

    /// Asks the server to send the replies to everything before this point.
    fn flush(&mut self);

    /// True if the queued statements should be sent before more are written.
    fn is_full(&self) -> bool;

    /// Reports an event to the engine.
    fn event(&mut self, event: Event);

    /// Reports a committed unit, for metrics and the log.
    fn applied(&mut self, summary: &Summary);

    /// Reports a row that was not found, just before its unit fails under `on_missing = "error"`.
    fn unresolved(&mut self, _row: &MissingRow) {}

    /// Reports a `walbraid.feedback` logical message, by which nodes agree to prune tombstones.
    /// The LSN is the commit LSN of the message's transaction.
    fn feedback(&mut self, _commit_lsn: Lsn, _content: &[u8]) {}
}
