//! Random bursts of migrations and writes, most of which meet a table that awaits its copy. A
//! replica ends equal, an archive also has each purged row, and neither needs a person.

mod long {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::log::event;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::wait::moment;

    use crate::ddl::random::long::attempt;
    use crate::ddl::{assert_same, replicating};
    use crate::schema_diff::random::choose;
    use crate::table_sync::own_rows::{ARCHIVE, VIA_ROOT, follow, list_marked};

    const TABLES: [&str; 3] = ["keyed", "keyless", "parted"];

    /// `tag` names a row for good. The second column is renamed and retyped, and keeps its value.
    const SCHEMA: &str = "CREATE TYPE mood AS ENUM ('m0', 'm1'); CREATE SEQUENCE tags;
        CREATE TABLE keyless (tag bigint DEFAULT nextval('tags'), n int DEFAULT 1,
            part int DEFAULT 0, mood mood);
        ALTER TABLE keyless REPLICA IDENTITY FULL;
        CREATE TABLE keyed (LIKE keyless INCLUDING DEFAULTS, id serial PRIMARY KEY);
        CREATE TABLE parted (LIKE keyless INCLUDING DEFAULTS, id serial, PRIMARY KEY (id, part))
            PARTITION BY LIST (part);
        CREATE TABLE main PARTITION OF parted FOR VALUES IN (0);
        CREATE TABLE side PARTITION OF parted FOR VALUES IN (-1);
        INSERT INTO keyless (n) SELECT generate_series(1, 12);
        INSERT INTO keyed (n) SELECT generate_series(1, 12);
        INSERT INTO parted (part) SELECT -g % 2 FROM generate_series(1, 12) g";

    /// `@` is the table, and `#` the number of the step. Each line is a transaction.
    const WRITES: &str = "INSERT INTO @ (part, mood) VALUES (0, enum_first(NULL::mood)), (-1, NULL)
        UPDATE @ SET {n|m} = # WHERE tag % 5 = {0|1|2|3|4}";

