//! A user's casts and rules do not change what is applied, and `check` names the untrusted owners.

use walbraid_tests::bed::{Bed, Pipeline};

/// Every cast replaces its value, so any use of one shows as a difference.
const TYPES: &str = "
    CREATE TYPE price AS (amount numeric, currency text); CREATE TYPE mood AS ENUM ('a', 'b', 'c');
    CREATE DOMAIN document AS jsonb; CREATE DOMAIN codes AS varchar(3)[];
    CREATE FUNCTION to_price(text) RETURNS price LANGUAGE sql RETURN ROW(0, 'USD')::price;
    CREATE FUNCTION to_mood(text) RETURNS mood LANGUAGE sql RETURN 'c'::mood;
    CREATE FUNCTION to_numbers(text) RETURNS int[] LANGUAGE sql RETURN ARRAY[0];
    CREATE FUNCTION to_small(text) RETURNS int2 LANGUAGE sql RETURN 0::int2;
    CREATE FUNCTION of_price(price) RETURNS text LANGUAGE sql RETURN '(0,USD)';
    CREATE FUNCTION of_point(point) RETURNS text LANGUAGE sql RETURN '(0,0)';
    CREATE CAST (text AS price) WITH FUNCTION to_price;
    CREATE CAST (text AS mood) WITH FUNCTION to_mood;
    CREATE CAST (text AS int[]) WITH FUNCTION to_numbers;
    CREATE CAST (text AS int2) WITH FUNCTION to_small;
    CREATE CAST (price AS text) WITH FUNCTION of_price;
    CREATE CAST (point AS text) WITH FUNCTION of_point;
    CREATE TABLE folded (id int PRIMARY KEY, p price, n int[]);
    CREATE TABLE resolved (id mood PRIMARY KEY, p price, n int[], s int2, d document, c codes,
        b box, t time(3), nothing price);
    CREATE RULE log AS ON UPDATE TO resolved DO ALSO NOTIFY updated;
    CREATE TABLE keyless (p point); ALTER TABLE keyless REPLICA IDENTITY FULL";

#[tokio::test]
async fn casts_and_rules_of_the_user_change_no_value() {
    let bed = Bed::bare_with(TYPES).await;
    let (publisher, subscriber) = bed.sessions().await;
    let mut config = bed.config();
    config.text("conflicts", "insert_exists", "apply_remote");
    let mut pipeline = bed.pipeline_with(&config).await;
    subscriber.run("INSERT INTO resolved VALUES ('a')").await;
    for change in [
        "INSERT INTO folded SELECT g, (1, 'EUR')::price, '{1}' FROM generate_series(1, 2000) g",
        "INSERT INTO keyless VALUES ('(1,1)'), ('(2,2)'); DELETE FROM keyless WHERE p[0] = 2",
        r#"INSERT INTO resolved VALUES ('a', '(,"x,y")', '{1,NULL}', 7, '{"k": "v"}', '{abc}',
               '(1,1),(0,0)', '10:00:00.125', NULL), ('b', NULL, NULL, NULL, '"text"', NULL,
               NULL, NULL, '(,)')"#,
    ] {
        publisher.run(change).await;
    }
    pipeline.catch_up().await;
    publisher
        .run("UPDATE folded SET p = (2, 'EUR'), n = '{2}'")
        .await;
    pipeline.catch_up_equal(&bed).await;
    assert_eq!(super::rows(&subscriber, "keyless").await, "(\"(1,1)\")");
    pipeline.terminate().await;
}

async fn owner_warnings(pipeline: &Pipeline) -> Vec<String> {
    let report = pipeline.succeed(&["check", "--json"]).await.json();
    let findings = report["findings"].as_array().unwrap().iter();
    findings
        .filter(|one| one["subject"].as_str().unwrap().ends_with(": owners"))
        .map(|one| format!("{} {} {}", one["subject"], one["message"], one["detail"]))
        .collect()
}

#[tokio::test]
async fn check_names_each_owner_that_could_gain_privileges() {
    let bed = Bed::bare_with(
        "CREATE DOMAIN small AS int; CREATE TYPE pair AS (a small[], b int);
         CREATE FUNCTION fill() RETURNS int LANGUAGE sql RETURN 1;
         CREATE FUNCTION idle() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
         CREATE TABLE t (id int PRIMARY KEY DEFAULT fill(), p pair) PARTITION BY LIST (id);
         CREATE TABLE leaf PARTITION OF t DEFAULT;
         CREATE TRIGGER idle BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION idle();
         ALTER FUNCTION idle OWNER TO pg_signal_backend",
    )
    .await;
    let pipeline = bed.not_set_up(&bed.config());
    assert_eq!(owner_warnings(&pipeline).await, [""; 0]);
    let leaf = "ALTER TABLE leaf OWNER TO pg_monitor";
    bed.both(leaf).await;
    let others = "ALTER DOMAIN small OWNER TO pg_read_all_settings;
                  ALTER FUNCTION fill OWNER TO pg_read_all_stats;
                  ALTER TABLE t ENABLE REPLICA TRIGGER idle";
    bed.run_on_subscriber(others).await;
    let warnings = owner_warnings(&pipeline).await;
    let expected = [
        ("publisher", "pg_monitor", "table public.leaf"),
        ("subscriber", "pg_monitor", "table public.leaf"),
        ("subscriber", "pg_read_all_settings", "type public.small"),
        ("subscriber", "pg_read_all_stats", "function public.fill()"),
        ("subscriber", "pg_signal_backend", "function public.idle()"),
    ];
    assert_eq!(warnings.len(), expected.len(), "{warnings:#?}");
    for (warning, parts) in warnings.iter().zip(expected) {
        let is_named = <[&str; 3]>::from(parts).map(|part| warning.contains(part));
        assert_eq!(is_named, [true; 3], "{warning}");
    }
}
