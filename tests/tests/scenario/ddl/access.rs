//! No role reads more on the subscriber than on the publisher, and routine grants replicate.

mod random;

use std::collections::BTreeSet;

use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;
use walbraid_tests::session::Session;

use crate::ddl::{assert_same, migrate, replicating, reports};

const MIGRATION: &str = include_str!("access/migration.sql");

fn granting(bed: &Bed) -> Config {
    let mut config = replicating(bed);
    config.text("ddl", "grants", "replicate");
    config
}

/// Creates roles on both servers, whose names end with these words.
async fn create_roles<const N: usize>(bed: &Bed, ends: [&str; N]) -> [String; N] {
    let roles = ends.map(|end| format!("{}_{end}", bed.name));
    for role in &roles {
        bed.both(&format!("CREATE ROLE {role}")).await;
    }
    roles
}

/// Each row that the role can read, as the name of its table or view and its `id`.
async fn read_as(session: &Session, role: &str) -> BTreeSet<String> {
    let select = "SELECT attrelid::regclass FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
                  WHERE attname = 'id' AND relkind IN ('r', 'p', 'v')
                      AND relnamespace::regnamespace::text !~ '^(walbraid|pg_)'";
    let relations = session.rows(select).await;
    session.run(&format!("SET ROLE {role}")).await;
    let mut seen = BTreeSet::new();
    for relation in relations.iter().flatten().flatten() {
        let select = format!("SELECT id FROM {relation}");
        let rows = session.try_rows(&select).await.unwrap_or_default();
        seen.extend((rows.iter().flatten().flatten()).map(|id| format!("{relation}:{id}")));
    }
    session.run("RESET ROLE").await;
    seen
}

async fn list_rows(session: &Session, role: &str) -> String {
    Vec::from_iter(read_as(session, role).await).join(" ")
}

#[tokio::test]
async fn a_migration_with_access_rules_and_comments_leaves_nothing_to_do() {
    let bed = Bed::new().await.bare();
    let [a, b, c] = create_roles(&bed, ["a", "b", "c"]).await;
    let mut pipeline = bed.pipeline_with(&granting(&bed)).await;
    let script = MIGRATION.replace("{a}", &a).replace("{b}", &b);
    let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
    migrate(&publisher, &script.replace("{c}", &c)).await;
    pipeline.catch_up().await;
    assert_eq!(reports(&bed).await, "");
    assert_same(&bed, &pipeline).await;
    let expected = "shop.item:1 shop.v:2 shop.v:3";
    assert_eq!(list_rows(&subscriber, &a).await, expected);
    for role in [&a, &b, &c] {
        let published = read_as(&publisher, role).await;
        assert_eq!(read_as(&subscriber, role).await, published, "{role}");
    }
    pipeline.terminate().await;
}

mod long {
    use walbraid_tests::bed::PUBLICATION;
    use walbraid_tests::log::event;

    use super::*;
    use crate::ddl::SUBSCRIBER_SHAPE;
    use crate::ddl::capture::drift::wait_for_drift;

    /// Operators are not replicated.
    const OPERATOR: &str = "CREATE OPERATOR >>> (leftarg = int, rightarg = int, function = int4gt)";

