//! Finding the row of a change that no key finds, inside the burst (`apply::locator`).
//!
//! The statement that changes the row stands right behind, in the same transaction. Whether a row
//! was found is that one's to tell.

use std::sync::Arc;

use walbraid_apply::failure::{Failure as UnitFailure, Place, ServerFailure};
use walbraid_apply::locator::Locator;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::quote;

use crate::worker::burst::bind;
use crate::worker::driver::Worker;
use crate::worker::flight::Step;

impl Worker {
    /// Writes what finds the row of the change that was built last.
    pub(crate) fn write_locator(&mut self, locator: &Locator, mapped: &Arc<Mapped>, place: Place) {
        let statement = locator.statement();
        self.prepare(statement);
        if let Some(prepared) = self.prepared.get(statement.id()) {
            let all = self.builder.parameters();
            let sender = &mut self.session.sender;
            bind(sender, prepared, locator.parameters(all), all);
        }
        self.session.sender.execute(0);
        self.due.push(Step::Find {
            place,
            statement: Arc::clone(statement),
            mapped: Arc::clone(mapped),
        });
    }
}

/// More than one row has the key by which the publisher tells its rows apart.
pub(crate) fn alike(place: Place, mapped: &Mapped) -> UnitFailure {
    let relation = mapped.relation();
    let columns = mapped.lookup().columns().iter();
    let columns = columns.map(|found| quote::identifier(&relation.columns[found.column].name));
    let columns = columns.collect::<Vec<_>>().join(", ");
    let relation = relation.sql();
    let hint = "Remove the rows that are not the publisher's. If they are all its own, its key has \
                generated columns that are not published: set REPLICA IDENTITY FULL on its table \
                for what is to come.";
    UnitFailure::Server {
        error: ServerFailure {
            // invalid_column_reference, as the server itself says where no unique index fits.
            sqlstate: "42P10".to_owned(),
            message: format!(
                "several rows of relation {relation} of the subscriber have the publisher's key: \
                 {columns}"
            ),
            detail: Some("Nothing tells which of them is to be changed.".to_owned()),
            hint: Some(hint.to_owned()),
            ..ServerFailure::default()
        },
        place: Some(place),
        relation: Some(relation),
    }
}
