//! Brings lost rows back from a delayed subscriber, while the application keeps writing.

use super::inventory::RecipeName;

const GUIDE: &str = "docs/guides/delay.md";

pub(super) const RECIPES: &[RecipeName] = &[
    (GUIDE, "consume --until"),
    (GUIDE, "--on-conflict-do-nothing"),
    (GUIDE, "INSERT INTO order_lines"),
    (GUIDE, "UPDATE invoices"),
    (GUIDE, "orders.dump"),
    (GUIDE, "NOT VALID"),
    ("docs/guides/promotion.md", "invoice_number"),
];

mod long {
    use walbraid_tests::application::Application;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::session::Session;
    use walbraid_tests::stack::Stack;

    use super::RECIPES;
    use crate::promote::{replicate_everything, start};
    use crate::recipes::runner::RecipeRunner;

    /// The notes look like the lines that the recipe removes from a dump. The trigger's function
    /// needs the search path.
    const SHOP: &str = r"
        CREATE TABLE customers (id serial PRIMARY KEY);
        CREATE TABLE orders (
            id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer int REFERENCES customers,
            note text, size int GENERATED ALWAYS AS (length(note)) STORED);
        CREATE TABLE order_lines (
            id serial PRIMARY KEY, order_id bigint REFERENCES orders ON DELETE CASCADE, item text);
        CREATE TABLE invoices (
            id int PRIMARY KEY, order_id bigint REFERENCES orders ON DELETE SET NULL, state text);
        CREATE TABLE clicks (page text);
        ALTER TABLE clicks REPLICA IDENTITY FULL;
        CREATE SEQUENCE invoice_number;
        CREATE FUNCTION check_order() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM FROM customers; RETURN NEW; END';
        CREATE TRIGGER check_order BEFORE INSERT ON orders
            FOR EACH ROW EXECUTE FUNCTION check_order();
        INSERT INTO customers SELECT FROM generate_series(1, 10);
        INSERT INTO orders (customer, note) SELECT n % 10 + 1,
            E'''\nSET transaction_timeout = 0;\nSELECT pg_catalog.setval(\n\\.\n'
        FROM generate_series(1, 250) n;
        INSERT INTO order_lines (order_id, item) SELECT id, note FROM orders;
        INSERT INTO invoices SELECT id, id, 'open' FROM orders;
        INSERT INTO clicks VALUES ('a'), ('a')";

    const OLD_ORDERS: &str = "SELECT * FROM orders WHERE id <= 250 ORDER BY id";
    const LINES: &str = "SELECT * FROM order_lines ORDER BY id";

    struct Recovery {
        runner: RecipeRunner,
        publisher: Session,
        subscriber: Session,
        pipeline: Pipeline,
        bed: Bed,
    }

    impl Recovery {
        async fn follow(&self, words: &str, replacements: &[(&str, &str)]) {
            let variables = [
                ("PUBLISHER", self.bed.publisher_url.as_str()),
                ("SUBSCRIBER", self.bed.subscriber_url.as_str()),
            ];
            let script = self.runner.read(words, replacements);
            self.runner.run_shell(&script, &variables).await;
        }

        /// Returns the time just before it.
        async fn make_mistake(&self, sql: &str) -> String {
            let before = self.publisher.value("SELECT clock_timestamp()").await;
            self.publisher.run(sql).await;
            format!("'{before}'")
        }

        async fn consume_until(&self, time: &str) {
            self.follow("consume --until", &[("0/5A3C1ED8", time)])
                .await;
        }

        async fn assert_restored(&self, select: &str) {
            let rows = self.subscriber.rows(select).await;
            assert!(!rows.is_empty() && self.publisher.rows(select).await == rows);
        }

        async fn restore_rows(&self, application: &mut Application) {
            let time = self
                .make_mistake("DELETE FROM orders; TRUNCATE clicks")
                .await;
            let work = "INSERT INTO orders (customer) VALUES (1)";
            application.start_with(&self.bed.publisher_url, work).await;
            let later = "INSERT INTO orders OVERRIDING SYSTEM VALUE VALUES (5, 1, 'new');
                         UPDATE invoices SET order_id = 5 WHERE id = 6;
                         UPDATE invoices SET state = 'paid' WHERE id = 7";
            self.publisher.run(later).await;
            self.consume_until(&time).await;
            for _ in 0..2 {
                self.follow("--on-conflict-do-nothing", &[]).await;
                self.follow("UPDATE invoices", &[]).await;
                self.follow("INSERT INTO order_lines", &[]).await;
            }
            self.assert_restored(&OLD_ORDERS.replace("WHERE", "WHERE id <> 5 AND"))
                .await;
            self.assert_restored("SELECT * FROM invoices WHERE id NOT IN (6, 7) ORDER BY id")
                .await;
            let is_kept = "SELECT (SELECT note = 'new' FROM orders WHERE id = 5)
                AND (SELECT order_id = 5 FROM invoices WHERE id = 6)
                AND (SELECT order_id = 7 AND state = 'paid' FROM invoices WHERE id = 7)
                AND (SELECT count(*) = 25 FROM order_lines)";
            assert!(self.publisher.holds(is_kept).await);
            self.follow("--on-conflict-do-nothing", &[("orders", "order_lines")])
                .await;
            self.assert_restored(LINES).await;
            let inserts = "--column-inserts --rows-per-insert=100 --on-conflict-do-nothing";
            self.follow(
                "--on-conflict-do-nothing",
                &[("orders", "clicks"), (inserts, "")],
            )
            .await;
            self.assert_restored("TABLE clicks").await;
            application.stop().await;
        }

        async fn restore_table(&self, application: &mut Application) {
            let time = self.make_mistake("DROP TABLE orders CASCADE").await;
            let url = &self.bed.publisher_url;
            let work = "INSERT INTO customers DEFAULT VALUES";
            application.start_with(url, work).await;
            self.consume_until(&time).await;
            self.follow("orders.dump", &[]).await;
            let add_key = self.runner.read("NOT VALID", &[]);
            self.runner.run_sql(url, &add_key).await;
            self.assert_restored("TABLE orders ORDER BY id").await;
            self.publisher
                .run("INSERT INTO orders DEFAULT VALUES")
                .await;

            let advance = self.runner.read("invoice_number", &[]);
            for next in ["90001", "90002"] {
                self.runner.run_sql(url, &advance).await;
                let select = "SELECT nextval('invoice_number')";
                assert_eq!(self.publisher.value(select).await, next);
            }
            application.stop().await;
        }
    }

    /// The servers have the oldest version, which does not know all settings of a new `pg_dump`.
    #[tokio::test]
    async fn lost_rows_references_and_tables_come_back_beside_the_application() {
        let bed = Bed::on(Stack::own(14, 14).await).await.bare();
        let runner = RecipeRunner::new(Client::find("pg_dump").await, RECIPES);
        let publisher = bed.publisher().await;
        publisher.run(SHOP).await;
        let mut application = Application::install(&bed.publisher_url, "public").await;
        let mut config = replicate_everything(&bed);
        config.text("publisher", "keyless_tables", "full");
        let mut pipeline = start(&bed, &config).await;
        pipeline.terminate_consumer().await;
        config.text("consumer", "delay", "1h");
        config.write(&runner.locate("walbraid.toml"));
        let mut recovery = Recovery {
            runner,
            publisher,
            subscriber: bed.subscriber().await,
            pipeline,
            bed,
        };
        recovery.restore_rows(&mut application).await;
        recovery.restore_table(&mut application).await;

        recovery.pipeline.start_consumer();
        recovery.pipeline.finish_equal(&recovery.bed).await;
        recovery.runner.finish();
    }
}
