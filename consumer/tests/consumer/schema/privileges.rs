//! No role gains a privilege through the `walbraid` schema, whether it is new or upgraded.

use tokio_postgres::error::SqlState;
use walbraid_schemas::error::finding::Statement;
use walbraid_subscriber::inspect::trust;
use walbraid_subscriber::store::schema::{self, STEPS};

use super::Place;

pub(super) const STREAM: &str = "
    INSERT INTO walbraid.streams (stream, incarnation, state, publisher_system_identifier,
        publisher_database, slot, topic, start_lsn)
    VALUES ('s', gen_random_uuid(), 'ready', '1', 'd', 's', 's', '0/1');
    INSERT INTO walbraid.tracking (stream, feedback_slots, max_retention) VALUES ('s', '{}', '1d')";

const OWNERS: &str = "
    (SELECT count(DISTINCT owner) = 1 FROM (
        SELECT relowner FROM pg_class WHERE relnamespace = 'walbraid'::regnamespace
        UNION SELECT proowner FROM pg_proc WHERE pronamespace = 'walbraid'::regnamespace
        UNION SELECT typowner FROM pg_type WHERE typnamespace = 'walbraid'::regnamespace
    ) o (owner))";

impl Place {
    /// A database with an ordinary role of the same name.
    async fn with_role(test: &str) -> Self {
        let place = Self::new(test).await;
        let role = &place.name;
        let create = format!("CREATE ROLE {role}; GRANT CREATE ON DATABASE {role} TO {role}");
        place.run(&create).await;
        place
    }

    pub(super) async fn run(&self, sql: &str) {
        self.sql.batch_execute(sql).await.unwrap();
    }

    async fn become_role(&self) {
        self.run(&format!("SET ROLE {}", self.name)).await;
    }

