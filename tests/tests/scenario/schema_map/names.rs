//! Unusual schema names stay names, also in defaults and literals. An ambiguous one is reported.

mod long {
    use walbraid_tests::clients::Client;

    use crate::ddl::commands::assert_has;
    use crate::schema_diff::create_schema::long::create;
    use crate::schema_map::{SharedSubscriber, quote};

    /// `{s}` is the schema, and `{other}` another mapped one. Between `$$`, names need no escapes.
    const OBJECTS: &str = r#"
        CREATE TYPE {s}."Mood {n}" AS ENUM ('a', 'b');
        CREATE SEQUENCE {s}."It's.{n}";
        CREATE FUNCTION {s}."Rank {n}"(mood {s}."Mood {n}") RETURNS int IMMUTABLE
            RETURN CASE mood WHEN 'a' THEN 1 ELSE 2 END;
        CREATE TABLE {s}."T.{n}" (
            id serial PRIMARY KEY,
            number bigint DEFAULT nextval($${s}."It's.{n}"$$),
            same_as_text text DEFAULT $${s}."It's.{n}"$$,
            mood {s}."Mood {n}" DEFAULT 'a' CHECK ({s}."Rank {n}"(mood) > 0),
            moods {s}."Mood {n}"[] DEFAULT '{b}',
            parent int REFERENCES {other}."T.{n}");
        CREATE INDEX "By rank {n}" ON {s}."T.{n}" ({s}."Rank {n}"(mood));
        CREATE VIEW {s}."V {n}" AS SELECT t.id,
            t.tableoid = $${s}."T.{n}"$$::regclass AS is_own,
            pg_typeof(t.mood) = $${s}."Mood {n}"$$::regtype AS is_mood,
            $${s}."Rank {n}"({s}."Mood {n}")$$::regprocedure::text AS routine,
            $${s}$$::regnamespace::text AS schema
            FROM {s}."T.{n}" t JOIN {other}."T.{n}" p ON p.id = t.parent;
        INSERT INTO {s}."T.{n}" (parent) VALUES (NULL), (1);"#;

    /// In this view's definition, `orders` qualifies both a table and its columns.
    const AMBIGUOUS: &str = "
        CREATE TABLE orders.orders (id int PRIMARY KEY);
        CREATE TABLE orders.lines (id int PRIMARY KEY, parent int REFERENCES orders.orders);
        INSERT INTO orders.orders VALUES (1);
        CREATE VIEW orders.filled AS
            SELECT orders.id FROM orders.orders JOIN orders.lines ON lines.parent = orders.id";

    /// The objects with this number, in each source.
    fn write_objects(pairs: &[(&str, &str)], number: &str) -> String {
        let other = quote(pairs[0].0);
        let write = |(source, _): &(&str, &str)| {
            let script = format!("CREATE SCHEMA IF NOT EXISTS {{s}}; {OBJECTS}");
            let script = script.replace("{n}", number).replace("{other}", &other);
            script.replace("{s}", &quote(source))
        };
        pairs.iter().map(write).collect()
    }

    #[tokio::test]
    async fn unusual_names_are_translated_and_an_ambiguous_view_is_reported() {
        let long_source = format!("S{}", "é".repeat(31));
        let long_target = format!("{}\"", "T.".repeat(31));
        assert_eq!([long_source.len(), long_target.len()], [63, 63]);
        let pairs = [
            ("public", r#"Billing "2.0""#),
            (r#"It's "a".b=c"#, long_target.as_str()),
            (long_source.as_str(), r"O'Neil \ Sons"),
            ("orders", "Orders"),
        ];
        let [created, replicated] = ["1", "2"].map(|number| write_objects(&pairs, number));
        let decoys = format!("{created} {replicated} {AMBIGUOUS}");
        let subscriber = SharedSubscriber::new(&decoys).await;
        let stream = subscriber.add_stream(&pairs).await;
        let publisher = stream.bed.publisher().await;

        publisher.run(&created).await;
        let mut pipeline = stream.bed.not_set_up(&stream.replicating());
        let pg_dump = Client::find("pg_dump").await;
        create(&pg_dump, &pipeline).await.expect(0);
        pipeline.start();
        pipeline.catch_up().await;
        // `setup --create-schema` leaves the views to this command.
        let apply = ["schema", "apply", "--yes"];
        pipeline.succeed(&apply).await;

        publisher.run(&replicated).await;
        pipeline.catch_up().await;
        pipeline.succeed(&["schema", "diff"]).await;
        pipeline.succeed(&["verify"]).await;

        publisher.run(AMBIGUOUS).await;
        pipeline.catch_up().await;
        let session = stream.bed.subscriber().await;
        let reports = "SELECT concat(command, ': ', object) FROM walbraid.ddl_reports";
        let report = session.value(reports).await;
        assert_has(&report, &["CREATE VIEW: ", "Orders", "filled"]);
        let refused = pipeline.exit_with(7, &apply).await;
        assert_has(&(refused.stdout + &refused.stderr), &["filled"]);
        let is_missing = r#"SELECT to_regclass('"Orders".filled') IS NULL"#;
        session.assert_true(is_missing).await;

        stream.assert_like_renamed(&["VIEW Orders.filled"]).await;
        subscriber.assert_decoys_unchanged().await;
        pipeline.terminate().await;
    }
}
