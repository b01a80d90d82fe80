//! Fills a database with a load generator, and summarizes its content.

use tokio::process::Command;
use walbraid_tests::clients::Client;
use walbraid_tests::session::Session;

/// Runs pgbench with these space-separated options.
pub(crate) async fn pgbench(url: &str, options: &str) {
    let mut command = Command::new(Client::find("pgbench").await.path);
    execute(command.args(options.split(' ')).arg(url)).await;
}

/// Runs a load generator. These settings only shorten its run, which is not timed.
pub(crate) async fn execute(command: &mut Command) {
    command
        .env(
            "PGOPTIONS",
            "-c synchronous_commit=off -c deadlock_timeout=20ms",
        )
        .env("PGSSLMODE", "disable");
    let output = command.output().await;
    let output = output.unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?} failed:\n{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}

/// The name, row count and sum of 64-bit row hashes of every table.
pub(crate) async fn checksums(session: &Session) -> Vec<String> {
    sum_hashes(session, "hash_record_extended(t, 0)").await
}

/// Slower than [`checksums`], but also valid for enums, and for types without a hash function.
pub(crate) async fn checksum_as_text(session: &Session) -> Vec<String> {
    sum_hashes(session, "hashtextextended(t::text, 0)").await
}

async fn sum_hashes(session: &Session, row_hash: &str) -> Vec<String> {
    let tables = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema() ORDER BY 1";
    let mut checksums = Vec::new();
    for table in session.rows(tables).await.into_iter().flatten().flatten() {
        let query =
            format!("SELECT concat_ws(' ', '{table}', count(*), sum({row_hash})) FROM {table} t");
        checksums.push(session.value(&query).await);
    }
    checksums
}