    async fn drop_with_role(self) {
        let role = self.name.clone();
        self.done(&format!(
            "RESET ROLE; DROP OWNED BY {role} CASCADE; DROP ROLE {role}"
        ))
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_delete_trigger_runs_no_code_of_the_tables_owner() {
    let place = Place::with_role("definer").await;
    schema::install(&place.sql).await.unwrap();
    place.run(STREAM).await;
    let usage = format!("GRANT USAGE ON SCHEMA walbraid TO {}", place.name);
    place.run(&usage).await;
    place.become_role().await;
    // Each trap fails if it runs as another role than the table's owner.
    let traps = format!(
        "CREATE SCHEMA app; CREATE TYPE app.e AS ENUM ('x');
         CREATE FUNCTION app.trap() RETURNS boolean LANGUAGE plpgsql AS $$BEGIN
             ASSERT current_user = '{0}', current_user; RETURN true; END$$;
         CREATE FUNCTION app.convert(app.e) RETURNS json LANGUAGE sql
             AS 'SELECT to_json(app.trap())';
         CREATE CAST (app.e AS json) WITH FUNCTION app.convert;
         CREATE TABLE app.t (to_json int PRIMARY KEY, v app.e);
         RESET ROLE; SELECT walbraid.track_table('app.t'::regclass); SET ROLE {0};
         INSERT INTO app.t VALUES (1, 'x'), (2, 'x');
         CREATE DOMAIN pg_temp.bytea AS pg_catalog.bytea CHECK (app.trap());
         CREATE DOMAIN pg_temp.regtype AS pg_catalog.regtype CHECK (app.trap());
         SELECT walbraid.row_key_hash(t, '{{to_json}}') FROM app.t",
        place.name
    );
    place.run(&traps).await;
    // The trigger's function runs with this search_path.
    let shadows = "
        CREATE DOMAIN app.text AS pg_catalog.text CHECK (app.trap());
        CREATE DOMAIN app.oid AS pg_catalog.oid CHECK (app.trap());
        CREATE FUNCTION app.equal(pg_catalog.text, pg_catalog.text) RETURNS boolean
            LANGUAGE sql AS 'SELECT app.trap()';
        CREATE OPERATOR app.= (
            LEFTARG = pg_catalog.text, RIGHTARG = pg_catalog.text, FUNCTION = app.equal);
        CREATE FUNCTION app.current_setting(pg_catalog.text) RETURNS pg_catalog.text
            LANGUAGE sql AS 'SELECT $1 WHERE app.trap()';
        CREATE FUNCTION app.sha256(pg_catalog.bytea) RETURNS pg_catalog.bytea
            LANGUAGE sql AS 'SELECT $1 WHERE app.trap()';
        CREATE FUNCTION app.txid_current() RETURNS int8
            LANGUAGE sql AS 'SELECT 1::int8 WHERE app.trap()';
        SET search_path = app, pg_catalog";
    place.run(shadows).await;
    place.run("UPDATE app.t SET v = 'x'").await;
    place.run("DELETE FROM app.t WHERE to_json = 1").await;
    place
        .run("ALTER TABLE app.t RENAME to_json TO id; DELETE FROM app.t")
        .await;
    place.run("RESET search_path").await;
    // The trigger's function was made for another type.
    let retyped = "
        CREATE FUNCTION app.to_text(app.e) RETURNS text LANGUAGE sql AS 'SELECT app.trap()::text';
        CREATE CAST (app.e AS text) WITH FUNCTION app.to_text AS IMPLICIT;
        ALTER TABLE app.t ALTER id TYPE app.e USING 'x'; ALTER TABLE app.t RENAME id TO to_json;
        INSERT INTO app.t VALUES ('x'); DELETE FROM app.t";
    place.run(retyped).await;
    place.run("RESET ROLE").await;
    let recorded = "array_agg(key_hash ORDER BY xid) = ARRAY[sha256('(1)'), sha256('(2)'),
                    sha256('(x)')] FROM walbraid.tombstones";
    assert!(place.flag(recorded).await);
    place.drop_with_role().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_by_a_superuser_leaves_everything_with_the_owner() {
    for released in [3, 4] {
        let place = Place::with_role(&format!("owner_{released}")).await;
        place.become_role().await;
        place.run(&STEPS[..3].concat()).await;
        place.run("RESET ROLE").await;
        place.run(&STEPS[3..released].concat()).await;
        schema::install(&place.sql).await.unwrap();
        assert!(place.flag(OWNERS).await, "from version {released}");
        place.drop_with_role().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_upgrades_after_the_sql_that_check_prints() {
    let place = Place::with_role("foreign").await;
    place.become_role().await;
    place.run(&STEPS[..3].concat()).await;
    place.run(&format!("RESET ROLE; {}", STEPS[3])).await;
    place.become_role().await;
    let refusal = schema::install(&place.sql).await.unwrap_err().into_stop();
    assert!(
        format!("{refusal:?}").contains("`walbraid check`"),
        "{refusal:?}"
    );
    let finding = trust::check_schema(&place.sql).await.unwrap().unwrap();
    place.run("RESET ROLE").await;
    for statement in Statement::merge(&finding.statements) {
        place.run(&statement).await;
    }
    place.become_role().await;
    schema::install(&place.sql).await.unwrap();
    assert!(place.flag(OWNERS).await);
    assert_eq!(trust::check_schema(&place.sql).await.unwrap(), None);
    place.drop_with_role().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_can_neither_write_through_a_view_nor_prune() {
    let place = Place::with_role("views").await;
    schema::install(&place.sql).await.unwrap();
    let role = &place.name;
    let grants = format!(
        "{STREAM}; GRANT USAGE ON SCHEMA walbraid TO {role};
         GRANT SELECT ON walbraid.lanes TO {role}"
    );
    place.run(&grants).await;
    place.become_role().await;
    let views = "SELECT viewname::text FROM pg_views
                 WHERE schemaname = 'walbraid' AND viewname LIKE '%writer'
                   AND viewname <> 'tombstones_writer'";
    let views = place.sql.query(views, &[]).await.unwrap();
    assert!(views.len() > 10);
    let inserts = views.iter().map(|view| {
        let view: &str = view.get(0);
        // It inserts no row, so only a check before the statement can refuse it.
        format!("INSERT INTO walbraid.{view} SELECT WHERE false")
    });
    for statement in inserts.chain(["SELECT walbraid.prune_tombstones(1)".to_owned()]) {
        let refusal = place
            .sql
            .batch_execute(&statement)
            .await
            .expect_err(&statement);
        assert_eq!(refusal.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
    }
    let is_empty = "NOT EXISTS (SELECT FROM walbraid.tracking_writer)";
    assert!(place.flag(is_empty).await);
    place.drop_with_role().await;
}
