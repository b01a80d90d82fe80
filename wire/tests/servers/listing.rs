//! A listing of the published tables beside DROP TABLE.

use walbraid_wire::{fetch_listing, sql};

use crate::server::{publisher, run, session, unique, within};

const LISTING: &str = "SELECT tablename FROM pg_publication_tables WHERE pubname = $1";
const BLOCKED: &str =
    "SELECT 1 FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";

#[tokio::test]
async fn a_listing_and_its_transaction_survive_a_dropped_table() {
    let name = unique("listing");
    let mut owner = session(&publisher()).await;
    let create = format!("CREATE TABLE {name} (); CREATE PUBLICATION {name} FOR TABLE {name}");
    run(&mut owner, &create).await;
    run(&mut owner, &format!("BEGIN; DROP TABLE {name}")).await;
    let reader = sql(&publisher(), &[]).await.unwrap();
    let begin = "BEGIN; CREATE TEMPORARY TABLE earlier ()";
    reader.batch_execute(begin).await.unwrap();
    let listing = async { fetch_listing(&reader, LISTING, &[&name]).await };
    let commit = async {
        while run(&mut owner, BLOCKED).await.is_empty() {}
        run(&mut owner, "COMMIT").await;
    };
    let (rows, ()) = tokio::join!(within(listing), within(commit));
    assert!(rows.unwrap().is_empty());
    reader.batch_execute("TABLE earlier; COMMIT").await.unwrap();
    run(&mut owner, &format!("DROP PUBLICATION {name}")).await;
}
