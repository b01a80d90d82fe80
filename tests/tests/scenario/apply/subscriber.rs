//! What is the subscriber's own: its rights, its policies, its operators, its triggers.

use walbraid_tests::bed::Bed;
use walbraid_tests::process::run;
use walbraid_tests::session::Session;
use walbraid_tests::trouble::{CATALOGUE, LANE, START, TARGET};

use crate::case::Step::{Run, There};
use crate::case::{Case, alike, check};

/// A role of the subscriber that may do what the documentation says, and owns `owned`.
pub(crate) async fn role(bed: &Bed, administrator: &Session, tables: &str) -> String {
    let role = format!("{}_role", bed.name);
    // The rights on a parameter are one row for the whole server, and GRANT does not wait.
    administrator
        .run(&format!(
            "LOCK TABLE pg_parameter_acl IN SHARE ROW EXCLUSIVE MODE;
             CREATE ROLE {role} LOGIN PASSWORD '{role}';
             GRANT SET ON PARAMETER session_replication_role TO {role};
             GRANT EXECUTE ON FUNCTION
                 pg_catalog.pg_replication_origin_create(text),
                 pg_catalog.pg_replication_origin_drop(text),
                 pg_catalog.pg_replication_origin_oid(text),
                 pg_catalog.pg_replication_origin_progress(text, boolean),
                 pg_catalog.pg_replication_origin_session_setup(text),
                 pg_catalog.pg_replication_origin_session_reset(),
                 pg_catalog.pg_replication_origin_xact_setup(pg_lsn, timestamptz),
                 pg_catalog.pg_replication_origin_xact_reset()
             TO {role};
             GRANT CREATE ON DATABASE {} TO {role};
             GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON {tables} TO {role};
             ALTER TABLE owned OWNER TO {role}",
            bed.name
        ))
        .await;
    role
}

/// Taken away or switched on while the consumer runs; `{role}` is its role.
struct Trouble {
    made: &'static str,
    mended: &'static str,
    work: &'static str,
    says: &'static [&'static str],
}

const TROUBLES: &[Trouble] = &[
    Trouble {
        made: "REVOKE INSERT ON t FROM {role}",
        mended: "GRANT INSERT ON t TO {role}",
        work: "INSERT INTO t SELECT i, i FROM generate_series(2001, 4000) i",
        says: &["permission denied for table t", "\"public\".\"t\""],
    },
    Trouble {
        made: "REVOKE SELECT ON t FROM {role}",
        mended: "GRANT SELECT ON t TO {role}",
        work: "UPDATE t SET v = v + 1",
        says: &["permission denied for table t", "\"public\".\"t\""],
    },
    Trouble {
        made: "REVOKE TRUNCATE ON other FROM {role}",
        mended: "GRANT TRUNCATE ON other TO {role}",
        work: "TRUNCATE other",
        says: &["permission denied for table other"],
    },
    Trouble {
        made: "ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY half ON t USING (id > 2)",
        mended: "ALTER TABLE t DISABLE ROW LEVEL SECURITY",
        work: "UPDATE t SET v = 0 WHERE id < 4",
        says: &[
            "row-level security policy for table \"t\"",
            "\"public\".\"t\"",
        ],
    },
    Trouble {
        made: "ALTER TABLE t ENABLE ROW LEVEL SECURITY",
        mended: "ALTER TABLE t DISABLE ROW LEVEL SECURITY",
        work: "DELETE FROM t WHERE id > 2000",
        says: &[
            "row-level security policy for table \"t\"",
            "\"public\".\"t\"",
        ],
    },
    Trouble {
        made: "ALTER TABLE owned ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
        mended: "ALTER TABLE owned NO FORCE ROW LEVEL SECURITY",
        work: "UPDATE owned SET v = 0",
        says: &[
            "row-level security policy for table \"owned\"",
            "\"public\".\"owned\"",
        ],
    },
];