    /// Creates a table with the rows 1 and 2.
    fn create_table(name: &str) -> String {
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, a int); INSERT INTO {name} VALUES (1), (2)"
        )
    }

    fn assert_reported(found: &str, objects: &[&str]) {
        for object in objects {
            assert!(found.contains(object), "{object}: {found}");
        }
    }

    #[tokio::test]
    async fn by_default_revocations_apply_and_grants_are_reported() {
        let bed = Bed::new().await.bare();
        let [reader] = create_roles(&bed, ["reader"]).await;
        let (own, absent) = (format!("{reader}_own"), format!("{reader}_absent"));
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        bed.both(&format!(
            "CREATE TABLE old (id int PRIMARY KEY); GRANT SELECT ON old TO {reader}"
        ))
        .await;
        let local = format!(
            "CREATE ROLE {own}; GRANT SELECT ON old TO {own};
             ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {own}, {reader}"
        );
        subscriber.run(&local).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let script = format!(
            "CREATE ROLE {absent}; INSERT INTO old VALUES (1); REVOKE ALL ON old FROM {reader}
             {}; {}; GRANT SELECT ON granted TO {reader}
             GRANT SELECT ON old TO {absent}; REVOKE SELECT ON old FROM {absent}
             ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {absent}; {}",
            create_table("hidden"),
            create_table("granted"),
            create_table("implied")
        );
        migrate(&publisher, &script).await;
        pipeline.catch_up().await;
        assert_eq!(list_rows(&subscriber, &reader).await, "");
        assert_eq!(read_as(&subscriber, &own).await.len(), 7);
        let found = reports(&bed).await;
        let expected = [
            "GRANT: the grants on table public.granted",
            "CREATE TABLE: the grants on table public.implied",
            "the grants on future tables of",
        ];
        assert_reported(&found, &expected);
        assert!(!found.contains("REVOKE"), "{found}");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn the_owners_default_privileges_let_only_the_subscribers_roles_read_a_new_table() {
        let bed = Bed::new().await.bare();
        let [owner, reader] = create_roles(&bed, ["owner", "reader"]).await;
        let analyst = format!("{}_analyst", bed.name);
        bed.both(&format!("GRANT CREATE ON SCHEMA public TO {owner}"))
            .await;
        let mut config = granting(&bed);
        config.set("ddl", "drift_interval_ms", 100);
        let mut pipeline = bed.pipeline_with(&config).await;
        let subscriber = bed.subscriber().await;
        let local = format!(
            "CREATE ROLE {analyst};
             ALTER DEFAULT PRIVILEGES FOR ROLE {owner} GRANT SELECT ON TABLES TO {analyst}"
        );
        subscriber.run(&local).await;
        let migration = format!("SET ROLE {owner}; {}", create_table("t"));
        bed.publisher().await.run(&migration).await;
        pipeline.catch_up().await;
        assert_eq!(list_rows(&subscriber, &analyst).await, "t:1 t:2");
        assert_eq!(list_rows(&subscriber, &reader).await, "");
        assert_eq!(reports(&bed).await, "");

        // This shows that a comparison has run since the migration, and found nothing else.
        pipeline.consumer().expect_in_log(event("schema_drift"));
        subscriber.run("CREATE UNIQUE INDEX stray ON t (id)").await;
        wait_for_drift(&pipeline, &["index public.stray"]).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_revocation_applies_with_and_without_the_servers_statistics() {
        let bed = Bed::new().await.bare();
        let [reader] = create_roles(&bed, ["reader"]).await;
        let mut pipeline = bed.pipeline_with(&granting(&bed)).await;
        let subscriber = bed.subscriber().await;
        bed.publisher().await.run(&create_table("t")).await;
        for setting in ["on", "off"] {
            for (command, expected) in [
                ("GRANT SELECT (id) ON t TO", "t:1 t:2"),
                ("REVOKE SELECT (id) ON t FROM", ""),
                ("GRANT SELECT ON t TO", "t:1 t:2"),
                ("REVOKE SELECT ON t FROM", ""),
            ] {
                // A new session has counted no update of a catalog yet.
                let script = format!("SET track_counts = {setting}; {command} {reader}");
                bed.publisher().await.run(&script).await;
                pipeline.catch_up().await;
                assert_eq!(list_rows(&subscriber, &reader).await, expected, "{script}");
            }
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_revocation_also_applies_to_the_former_names_of_its_role() {
        let bed = Bed::new().await.bare();
        let [early, late, mirrored] = create_roles(&bed, ["early", "late", "mirrored"]).await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        bed.both(&format!(
            "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE kept (id int PRIMARY KEY);
             GRANT SELECT ON t, kept TO {early}, {mirrored}"
        ))
        .await;
        let mut pipeline = bed.pipeline_with(&granting(&bed)).await;
        let script = format!(
            "INSERT INTO t VALUES (1); INSERT INTO kept VALUES (1); GRANT SELECT (id) ON t TO {late}
             ALTER ROLE {early} RENAME TO {early}2; ALTER ROLE {late} RENAME TO {late}2
             GRANT INSERT ON kept TO {early}2"
        );
        migrate(&publisher, &script).await;
        pipeline.catch_up().await;
        assert_eq!(list_rows(&subscriber, &late).await, "t:1");
        bed.both(&format!("ALTER ROLE {mirrored} RENAME TO {mirrored}2"))
            .await;
        let revoke = format!("REVOKE ALL ON t FROM {early}2, {late}2, {mirrored}2");
        publisher.run(&revoke).await;
        pipeline.catch_up().await;
        assert_eq!(list_rows(&subscriber, &late).await, "");
        for role in [early, format!("{mirrored}2")] {
            assert_eq!(list_rows(&subscriber, &role).await, "kept:1", "{role}");
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_policy_that_cannot_be_created_closes_its_table() {
        let bed = Bed::new().await.bare();
        let [reader, owner] = create_roles(&bed, ["reader", "owner"]).await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let tables = ["absent", "untrusted", "listed", "reading", "open"];
        for table in tables {
            bed.both(&format!(
                "CREATE TABLE {table} (id int PRIMARY KEY, a int);
                 GRANT SELECT ON {table} TO PUBLIC;
                 ALTER TABLE {table} ENABLE ROW LEVEL SECURITY;
                 CREATE POLICY p ON {table} USING (true)"
            ))
            .await;
        }
        bed.both(&format!(
            "CREATE TABLE banned (n int); GRANT SELECT ON banned TO PUBLIC;
             ALTER TABLE untrusted OWNER TO {owner}"
        ))
        .await;
        let publish = format!(
            "DROP PUBLICATION {PUBLICATION}; INSERT INTO banned VALUES (1);
             CREATE PUBLICATION {PUBLICATION}
                 FOR TABLE absent, untrusted, listed (id), reading, open"
        );
        publisher.run(&publish).await;
        let mut pipeline = bed.pipeline_with(&granting(&bed)).await;
        for table in tables {
            let insert = format!("INSERT INTO {table} VALUES (1, 1), (2, 2)");
            publisher.run(&insert).await;
        }
        let script = format!(
            "CREATE ROLE {reader}_group ROLE {reader}
             CREATE POLICY r ON absent AS RESTRICTIVE TO {reader}_group USING (id > 1)
             ALTER POLICY p ON untrusted USING (id > 1)
             CREATE POLICY r ON listed AS RESTRICTIVE TO {reader} USING (a IS DISTINCT FROM 1)
             ALTER POLICY p ON reading USING (id NOT IN (TABLE banned))
             ALTER POLICY p ON open USING (id > 1)"
        );
        migrate(&publisher, &script).await;
        pipeline.catch_up().await;
        assert_eq!(read_as(&publisher, &reader).await.len(), 5);
        assert_eq!(list_rows(&subscriber, &reader).await, "open:2 untrusted:2");
        let expected = ["r ON public.absent", "r ON public.listed"];
        assert_reported(&reports(&bed).await, &expected);
        publisher.run("DROP POLICY r ON absent").await;
        pipeline.catch_up().await;
        let expected = "absent:1 absent:2 open:2 untrusted:2";
        assert_eq!(list_rows(&subscriber, &reader).await, expected);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_definition_that_fails_closes_its_object_to_every_role() {
        let bed = Bed::new().await.bare();
        let [reader, owner] = create_roles(&bed, ["reader", "owner"]).await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let replace = "CREATE OR REPLACE FUNCTION allows(int) RETURNS bool LANGUAGE sql AS";
        bed.both(&format!(
            "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY);
             {replace} 'SELECT true'; ALTER FUNCTION allows OWNER TO {owner};
             CREATE FUNCTION outer_check(int) RETURNS bool LANGUAGE plpgsql
                 AS 'BEGIN RETURN public.allows($1); END';
             ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (outer_check(id));
             CREATE VIEW v AS TABLE u; CREATE VIEW above AS TABLE v; ALTER VIEW v OWNER TO {owner};
             GRANT SELECT ON u TO {owner}; GRANT SELECT ON t, v TO {reader};
             GRANT SELECT (id) ON above TO PUBLIC"
        ))
        .await;
        let mut pipeline = bed.pipeline_with(&granting(&bed)).await;
        let script = format!(
            "INSERT INTO t VALUES (1), (2); INSERT INTO u VALUES (1), (2); {OPERATOR}
             CREATE OR REPLACE FUNCTION allows(int) RETURNS bool RETURN $1 >>> 1
             CREATE OR REPLACE VIEW v AS SELECT id FROM u WHERE id >>> 1"
        );
        migrate(&publisher, &script).await;
        pipeline.catch_up().await;
        assert_eq!(list_rows(&subscriber, &reader).await, "");
        let later = format!(
            "GRANT SELECT ON above TO {reader}; CREATE POLICY later ON t USING (allows(id))
             CREATE VIEW added AS TABLE v; GRANT SELECT ON added TO {reader}"
        );
        migrate(&publisher, &later).await;
        pipeline.catch_up().await;
        assert_eq!(list_rows(&subscriber, &reader).await, "");
        assert_eq!(list_rows(&subscriber, "pg_read_all_data").await, "u:1 u:2");
        let expected = [
            "DEFINITION: view public.v",
            "DEFINITION: function public.allows",
        ];
        assert_reported(&reports(&bed).await, &expected);
        assert_ne!(pipeline.run(&["status", "--strict"]).await.code, 0);
        subscriber.run(OPERATOR).await;
        pipeline.run(&["schema", "apply", "--yes"]).await.expect(0);
        let expected = "above:2 added:2 t:2 v:2";
        assert_eq!(list_rows(&subscriber, &reader).await, expected);
        assert_eq!(reports(&bed).await, "");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_restriction_that_an_ordinary_apply_role_cannot_follow_stops_the_stream() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let role = &bed.name;
        bed.both(
            "CREATE TABLE t (id int PRIMARY KEY); CREATE VIEW v AS TABLE t;
             GRANT SELECT, INSERT ON v TO PUBLIC",
        )
        .await;
        let prepare = format!(
            "CREATE ROLE {role} LOGIN PASSWORD 'secret'; ALTER TABLE t OWNER TO {role};
             GRANT CREATE ON DATABASE {role} TO {role}; GRANT CREATE ON SCHEMA public TO {role};
             GRANT SET ON PARAMETER session_replication_role TO {role};
             GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA pg_catalog TO {role}"
        );
        subscriber.run(&prepare).await;
        let mut config = granting(&bed);
        let url = crate::ddl::commands::as_role(&bed.subscriber_url, role);
        config.text("subscriber", "url", &url);
        let mut pipeline = bed.pipeline_with(&config).await;
        let script = "INSERT INTO t VALUES (1); REVOKE INSERT ON v FROM PUBLIC
            ALTER TABLE t ENABLE ROW LEVEL SECURITY; INSERT INTO t VALUES (2)";
        migrate(&publisher, script).await;
        pipeline.catch_up().await;
        assert_reported(&reports(&bed).await, &["the revocations on view public.v"]);
        let bypass = format!("ALTER ROLE {role} BYPASSRLS");
        let checked = pipeline.run(&["check"]).await.stdout;
        assert!(checked.contains(&bypass), "{checked}");
        for (command, remedy) in [
            ("ALTER TABLE t FORCE ROW LEVEL SECURITY", bypass),
            (
                "REVOKE SELECT ON v FROM PUBLIC",
                "REVOKE SELECT ON TABLE public.v FROM PUBLIC".to_owned(),
            ),
        ] {
            publisher.run(command).await;
            let message = pipeline.consumer().stops(SUBSCRIBER_SHAPE).await;
            assert!(message.replace('"', "").contains(&remedy), "{message}");
            subscriber.run(&remedy).await;
            pipeline.start_consumer();
            publisher
                .run("INSERT INTO t SELECT max(id) + 1 FROM t")
                .await;
            pipeline.catch_up().await;
        }
        bed.assert_equal().await;
        pipeline.terminate().await;
    }
}
