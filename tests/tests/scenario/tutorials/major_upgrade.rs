//! The tutorial that clones a database of PostgreSQL 15, upgrades the clone, and switches to it.

mod long {
    use walbraid_tests::clients::Client;
    use walbraid_tests::cluster::StandbyOptions;

    use crate::ddl::commands::assert_has;
    use crate::tutorials::bystanders::Bystanders;
    use crate::tutorials::reader::TutorialReader;
    use crate::tutorials::{WORK, assert_no_leftovers, assert_no_warning, await_exit, upgrade};

    const OLD_MAJOR: u32 = 15;
    const NEW_MAJOR: u32 = 18;

    /// Nothing writes to this table later.
    const ARCHIVE: &str = "CREATE TABLE archive (id int PRIMARY KEY);
                           INSERT INTO archive SELECT generate_series(1, 1000)";

    /// A copied row would have another `xmin`.
    const ARCHIVE_WRITERS: &str = "SELECT DISTINCT xmin::text FROM archive";

    /// The application's objects and rows, in a form that is the same in both versions.
    const CONTENT: &str = "
    SELECT concat_ws(' ', oid::regclass, relkind, relowner::regrole, pg_get_indexdef(oid),
        ARRAY(SELECT concat_ws(' ', attname, atttypid::regtype, attnotnull) FROM pg_attribute
              WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
        CASE WHEN relkind IN ('r', 'v') THEN query_to_xml(
            format('SELECT t::text FROM %s t ORDER BY 1', oid::regclass), true, false, '') END)
    FROM pg_class c WHERE relnamespace = 'public'::regnamespace ORDER BY 1";

    async fn assert_equal(reader: &TutorialReader) {
        let (old, new) = reader.bed.sessions().await;
        for query in [CONTENT, ARCHIVE_WRITERS] {
            assert_eq!(old.rows(query).await, new.rows(query).await);
        }
    }

    /// Follows the page until the clone has joined the stream.
    async fn start_from_clone() -> (TutorialReader, Bystanders) {
        let mut reader = TutorialReader::open_for_clone("major-upgrade.md", OLD_MAJOR).await;
        let application = reader.open_application(&reader.bed.publisher_url).await;
        application.run(ARCHIVE).await;
        let bystanders = Bystanders::start(&reader).await;
        let steps = reader.follow_until("walbraid init").await.stdout;
        assert!(steps.contains("walbraid help major-upgrade"), "{steps}");
        reader.follow_until("setup --for-clone").await;
        reader.follow_into_background();
        let clone = reader.bed.cluster().server("clone");
        clone.follow("publisher", StandbyOptions::PLAIN).await;
        application.run(WORK).await;
        let joined = reader.follow_until("setup --from-clone").await.stdout;
        assert!(!joined.contains("not proven"), "{joined}");
        // These changes wait in Kafka.
        application.run(&upgrade(1)).await;
        application.run(WORK).await;
        (reader, bystanders)
    }

    /// Follows the page from the start of the consumer to its end.
    async fn switch_and_return(mut reader: TutorialReader, mut bystanders: Bystanders) {
        let (old, new) = (
            reader.bed.publisher_url.clone(),
            reader.bed.subscriber_url.clone(),
        );
        reader.follow_until("walbraid verify").await;
        assert_no_warning(&reader, "", None).await;
        let is_plain = "SELECT NOT bool_or(rolsuper) FROM pg_roles
                        WHERE rolname IN ('app', 'walbraid')";
        for server in [reader.bed.publisher().await, reader.bed.subscriber().await] {
            server.assert_true(is_plain).await;
        }
        reader.follow_until("cutover --check").await;
        bystanders.pause().await;
        let switched = reader.follow_cutover().await;
        assert_has(&switched.stdout, &["It is safe to switch"]);
        await_exit(&mut reader).await;
        assert_equal(&reader).await;

        bystanders.resume(&new).await;
        let application = reader.open_application(&new).await;
        application.run(WORK).await;
        application.run(&upgrade(2)).await;
        reader.follow_until("wait").await;
        assert_no_warning(&reader, "--config walbraid.reverse.toml", None).await;
        bystanders.pause().await;
        reader.follow_cutover().await;
        assert_equal(&reader).await;
        bystanders.resume(&old).await;
        reader.finish().await;
        bystanders.finish().await;
        assert_no_leftovers(&reader).await;
    }

    #[tokio::test]
    async fn an_application_moves_from_15_to_18_and_returns() {
        let programs = Client::find_version("pg_upgrade", NEW_MAJOR).await;
        assert_eq!(programs.major, NEW_MAJOR);
        let (mut reader, bystanders) = start_from_clone().await;
        let script = reader.take_commands("$NEW_BIN");
        let clone = reader.bed.cluster().server("clone");
        clone.stop().await;
        clone.run_upgrade_script(NEW_MAJOR, &script).await;
        clone.adopt_upgrade(NEW_MAJOR).await;
        let version = "SELECT current_setting('server_version_num')::int / 10000";
        let major = clone.session().await.value(version).await;
        assert_eq!(major, NEW_MAJOR.to_string());

        reader.follow_until("walbraid wait").await;
        let process = reader.background.as_ref().unwrap();
        process.await_event("subscriber_upgraded").await;
        switch_and_return(reader, bystanders).await;
    }

    /// Both servers keep one system identifier, and the same OIDs.
    #[tokio::test]
    async fn an_application_moves_to_a_clone_that_is_not_upgraded_and_returns() {
        let (mut reader, bystanders) = start_from_clone().await;
        reader.take_commands("$NEW_BIN");
        switch_and_return(reader, bystanders).await;
    }
}