#[tokio::test]
async fn a_right_that_is_taken_away_and_a_policy_stop_by_table_and_nothing_is_lost() {
    let bed = Bed::bare_with(
        "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE other (LIKE t INCLUDING ALL);
         CREATE TABLE owned (LIKE t INCLUDING ALL)",
    )
    .await;
    let administrator = bed.subscriber().await;
    let role = role(&bed, &administrator, "t, other, owned").await;
    let mut config = bed.config();
    let url = bed
        .subscriber_url
        .replace("postgres@", &format!("{role}:{role}@"));
    config.text("subscriber", "url", &url);
    let mut pipeline = bed.pipeline_with(&config).await;
    let publisher = bed.publisher().await;
    for table in ["t", "other", "owned"] {
        let insert = format!("INSERT INTO {table} SELECT i, i FROM generate_series(1, 2000) i");
        publisher.run(&insert).await;
    }
    pipeline.catch_up().await;
    for trouble in TROUBLES {
        administrator
            .run(&trouble.made.replace("{role}", &role))
            .await;
        publisher.run(trouble.work).await;
        let message = pipeline.consumer().stops(12).await;
        for says in trouble.says {
            assert!(message.contains(says), "{says}: {message}");
        }
        administrator
            .run(&trouble.mended.replace("{role}", &role))
            .await;
        pipeline.start_consumer();
        pipeline.catch_up_equal(&bed).await;
    }
    pipeline.terminate().await;
    let gone = format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}");
    administrator.run(&gone).await;
}

/// Partitions that are truncated together are truncated as their root.
#[tokio::test]
async fn check_names_a_root_that_may_not_be_truncated() {
    let bed = Bed::bare_with(
        "CREATE TABLE par (id int PRIMARY KEY); CREATE TABLE owned (id int PRIMARY KEY);
         CREATE TABLE chi (id int PRIMARY KEY REFERENCES par) PARTITION BY HASH (id);
         CREATE TABLE chi_1 PARTITION OF chi FOR VALUES WITH (MODULUS 2, REMAINDER 0);
         CREATE TABLE chi_2 PARTITION OF chi FOR VALUES WITH (MODULUS 2, REMAINDER 1)",
    )
    .await;
    let administrator = bed.subscriber().await;
    let role = role(&bed, &administrator, "par, owned, chi_1, chi_2").await;
    let mut config = bed.config();
    let url = bed
        .subscriber_url
        .replace("postgres@", &format!("{role}:{role}@"));
    config.text("subscriber", "url", &url);
    let config = bed.write(&config, "walbraid");
    let lacks = "lacks TRUNCATE on partitioned table \"public.chi\"";
    let said = run(&config, &["check"]).await.expect(12).stdout;
    assert_eq!(said.matches(lacks).count(), 1, "{said}");
    administrator
        .run(&format!("GRANT TRUNCATE ON chi TO {role}"))
        .await;
    let said = run(&config, &["check"]).await.stdout;
    assert!(!said.contains(lacks), "{said}");
    let gone = format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}");
    administrator.run(&gone).await;
}

/// Its tables change under a consumer that runs and has statements prepared for them.
const ALTERED: &[Case] = &[
    alike(
        "CREATE TABLE wider (id int PRIMARY KEY, v int)",
        &[
            Run("INSERT INTO wider SELECT i, i FROM generate_series(1, 2000) i"),
            Run("UPDATE wider SET v = v + 1"),
            There("ALTER TABLE wider ALTER v TYPE int8, ALTER id TYPE int8"),
            Run("INSERT INTO wider SELECT i, i FROM generate_series(2001, 4000) i"),
            Run("UPDATE wider SET v = v + 1"),
            There("ALTER TABLE wider ALTER v TYPE text"),
            Run("INSERT INTO wider VALUES (-1, 1); UPDATE wider SET v = 5 WHERE id < 9"),
            There("ALTER TABLE wider ALTER v TYPE int USING v::int"),
            Run("INSERT INTO wider VALUES (-2, 1); UPDATE wider SET v = 5 WHERE id > 3900"),
        ],
    ),
    alike(
        "CREATE TABLE anew (id int PRIMARY KEY, v int, t text)",
        &[
            Run("INSERT INTO anew VALUES (1, 1, 'a')"),
            There(
                "ALTER TABLE anew RENAME TO old; CREATE TABLE anew (t text, v int, id int);
                   INSERT INTO anew SELECT t, v, id FROM old; DROP TABLE old",
            ),
            Run("INSERT INTO anew VALUES (2, 1, 'b'); UPDATE anew SET v = 5"),
            There("ALTER TABLE anew ADD PRIMARY KEY (id)"),
            Run("UPDATE anew SET v = 6; DELETE FROM anew WHERE id = 1"),
        ],
    ),
    alike(
        "CREATE TABLE parted (id int PRIMARY KEY, v int)",
        &[
            Run("INSERT INTO parted VALUES (1, 1), (2, 2); UPDATE parted SET v = v + 1"),
            There(
                "ALTER TABLE parted RENAME TO parted_0;
                   CREATE TABLE parted (id int, v int) PARTITION BY RANGE (id);
                   ALTER TABLE parted ATTACH PARTITION parted_0 DEFAULT",
            ),
            Run("UPDATE parted SET v = v + 1; INSERT INTO parted VALUES (3, 3)"),
            Run("DELETE FROM parted WHERE id = 1"),
        ],
    ),
    alike(
        "CREATE TABLE made (id int PRIMARY KEY, v int)",
        &[
            Run("INSERT INTO made VALUES (1, 1), (2, 2); UPDATE made SET v = id"),
            There(
                "ALTER TABLE made DROP v;
                   ALTER TABLE made ADD v int GENERATED ALWAYS AS (id) STORED,
                       ALTER id ADD GENERATED ALWAYS AS IDENTITY",
            ),
            Run("INSERT INTO made VALUES (3, 3); UPDATE made SET v = v WHERE id = 2"),
        ],
    ),
];

