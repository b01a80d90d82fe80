//! The scripts of `init` for two mapped streams whose roles are no superusers, and their undo.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::clients::Client;
    use walbraid_tests::process::{Process, run, run_under};
    use walbraid_tests::session::Session;

    use crate::backups::bed_for;
    use crate::ddl::commands::assert_has;
    use crate::schema_map::quote;
    use crate::teardown::leaving::InitializedStream;

    const ITEMS: &str = "CREATE TABLE items (id serial PRIMARY KEY); INSERT INTO items VALUES (-1)";

    /// The privileges on the decoys and their schema, and the rows.
    const DECOYS: &str = "SELECT concat(nspacl, relacl, datdba, ARRAY(TABLE public.items),
        (SELECT count(*) FROM pg_default_acl WHERE defaclnamespace = n.oid))
        FROM pg_namespace n, pg_class c, pg_database
        WHERE nspname = 'public' AND c.oid = 'public.items'::regclass
            AND datname = current_database()";

    /// The roles and schemas that may be walbraid's.
    const OWN_NAMES: &str = "SELECT * FROM (SELECT rolname FROM pg_roles
        UNION SELECT nspname FROM pg_namespace) found
        WHERE rolname ~ '^(walbraid|test_)' ORDER BY 1";

    /// A stream whose role has its bed's name.
    struct InstalledService<'a> {
        bed: &'a Bed,
        stream: InitializedStream<'a>,
        owner: &'a str,
        /// The quoted name of the replicated table on the subscriber.
        items: String,
    }

    impl<'a> InstalledService<'a> {
        async fn new(bed: &'a Bed, programs: &'a Client, owner: &'a str, target: &str) -> Self {
            let application = format!(
                "CREATE ROLE {owner}; ALTER DATABASE {} OWNER TO {owner};
                 SET ROLE {owner}; {ITEMS}",
                bed.name
            );
            bed.run_on_publisher(&application).await;
            let map = format!("--set=subscriber.schemas=public={}", quote(target));
            let options = ["--goal=replica", "--owner", owner, &map];
            Self {
                bed,
                stream: InitializedStream::new(bed, programs, &bed.name, &options).await,
                owner,
                items: format!("{}.items", quote(target)),
            }
        }

        async fn start(&self, programs: &Client) -> Process {
            let (path, setup) = (programs.search_path(), ["setup", "--create-schema=all"]);
            let outcome = run_under(&[("PATH", &path)], &self.stream.file, &setup).await;
            outcome.expect(0);
            let mut process = Process::start(&self.stream.file, &["run"]);
            process.expect_in_log("");
            process
        }

        /// Replicates a migration that adds `column`, and a row that fills it.
        async fn migrate(&self, subscriber: &Session, column: &str) {
            let migration = format!(
                "SET ROLE {}; ALTER TABLE items ADD {column} int; CREATE TABLE {column} ();
                 INSERT INTO items ({column}) VALUES (7)",
                self.owner
            );
            self.bed.run_on_publisher(&migration).await;
            run(&self.stream.file, &["wait"]).await.expect(0);
            let sum = format!("SELECT sum({column}) FROM {}", self.items);
            assert_eq!(subscriber.value(&sum).await, "7");
        }

        async fn remove(&self, process: Process) {
            process.terminate().await;
            let teardown = run(&self.stream.file, &["teardown", "--yes"]).await;
            teardown.expect(0);
            let undone = self.stream.run_script("subscriber", &["--undo"]).await;
            assert_eq!(undone.expect(0).stderr, "");
        }
    }

    #[tokio::test]
    async fn each_stream_keeps_its_privileges_and_can_be_removed_alone() {
        let programs = Client::find("pg_dump").await;
        let first = bed_for(&programs).await.bare();
        let mut second = first.open_beside().await;
        second.subscriber_url.clone_from(&first.subscriber_url);
        let subscriber = first.subscriber().await;
        subscriber.run(ITEMS).await;
        let decoys = subscriber.value(DECOYS).await;
        let names = subscriber.rows(OWN_NAMES).await;
        let billing = InstalledService::new(&first, &programs, "billing_app", "billing").await;
        let odd_name = "Or\"ders, $$ 2.0 '\\";
        let orders = InstalledService::new(&second, &programs, "orders_app", odd_name).await;
        for service in [&billing, &orders] {
            for server in ["publisher", "subscriber"] {
                service.stream.run_script(server, &[]).await.expect(0);
            }
        }
        let billing_process = billing.start(&programs).await;
        let state_role = format!("walbraid_state_{}", first.name);
        let schema_owner = "SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'walbraid'";
        assert_eq!(subscriber.value(schema_owner).await, state_role);
        billing.migrate(&subscriber, "first").await;

        // A stream that was set up alone owns the schema. The next script shares it.
        let as_if_alone = format!("REASSIGN OWNED BY {state_role} TO {}", first.name);
        billing_process.terminate().await;
        subscriber.run(&as_if_alone).await;
        let mut billing_process = Process::start(&billing.stream.file, &["run"]);
        billing_process.expect_in_log("");
        for service in [&orders, &billing] {
            service.stream.run_script("subscriber", &[]).await.expect(0);
        }
        assert_eq!(subscriber.value(schema_owner).await, state_role);
        let taken = ["--set=subscriber.schemas=public=billing"];
        let refused = orders.stream.run_script("subscriber", &taken).await;
        assert_has(&refused.expect(3).stderr, &["belongs to another stream"]);
        let orders_process = orders.start(&programs).await;
        for (own, other) in [(&billing, &orders), (&orders, &billing)] {
            own.migrate(&subscriber, "second").await;
            let is_apart = format!(
                "SELECT NOT has_table_privilege('{}', $name${}$name$, 'SELECT, INSERT, DELETE')",
                own.bed.name, other.items
            );
            subscriber.assert_true(&is_apart).await;
        }

        billing.remove(billing_process).await;
        orders.migrate(&subscriber, "third").await;
        orders.remove(orders_process).await;
        assert_eq!(subscriber.rows(OWN_NAMES).await, names);
        let rows = format!("SELECT count(*) FROM {}", billing.items);
        assert_eq!(subscriber.value(&rows).await, "3");
        assert_eq!(subscriber.value(DECOYS).await, decoys);
    }
}
