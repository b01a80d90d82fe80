//! The site's application: numbered sales with an outbox event and a message, and migrations.

use std::time::Duration;

use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::JoinHandle;
use walbraid_tests::session::Session;
use walbraid_tests::wait::moment;

const SALE_INTERVAL_MS: u64 = 400;

/// Replaces the tutorials' application. Only PostgreSQL 18 publishes `folded`.
pub(super) const SCHEMA: &str = "
    DROP TABLE customers, orders, visits CASCADE;
    DROP FUNCTION note_visit; DROP TYPE state; DROP EXTENSION citext;
    CREATE TABLE customers (id serial PRIMARY KEY, visits int, email text,
        folded text GENERATED ALWAYS AS (lower(email)) STORED);
    CREATE TABLE orders (id serial PRIMARY KEY, customer int REFERENCES customers, sale int);
    CREATE TABLE totals (id int PRIMARY KEY, sales int);
    CREATE TABLE probes (id int PRIMARY KEY);
    CREATE TABLE notes_0 (id int PRIMARY KEY, edition int);
    CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL,
        aggregateid text NOT NULL, payload jsonb);
    INSERT INTO customers (visits, email)
        SELECT 0, n || '@example.com' FROM generate_series(1, 9) n;
    INSERT INTO notes_0 VALUES (1), (2);
    INSERT INTO totals VALUES (1, 0)";

/// The options of `init` for the export.
pub(super) const EXPORT_OPTIONS: &str = "--set export.topic_prefix=shop \
    --set export.mask_columns=public.customers.email=4 \
    --set 'export.exclude_columns=public.*.folded' --set export.outbox_tables=public.outbox \
    --set 'export.outbox_topic=shop.outbox.{route}' --set export.message_prefixes=sales";

const SALE: &str = "
    UPDATE totals SET sales = sales + 1;
    UPDATE customers c SET visits = visits + 1 FROM totals WHERE c.id = sales % 9 + 1;
    INSERT INTO orders (customer, sale) SELECT sales % 9 + 1, sales FROM totals;
    DELETE FROM orders USING totals WHERE sale = sales - 5 AND sale % 2 = 0;
    INSERT INTO outbox SELECT gen_random_uuid(), 'sale', 'till', to_jsonb(sales) FROM totals;
    DELETE FROM outbox;
    SELECT pg_logical_emit_message(true, 'sales', sales::text) FROM totals";

/// A client that sells until it is stopped. None of its transactions may fail.
pub(super) struct SalesClient {
    running: oneshot::Sender<()>,
    task: JoinHandle<u64>,
}

impl SalesClient {
    pub(super) async fn start(url: &str) -> Self {
        let session = Session::open(url).await;
        let (running, mut stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(async move {
            let mut sales = 0_u64;
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                session.run(SALE).await;
                sales += 1;
                moment(Duration::from_millis(SALE_INTERVAL_MS)).await;
            }
            sales
        });
        Self { running, task }
    }

    pub(super) fn assert_running(&self) {
        assert!(!self.task.is_finished(), "a sale has failed; see above");
    }

    /// Returns the number of its sales.
    pub(super) async fn stop(self) -> u64 {
        drop(self.running);
        self.task.await.expect("a sale has failed; see above")
    }
}

/// Adds a column, a table, and code. Widens a key, and changes the rows
/// of all widened keys.
pub(super) async fn migrate(application: &Session, release: u32) {
    for statement in [
        format!("ALTER TABLE orders ADD extra_{release} text"),
        format!("CREATE TABLE notes_{release} (id int PRIMARY KEY, edition int)"),
        format!("CREATE FUNCTION edition_{release}() RETURNS int LANGUAGE sql AS 'SELECT 1'"),
        format!("CREATE VIEW shown_{release} AS SELECT id, edition_{release}() FROM probes"),
        format!("ALTER TABLE notes_{} ALTER id TYPE bigint", release - 1),
    ] {
        application.run(&statement).await;
    }
    for earlier in 0..release {
        let change = format!(
            "INSERT INTO notes_{earlier} VALUES (10 + {release}), (5000000000 + {release});
             UPDATE notes_{earlier} SET edition = {release}"
        );
        application.run(&change).await;
    }
}

pub(super) async fn count_sales(server: &Session) -> u64 {
    server
        .value("SELECT sales FROM totals")
        .await
        .parse()
        .unwrap()
}

pub(super) async fn list_tables(server: &Session) -> Vec<String> {
    let select = "SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1";
    let rows = server.rows(select).await;
    rows.into_iter().flatten().flatten().collect()
}