    const STEPS: [&str; 13] = [
        "ALTER TABLE @ ADD {a|b} {float8 DEFAULT random()|uuid DEFAULT gen_random_uuid()|serial}",
        "ALTER TABLE @ ADD c# float8 DEFAULT random(); INSERT INTO @ DEFAULT VALUES",
        "ALTER TABLE @ ADD {a|b} {int|int DEFAULT 7|int GENERATED ALWAYS AS (tag % 9) STORED}",
        "ALTER TABLE @ DROP {a|b}",
        "ALTER TABLE @ RENAME {n TO m|m TO n|id TO ident|ident TO id|a TO b}",
        "ALTER TABLE @ RENAME TO away; ALTER TABLE away RENAME TO @",
        "ALTER TABLE @ ALTER {n|m} DROP DEFAULT\nALTER TABLE @ ALTER {n|m} TYPE {bigint|numeric}",
        "ALTER TABLE @ ALTER {id|ident} TYPE {int|bigint}",
        "ALTER TABLE @ ADD c# int\nINSERT INTO @ DEFAULT VALUES\nUPDATE @ SET c# = tag
         ALTER TABLE @ ALTER c# SET DEFAULT 0, {ALTER c# SET NOT NULL|ADD CHECK (c# IS NOT NULL)}",
        "ALTER TABLE @ ADD c# int; UPDATE @ SET c# = tag; ALTER TABLE @ ADD UNIQUE (c#, part)",
        "ALTER TYPE mood RENAME VALUE '{m0|m1|m2}' TO '{m0|m1|m2}'",
        "CREATE TABLE p# PARTITION OF parted FOR VALUES IN (#)
         INSERT INTO parted (part) VALUES (#)\nDROP TABLE p#",
        NEW_KEY,
    ];

    /// Free space that only the publisher has used again gives the rows another order there.
    const NEW_KEY: &str = "VACUUM keyless\nINSERT INTO keyless DEFAULT VALUES
        ALTER TABLE keyless ADD id bigserial PRIMARY KEY, REPLICA IDENTITY DEFAULT";

    /// An archive needs a person after these, because no cast converts its rows.
    const REPLICA_STEPS: [&str; 4] = [
        "ALTER TABLE @ ALTER {n|m} TYPE int USING tag % 7",
        "ALTER TABLE @ ALTER {id|ident} TYPE bigint USING -tag",
        "ALTER TABLE keyless REPLICA IDENTITY FULL; ALTER TABLE keyless DROP {id|ident}",
        TRUNCATE,
    ];

    const TRUNCATE: &str = "TRUNCATE side
        ALTER TABLE parted ADD c# int; UPDATE parted SET c# = tag
        ALTER TABLE parted ALTER c# SET DEFAULT 0, ALTER c# SET NOT NULL";

    /// The table, tag and second value of each row.
    async fn read_rows(session: &Session) -> BTreeSet<String> {
        let mut rows = BTreeSet::new();
        for table in TABLES {
            let select = format!(
                "SELECT concat_ws(' ', '{table}', tag, n::int) FROM {table} t (tag, n) ORDER BY tag"
            );
            let found = session.rows(&select).await.into_iter().flatten().flatten();
            found.for_each(|row| assert!(rows.insert(row.clone()), "{row} is there twice"));
        }
        rows
    }

    /// Runs the lines that the publisher accepts, and notes the rows that they remove.
    async fn run_script(publisher: &Session, script: &str, purged: &mut BTreeSet<String>) {
        for line in script.lines().map(str::trim) {
            let is_purge = line.starts_with("DELETE") || line.starts_with("DROP TABLE");
            let before = if is_purge {
                read_rows(publisher).await
            } else {
                BTreeSet::new()
            };
            if attempt(publisher, line).await {
                eprintln!("{line}");
            }
            if is_purge {
                purged.extend(&before - &read_rows(publisher).await);
            }
        }
    }

    async fn assert_archived(bed: &Bed, pipeline: &Pipeline, purged: &BTreeSet<String>) {
        pipeline.catch_up().await;
        let expected = &read_rows(&bed.publisher().await).await | purged;
        let differing = &read_rows(&bed.subscriber().await).await ^ &expected;
        assert_eq!(differing, BTreeSet::new());
        assert_eq!(list_marked(bed).await, "");
        let verify = ["verify", "--ignore-extra", "--table=public.*"];
        pipeline.run(&verify).await.expect(0);
        pipeline.run(&["schema", "diff"]).await.expect(0);
    }

    async fn play(seed: u64, is_archive: bool) {
        eprintln!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let bed = Bed::new().await.bare();
        let mut options = format!("{VIA_ROOT} = {}", random.random_bool(0.5));
        options += ", publish_generated_columns = stored";
        let mut steps = STEPS.to_vec();
        if is_archive {
            options += &format!(", {ARCHIVE}");
        } else {
            steps.extend(REPLICA_STEPS);
        }
        let mut pipeline = follow(&bed, &replicating(&bed), &options, SCHEMA).await;
        let publisher = bed.publisher().await;
        let mut purged = BTreeSet::new();
        for step in 1..=36 {
            let template = steps[random.random_range(..steps.len())];
            let table = TABLES[random.random_range(..TABLES.len())];
            let purge = "DELETE FROM @ WHERE tag % 11 = {0|1|2|3|4|5|6|7|8|9} AND part = {0|-1}";
            let script = choose(&[WRITES, purge, template].join("\n"), &mut random);
            let script = script.replace('@', table).replace('#', &step.to_string());
            if template == TRUNCATE {
                // A check of the truncated rows can precede the producer's poll. It is repeated.
                let failed = event("deferred_ddl_failed").with("of relation \"side\"");
                pipeline.consumer().expect_in_log(failed);
            }
            run_script(&publisher, &script, &mut purged).await;
            // Nothing tells an archived row from one that an UPDATE names only by its new key.
            if template == TRUNCATE || is_archive && template == NEW_KEY {
                pipeline.catch_up().await;
            }
            match random.random_range(..20_u32) {
                0 => pipeline.restart_consumer().await,
                1..4 => moment(Duration::from_millis(random.random_range(..700))).await,
                _ => {}
            }
            pipeline
                .consumer()
                .expect_in_log(event("table_out_of_sync"));
        }
        if is_archive {
            assert_archived(&bed, &pipeline, &purged).await;
        } else {
            assert_same(&bed, &pipeline).await;
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_replica_follows_random_migrations_during_copies() {
        for seed in soak::seeds(30) {
            Box::pin(play(seed, false)).await;
        }
    }

    #[tokio::test]
    async fn an_archive_follows_random_migrations_during_copies() {
        for seed in soak::seeds(30) {
            Box::pin(play(seed, true)).await;
        }
    }
}
