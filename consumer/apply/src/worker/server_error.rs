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

/// Builds the error that `walbraid.request_rerun` raises, for a conflict that a row count reveals.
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

/// Whether a conflict asks for a rerun. Its change was not applied, so later statements may fail.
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
    /// Creates the error from the fields of an ErrorResponse and its CONTEXT.
    pub fn new(mut fields: ServerFailure, context: Option<String>) -> Self {
        // A new session fixes an outdated cached plan, so use a SQLSTATE that is not permanent.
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

    /// Converts the error to the unit's failure. `failed` is the statement that was running.
    pub(super) fn into_failure(self, failed: Option<&ExpectedReply>) -> Failure {
        let (place, relation, rejected) = match failed {
            Some(ExpectedReply::Change {
                place,
                mapped: Some(mapped),
                ..
            }) if self.is_own(GUARD_SQLSTATE) && mapped.generates() => {
                return generated_mismatch(*place, mapped);
            }
            Some(ExpectedReply::Locate { place, mapped, .. }) if self.is_own(ALIKE_SQLSTATE) => {
                return ambiguous_row(*place, mapped);
            }
            Some(
                ExpectedReply::Change {
                    place,
                    statement,
                    mapped: Some(mapped),
                    ..
                }
                | ExpectedReply::Locate {
                    place,
                    statement,
                    mapped,
                },
            ) => {
                let relation = mapped.relation();
                let rejected = rejected_column(&self, statement, relation);
                (Some(*place), Some(relation.sql()), rejected)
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
        error.column = error.column.or(rejected);
        Failure::Server {
            error,
            place,
            relation,
        }
    }
}

/// The name of the column whose value the server could not convert to the column's type.
fn rejected_column(
    error: &ServerError,
    statement: &Statement,
    relation: &Relation,
) -> Option<String> {
    let number = parameter_number(error.context.as_ref()?)?;
    let column = relation.columns.get(statement.parameter_column(number)?)?;
    Some(column.name.clone())
}

/// The number of the parameter that a CONTEXT refers to. In every language, the last line ends with
/// `$n`, or with `$n = ` and the value as the server shows it.
fn parameter_number(context: &str) -> Option<usize> {
    let outermost = context.lines().next_back()?;
    let (_, rest) = outermost.split_once('$')?;
    let number = rest.split(" = ").next().unwrap_or(rest);
    number.parse().ok()
}

/// The failure for a generated column whose value on the subscriber differs from the published one.
fn generated_mismatch(place: Place, mapped: &Mapped) -> Failure {
    let relation = mapped.relation().sql();
    let message = format!(
        "relation {relation} of the subscriber generates a different value than was published: {}",
        mapped.generated()
    );
    let hint = "Make it an ordinary column on the subscriber, or give it the publisher's \
                expression.";
    Failure::Server {
        error: ServerFailure {
            // `generated_always`, which the server raises for a value given to a generated column.
            sqlstate: "428C9".to_owned(),
            message,
            hint: Some(hint.to_owned()),
            ..ServerFailure::default()
        },
        place: Some(place),
        relation: Some(relation),
    }
}

/// The failure for several subscriber rows that match the publisher's replica identity key.
fn ambiguous_row(place: Place, mapped: &Mapped) -> Failure {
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
            // `invalid_column_reference`, which ON CONFLICT raises if no unique index matches.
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
            assert_eq!(parameter_number(context), expected, "{context}");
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
