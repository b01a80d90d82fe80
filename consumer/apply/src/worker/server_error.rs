//! Attributes an error of the subscriber to the change, relation and column that caused it.

use super::pending::ExpectedReply;
use crate::change::failure::{Failure, Place, ServerFailure};
use crate::mapping::Mapped;
use crate::sql::count_check::MISCOUNT_SQLSTATE;
use crate::sql::generated::GUARD_SQLSTATE;
use crate::sql::locator::ALIKE_SQLSTATE;
use crate::sql::statement::Statement;
use crate::table::relation::Relation;
use crate::text::quote;

const FEATURE_NOT_SUPPORTED: &str = "0A000";
const INVALID_STATEMENT_NAME: &str = "26000";
const LOCK_NOT_AVAILABLE: &str = "55P03";

/// The message of `walbraid.request_rerun`.
const RERUN_MESSAGE: &str = "walbraid retries this transaction with conflict checks";

/// The failure that `walbraid.request_rerun` causes, for a statement that leaves it to the worker.
pub(super) fn rerun_request(place: Place) -> Failure {
    let error = ServerFailure {
        sqlstate: "23505".to_owned(),
        message: RERUN_MESSAGE.to_owned(),
        ..ServerFailure::default()
    };
    Failure::Server {
        error,
        place: Some(place),
        relation: None,
    }
}

/// Whether the unit omitted a change, so that its later statements may fail for that reason alone.
pub(super) fn is_rerun_request(failure: &Failure) -> bool {
    matches!(failure, Failure::Server { error, .. } if error.message == RERUN_MESSAGE)
}

/// An ErrorResponse that did not end the session.
#[derive(Clone, Debug)]
pub struct ServerError {
    fields: ServerFailure,
    context: Option<String>,
}

impl ServerError {
    /// The error with these fields and this CONTEXT.
    pub fn new(mut fields: ServerFailure, context: Option<String>) -> Self {
        // A new session fixes a plan that outlived its table, so this error is not permanent.
        if fields.sqlstate == FEATURE_NOT_SUPPORTED && fields.message.starts_with("cached plan") {
            fields.sqlstate = INVALID_STATEMENT_NAME.to_owned();
        }
        Self { fields, context }
    }

    pub(super) fn is_lock_timeout(&self) -> bool {
        self.fields.sqlstate == LOCK_NOT_AVAILABLE
    }

    /// True if the statement itself raised `sqlstate`, not a trigger or function that it called.
    fn is_own(&self, sqlstate: &str) -> bool {
        self.fields.sqlstate == sqlstate && self.context.is_none()
    }

    /// The unit's failure, given the step that was running.
    pub(super) fn into_failure(self, failed: Option<&ExpectedReply>) -> Failure {
        let (place, relation, refused) = match failed {
            Some(ExpectedReply::Change {
                place,
                mapped: Some(mapped),
                ..
            }) if self.is_own(GUARD_SQLSTATE) && mapped.generates() => {
                return generated_otherwise(*place, mapped);
            }
            Some(ExpectedReply::Find { place, mapped, .. }) if self.is_own(ALIKE_SQLSTATE) => {
                return alike(*place, mapped);
            }
            Some(
                ExpectedReply::Change {
                    place,
                    statement,
                    mapped: Some(mapped),
                    ..
                }
                | ExpectedReply::Find {
                    place,
                    statement,
                    mapped,
                },
            ) => {
                let relation = mapped.relation();
                let refused = refused_column(&self, statement, relation);
                (Some(*place), Some(relation.sql()), refused)
            }
            Some(
                ExpectedReply::Batch {
                    mapped, is_checked, ..
                }
                | ExpectedReply::Net {
                    mapped, is_checked, ..
                },
            ) => {
                let is_miscount = *is_checked && self.is_own(MISCOUNT_SQLSTATE);
                return Failure::Batch {
                    error: (!is_miscount).then_some(self.fields),
                    relation: mapped.relation().sql(),
                };
            }
            Some(ExpectedReply::Change { place, .. }) => (Some(*place), None, None),
            _ => (None, None, None),
        };
        let mut error = self.fields;
        error.column = error.column.or(refused);
        Failure::Server {
            error,
            place,
            relation,
        }
    }
}

/// The column whose value is not of its type.
fn refused_column(
    error: &ServerError,
    statement: &Statement,
    relation: &Relation,
) -> Option<String> {
    let number = parameter_of(error.context.as_ref()?)?;
    let column = relation.columns.get(statement.parameter_column(number)?)?;
    Some(column.name.clone())
}

/// The number of the parameter that a CONTEXT is about: in any language its outermost line ends
/// with `$n`, or with `$n = ` and what the server shows of the value.
fn parameter_of(context: &str) -> Option<usize> {
    let outermost = context.lines().next_back()?;
    let (_, behind) = outermost.split_once('$')?;
    let number = behind.split(" = ").next().unwrap_or(behind);
    number.parse().ok()
}

/// A column that the subscriber generates came out otherwise than it was published.
fn generated_otherwise(place: Place, mapped: &Mapped) -> Failure {
    let relation = mapped.relation().sql();
    let message = format!(
        "relation {relation} of the subscriber generates a different value than was published: {}",
        mapped.generated()
    );
    let hint = "Make it an ordinary column on the subscriber, or give it the publisher's \
                expression.";
    Failure::Server {
        error: ServerFailure {
            // generated_always, as the server itself says of a value that it does not take.
            sqlstate: "428C9".to_owned(),
            message,
            hint: Some(hint.to_owned()),
            ..ServerFailure::default()
        },
        place: Some(place),
        relation: Some(relation),
    }
}

/// More than one row has the key by which the publisher tells its rows apart.
fn alike(place: Place, mapped: &Mapped) -> Failure {
    let relation = mapped.relation();
    let columns = mapped.lookup().columns().iter();
    let columns = columns.map(|found| quote::identifier(&relation.columns[found.column].name));
    let columns = columns.collect::<Vec<_>>().join(", ");
    let relation = relation.sql();
    let hint = "Remove the rows that did not come from the publisher. If all of them did, the \
         key has generated columns that are not published, or is unique only within a partition: \
         set REPLICA IDENTITY FULL on the publisher's table and its partitions for future changes.";
    Failure::Server {
        error: ServerFailure {
            // invalid_column_reference, as the server itself says where no unique index fits.
            sqlstate: "42P10".to_owned(),
            message: format!(
                "several rows of relation {relation} of the subscriber have the publisher's key: \
                 {columns}"
            ),
            detail: Some("The row to change is ambiguous.".to_owned()),
            hint: Some(hint.to_owned()),
            ..ServerFailure::default()
        },
        place: Some(place),
        relation: Some(relation),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parameter_that_a_context_is_about() {
        let check = |context: &str, expected: Option<usize>| {
            assert_eq!(parameter_of(context), expected, "{context}");
        };
        check("unnamed portal parameter $2 = '...'", Some(2));
        check("unnamed portal parameter $12", Some(12));
        check("unbenanntes Portal, Parameter $3 = '...'", Some(3));
        let json = "JSON data, line 1: ...\nunnamed portal parameter $1 = '...'";
        check(json, Some(1));
        check("SQL statement \"SELECT $1\"", None);
        check("PL/pgSQL function note() line 3 at SQL statement", None);
        check("", None);
    }
}