#[tokio::test]
async fn tables_of_the_subscriber_are_altered_while_they_are_written() {
    check(&Bed::new().await.bare(), ALTERED).await;
}

/// What an attacker, or a careless user, puts in the way of names that are not qualified.
const HOSTILE: &str = "
DO $$
DECLARE it text;
BEGIN
    FOREACH it IN ARRAY ARRAY['int4', 'int8', 'int2', 'text', 'name', 'oid', 'bool', 'pg_lsn',
                              'bytea', 'uuid', 'numeric', 'timestamptz', '\"char\"'] LOOP
        EXECUTE format('CREATE FUNCTION public.never(pg_catalog.%1$s, pg_catalog.%1$s)
            RETURNS pg_catalog.bool LANGUAGE sql IMMUTABLE AS ''SELECT false''', it);
        EXECUTE format('CREATE OPERATOR public.= (FUNCTION = public.never,
            LEFTARG = pg_catalog.%1$s, RIGHTARG = pg_catalog.%1$s)', it);
        EXECUTE format('CREATE OPERATOR public.>= (FUNCTION = public.never,
            LEFTARG = pg_catalog.%1$s, RIGHTARG = pg_catalog.%1$s)', it);
    END LOOP;
    FOREACH it IN ARRAY ARRAY['int4', 'int8', 'text', 'name', 'oid', 'bool', 'pg_lsn', 'bytea',
                              'uuid', 'regclass', 'timestamptz'] LOOP
        EXECUTE format('CREATE DOMAIN public.%1$s AS pg_catalog.%1$s CHECK (false)', it);
    END LOOP;
    FOREACH it IN ARRAY ARRAY['pg_class', 'pg_attribute', 'pg_index', 'pg_namespace', 'pg_locks',
                              'pg_publication', 'pg_publication_tables', 'pg_replication_slots',
                              'pg_stat_activity'] LOOP
        EXECUTE format('CREATE VIEW public.%I AS SELECT 1 AS x', it);
    END LOOP;
END $$;
CREATE FUNCTION public.unnest(anyarray) RETURNS SETOF anyelement LANGUAGE sql
    AS 'SELECT $1[1] WHERE false';
CREATE FUNCTION public.current_setting(pg_catalog.text) RETURNS pg_catalog.text LANGUAGE sql
    AS 'SELECT NULL::pg_catalog.text';
CREATE FUNCTION public.format_type(pg_catalog.oid, pg_catalog.int4) RETURNS pg_catalog.text
    LANGUAGE sql AS 'SELECT NULL::pg_catalog.text'";

#[tokio::test]
async fn operators_functions_and_types_of_the_users_own_are_not_taken_for_the_servers() {
    let bed = Bed::bare_with(
        "CREATE TYPE mood AS ENUM ('calm', 'other');
         CREATE TABLE t (id int PRIMARY KEY, v int, w text, m mood);
         CREATE TABLE f (id int, v int, w text, m mood); ALTER TABLE f REPLICA IDENTITY FULL",
    )
    .await;
    bed.both(HOSTILE).await;
    let path = format!(
        "ALTER DATABASE {} SET search_path = public, pg_catalog",
        bed.name
    );
    bed.both(&path).await;
    for workers in [1, 4] {
        let mut config = bed.config();
        config.set("consumer", "workers", workers);
        let mut pipeline = bed.pipeline_with(&config).await;
        let publisher = bed.publisher().await;
        publisher.run("SET search_path = pg_catalog").await;
        for work in [
            "INSERT INTO public.t SELECT i, i, 'x', 'calm' FROM generate_series(1, 2000) i",
            "INSERT INTO public.f SELECT i, i, 'x', 'calm' FROM generate_series(1, 50) i",
            "UPDATE public.t SET v = v + 1",
            "UPDATE public.f SET v = v + 1, m = 'other' WHERE id < 20",
            "UPDATE public.t SET id = -id, m = 'other' WHERE id < 20; DELETE FROM public.f \
             WHERE id = 7",
            "DELETE FROM public.t",
        ] {
            publisher.run(work).await;
        }
        pipeline.catch_up_equal(&bed).await;
        pipeline.succeed(&["check"]).await;
        pipeline.succeed(&["explain"]).await;
        pipeline.terminate().await;
    }
}

#[tokio::test]
async fn triggers_fire_once_for_a_row_also_after_a_session_was_ended() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE fired (name text, id int)")
        .await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run(
            "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                 $$ BEGIN INSERT INTO public.fired VALUES (tg_name, new.id); RETURN new; END $$;
             CREATE TRIGGER origin AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION note();
             CREATE TRIGGER replica AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION note();
             CREATE TRIGGER always AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION note();
             ALTER TABLE t ENABLE REPLICA TRIGGER replica, ENABLE ALWAYS TRIGGER always",
        )
        .await;
    let mut pipeline = bed.pipeline().await;
    pipeline
        .consumer()
        .expect(&[START, LANE, CATALOGUE, TARGET]);
    let publisher = bed.publisher().await;
    for round in 0..5 {
        for id in 0..50 {
            let insert = format!("INSERT INTO t VALUES ({round} * 50 + {id})");
            publisher.run(&insert).await;
        }
        subscriber
            .run(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                 WHERE datname = current_database() AND pid <> pg_backend_pid()
                   AND application_name LIKE 'walbraid%'",
            )
            .await;
    }
    pipeline.catch_up().await;
    let fired = "SELECT string_agg(name || ' ' || n, ', ' ORDER BY name) FROM
        (SELECT name, count(*) || ' ' || count(DISTINCT id) AS n FROM fired GROUP BY name) AS f";
    subscriber
        .assert_value(fired, "always 250 250, replica 250 250")
        .await;
    pipeline.terminate().await;
}

/// From one server to the next and on to a third, all tables published everywhere.
#[tokio::test]
async fn a_subscriber_that_is_a_publisher_too_keeps_what_it_knows_of_its_streams() {
    let (first, second) = (Bed::new().await.bare(), Bed::new().await.bare());
    let table = "CREATE TABLE t (id int PRIMARY KEY, v int)";
    first.run_on_publisher(table).await;
    second.both(table).await;
    let mut config = first.config();
    config.text("subscriber", "url", &second.publisher_url);
    let mut near = first.pipeline_with(&config).await;
    let mut far = second.pipeline().await;
    let publisher = first.publisher().await;
    for id in 0..20 {
        publisher
            .run(&format!("INSERT INTO t VALUES ({id}, 0)"))
            .await;
        if id == 10 {
            near.catch_up().await;
            far.catch_up().await;
            far.restart_consumer().await;
        }
    }
    publisher.run("UPDATE t SET v = id").await;
    near.catch_up().await;
    far.catch_up().await;
    let last = second.subscriber().await;
    let all = "SELECT count(*) || ' ' || sum(v) FROM t";
    assert_eq!(last.value(all).await, "20 190");
    let streams = "SELECT string_agg(stream, ' ') FROM walbraid.lanes";
    assert_eq!(last.value(streams).await, second.name);
    let checked = far.run(&["check"]).await.expect(0).stdout;
    assert!(!checked.contains("table walbraid."), "{checked}");
    far.terminate().await;
    near.terminate().await;
}
