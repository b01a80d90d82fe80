//! `setup` refuses a map that does not fit, and every command refuses one that has changed.

mod long {
    use walbraid_tests::bed::Pipeline;
    use walbraid_tests::clients::Client;

    use crate::ddl::commands::assert_has;
    use crate::schema_diff::create_schema::long::create;
    use crate::schema_map::SharedSubscriber;

    const USAGE: i32 = 2;
    const MISSING_RIGHT: i32 = 12;
    const SLOT_FOREIGN: i32 = 19;
    const SHAPE: i32 = 26;

    /// The trigger's function must not run with the privileges of the subscriber's role.
    const OBJECTS: &str = "
        CREATE TABLE t (id int PRIMARY KEY, language regconfig);
        CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
            AS 'BEGIN PERFORM FROM public.t; RETURN NEW; END';
        CREATE TRIGGER touch BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION touch()";

    /// SQL for the publisher, the SQL that undoes it, and a part of the refusal.
    const OBSTACLES: [(&str, &str, &str); 5] = [
        (
            "CREATE SCHEMA billing; CREATE TABLE billing.u (id int PRIMARY KEY)",
            "DROP SCHEMA billing CASCADE",
            "table billing.u is published",
        ),
        (
            "CREATE DOMAIN names AS regclass[]; ALTER TABLE t ADD source names",
            "DROP DOMAIN names CASCADE",
            "billing.t.source (regclass)",
        ),
        (
            "CREATE TEXT SEARCH CONFIGURATION words (COPY = simple)",
            "DROP TEXT SEARCH CONFIGURATION words",
            "billing.t.language (regconfig)",
        ),
        (
            "ALTER EXTENSION plpgsql ADD TABLE t",
            "ALTER EXTENSION plpgsql DROP TABLE t",
            "belong to an extension: billing.t",
        ),
        (
            "CREATE OPERATOR === (FUNCTION = int4eq, LEFTARG = int, RIGHTARG = int);
             ALTER TABLE t ADD CHECK (id === id)",
            "DROP OPERATOR === (int, int) CASCADE",
            "operator ===",
        ),
    ];

    async fn refuse(pipeline: &Pipeline, arguments: &[&str], code: i32, part: &str) {
        assert_has(&pipeline.fail(code, arguments).await, &[part]);
    }

    #[tokio::test]
    async fn a_map_that_does_not_fit_or_has_changed_is_refused() {
        let subscriber = SharedSubscriber::new(OBJECTS).await;
        let billing = subscriber.add_stream(&[("public", "billing")]).await;
        let (publisher, session) = (
            billing.bed.publisher().await,
            billing.bed.subscriber().await,
        );
        publisher.run(OBJECTS).await;
        let pipeline = billing.bed.not_set_up(&billing.config());
        let pg_dump = Client::find("pg_dump").await;

        let misspelled = ["setup", "--set=subscriber.schemas=Public=billing"];
        refuse(&pipeline, &misspelled, USAGE, "Did you mean \"public\"?").await;
        let for_clone = ["setup", "--for-clone"];
        refuse(&pipeline, &for_clone, USAGE, "cannot start from a clone").await;
        for (obstacle, removal, part) in OBSTACLES {
            publisher.run(obstacle).await;
            assert_has(&create(&pg_dump, &pipeline).await.stops(SHAPE), &[part]);
            publisher.run(removal).await;
        }
        let created = "SELECT count(*) FROM pg_namespace WHERE nspname IN ('billing', 'walbraid')";
        assert_eq!(session.value(created).await, "0");

        let summary = create(&pg_dump, &pipeline).await.expect(0).stdout;
        assert_has(&summary, &["schema \"public\" is \"billing\""]);
        let is_definer = "SELECT prosecdef::text FROM pg_proc WHERE oid = 'billing.touch'::regproc";
        assert_eq!(session.value(is_definer).await, "false");
        let report = pipeline.succeed(&["check"]).await.stdout;
        assert_has(&report, &["touch()", "keeps the publisher's schema name"]);

        session.run("CREATE USER stranger IN ROLE auth_trust").await;
        let url = (billing.bed.subscriber_url).replace("postgres@", "stranger@");
        let as_stranger = ["schema", "diff", &format!("--set=subscriber.url={url}")];
        refuse(&pipeline, &as_stranger, MISSING_RIGHT, "walbraid.streams").await;
        session.run("DROP ROLE stranger").await;

        let other = subscriber.add_stream(&[("public", "billing")]).await;
        let schema = "CREATE SCHEMA billing; CREATE TABLE billing.u (id int PRIMARY KEY)";
        let same_target = other.bed.not_set_up(&other.config());
        refuse(&same_target, &["setup"], SHAPE, "Choose another target").await;
        let elsewhere = format!("--set=publisher.url={}", other.bed.publisher_url);
        for command in [
            &["setup", &elsewhere][..],
            &["teardown", "--yes", &elsewhere],
        ] {
            refuse(&pipeline, command, SLOT_FOREIGN, "A second stream needs").await;
        }
        other.bed.run_on_publisher(schema).await;
        let unmapped = other.bed.not_set_up(&other.bed.config());
        refuse(&unmapped, &["setup"], SHAPE, "it belongs to stream").await;

        let changed = "was set up with the schema map public=billing";
        let removed = billing.bed.not_set_up(&billing.bed.config());
        for command in [
            &["consume"][..],
            &["setup"],
            &["schema", "diff"],
            &["verify"],
        ] {
            assert_has(&removed.run(command).await.expect(USAGE).stderr, &[changed]);
        }
        assert_has(&removed.run(&["check"]).await.stdout, &[changed]);
        for command in [&["status"][..], &["teardown", "--yes"]] {
            assert_has(&removed.run(command).await.expect(0).stderr, &[changed]);
        }
        subscriber.assert_decoys_unchanged().await;
    }
}
