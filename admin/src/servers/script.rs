//! Builds and runs the SQL scripts that change the publisher.

use tokio_postgres::error::SqlState;
use walbraid_schemas::Stop;
use walbraid_schemas::quote::literal;

use super::session::{OrStop, Session};

/// The first statement of a block that names built-in objects without their schema.
pub(crate) const PIN_SEARCH_PATH: &str =
    "PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);";

/// A DO statement whose dollar quotes do not occur in `body`.
pub(crate) fn do_block(body: &str) -> String {
    let mut tag = String::new();
    while body.contains(&format!("${tag}$")) {
        tag.push('x');
    }
    format!("DO ${tag}$ BEGIN\n{body}\nEND ${tag}$;\n")
}

/// An SQL expression of type `text[]`.
pub(crate) fn text_array(items: &[impl AsRef<str>]) -> String {
    let items = Vec::from_iter(items.iter().map(|item| literal(item.as_ref())));
    format!("ARRAY[{}]::text[]", items.join(", "))
}

/// Runs a script in one transaction. If the role lacks a privilege, nothing changes, and the
/// result is the server's message.
pub(crate) async fn run_script(publisher: &Session, script: &str) -> Result<Option<String>, Stop> {
    let transaction = format!("BEGIN READ WRITE;\n{script}\nCOMMIT");
    let Err(error) = publisher.batch_execute(&transaction).await else {
        return Ok(None);
    };
    let refusal = error
        .as_db_error()
        .filter(|error| *error.code() == SqlState::INSUFFICIENT_PRIVILEGE);
    let Some(refusal) = refusal else {
        return Err(error).or_stop("publisher");
    };
    let rollback = publisher.batch_execute("ROLLBACK").await;
    rollback.or_stop("publisher")?;
    Ok(Some(refusal.message().to_owned()))
}
