//! Runs statements that the subscriber may refuse, without ending the open transaction.

use tokio_postgres::Client;
use tokio_postgres::error::DbError;
use walbraid_apply::change::failure::explain_pending_triggers;
use walbraid_reader::error::Failure;

/// Returns the server's refusal of a statement, or fails if the error is temporary.
pub fn read_refusal(error: tokio_postgres::Error) -> Result<DbError, Failure> {
    match (error.as_db_error().cloned(), Failure::from(error)) {
        (Some(refusal), Failure::Definite(_)) => Ok(refusal),
        (Some(refusal), _) if explain_pending_triggers(refusal.code().code()).is_some() => {
            Ok(refusal)
        }
        (_, failure) => Err(failure),
    }
}

/// Runs a statement in a savepoint, and returns the server's refusal. A temporary error fails.
pub async fn attempt(session: &Client, sql: &str) -> Result<Option<DbError>, Failure> {
    // The server parses a whole batch first, so a syntax error would come before its savepoint.
    let batch = format!("{sql}\n; RELEASE step");
    let (saved, result) = tokio::join!(
        biased;
        session.batch_execute("SAVEPOINT step"),
        session.batch_execute(&batch)
    );
    saved?;
    let Err(error) = result else {
        return Ok(None);
    };
    let refusal = read_refusal(error)?;
    session
        .batch_execute("ROLLBACK TO step; RELEASE step")
        .await?;
    Ok(Some(refusal))
}

/// One line with the refusal of a statement that ran in a block or a sandbox. It has the server's
/// message unless that can quote a row's value.
pub fn describe_confined(refusal: &DbError) -> String {
    let code = refusal.code().code();
    let is_safe = match refusal.routine().unwrap_or_default() {
        // walbraid's own blocks name this schema in their errors.
        "exec_stmt_raise" => refusal.schema() == Some("walbraid"),
        // A value was read as a name, or as SQL.
        "RangeVarGetRelidExtended" | "regclassin" | "stringToQualifiedNameList" => false,
        _ => code != "42601" && ["0A", "2B", "3F", "42", "55", "58"].contains(&&code[..2]),
    };
    if is_safe {
        format!("{} (SQLSTATE {code})", refusal.message().replace('\n', " "))
    } else {
        format!("the subscriber refused it with SQLSTATE {code}")
    }
}
