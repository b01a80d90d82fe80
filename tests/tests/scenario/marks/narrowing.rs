//! A subscriber column that rounds or truncates a value marks its table out of sync.

use std::net::TcpListener;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;

use crate::check::table_checks::problems;
use crate::marks::until_metric;

/// The publisher's type, the subscriber's type, a value that fits, and a value that does not.
const CASES: &str = r#"numeric(14,6) | numeric(10,2) | 1.25 | 0.004321
numeric | numeric(5,-2) | NaN | 1250
int | numeric(5,-1) | 120 | 125
numeric | money | 1.5 | 1.505
float8 | float4 | 0.5 | 16777217
int8 | float8 | 9007199254740992 | 9007199254740993
numeric | float4 | 0.1 | 0.123456789
int | oid | 1 | -1
text | numeric | 0.5 | 007
text | numeric(5,1) | -0.5 | 0.55
text | int | 7 | 007
timestamp | date | 2025-03-01 | 2025-03-01 17:45
timestamptz | timestamptz(0) | infinity | 2025-12-31 23:59:59.7
timetz | time | 10:00+00 | 10:00+02
text | time | 10:00:00 | 2025-03-01 10:00
interval | interval day | 3 days | 3 days 1 hour
text | varchar(3) | ab␣ | abc␣
text | char(3) | ab | ab␣
text | "char" | a | ab
text | name | a | 0123456789012345678901234567890123456789012345678901234567890123
json | jsonb | {"a":{"a":":"}} | {"a":1,"a":2}
numeric[] | numeric(5,1)[] | [0:1]={1.5,NULL} | {{1},{1.55}}
amount | amount | 1.5 | 1.555
amount[] | amount[] | {1.5} | {1.555}
amounts | amounts | {1.5} | {1.555}
line_item[] | line_item[] | {"(\"a,1.555\",1.5)"} | {"(\"a,b\",1.555)"}
tsrange | daterange | [2025-01-01,) | [2025-01-01 10:00,)
tsmultirange | datemultirange | {} | {[2025-01-01,2025-01-03 10:00)}"#;

const MARKED: &str = "is narrower on the subscriber";

async fn status(pipeline: &Pipeline) -> String {
    pipeline.run(&["status", "--json"]).await.stdout
}

#[tokio::test]
async fn only_values_that_change_mark_their_table() {
    let bed = Bed::new().await.bare();
    let cases = CASES.replace('␣', " ");
    let cases: Vec<Vec<&str>> = cases
        .lines()
        .map(|line| line.split(" | ").collect())
        .collect();
    let (publisher, subscriber) = bed.sessions().await;
    for (side, session, scale) in [(0, &publisher, 6), (1, &subscriber, 2)] {
        let column = |(number, case): (usize, &Vec<&str>)| format!(", c{number} {}", case[side]);
        let columns: String = cases.iter().enumerate().map(column).collect();
        session
            .run(&format!(
                "CREATE DOMAIN amount AS numeric(14, {scale}); CREATE DOMAIN amounts AS amount[];
                 CREATE TYPE line_item AS (name text, price amount);
                 CREATE DOMAIN same AS numeric(5, 1);
                 CREATE TABLE t (id same PRIMARY KEY{columns})"
            ))
            .await;
    }
    let insert = |value: usize| {
        let values: Vec<&str> = cases.iter().map(|case| case[value]).collect();
        format!(
            "INSERT INTO t VALUES ({value}.5, '{}')",
            values.join("', '")
        )
    };
    let mut pipeline = bed.pipeline().await;
    let found = format!("{:?}", problems(&pipeline, 0).await);
    assert_eq!(
        found.matches("can be rounded").count(),
        cases.len(),
        "{found}"
    );
    publisher.run(&insert(2)).await;
    pipeline.catch_up().await;
    let before = status(&pipeline).await;
    assert!(!before.contains(MARKED), "{before}");

    pipeline
        .consumer()
        .expect_in_log(event("table_out_of_sync").with("narrowed"));
    publisher.run(&insert(3)).await;
    pipeline.catch_up().await;
    assert_eq!(subscriber.value("SELECT count(*) FROM t").await, "2");
    let after = status(&pipeline).await;
    for (number, case) in cases.iter().enumerate() {
        assert!(
            after.contains(&format!("c{number}\\\" {MARKED}")),
            "{case:?}: {after}"
        );
    }
    assert_eq!(pipeline.consumer().count_in_log("0.004321"), 0);
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_mark_survives_restarts_until_the_narrowing_is_declared() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE quote (id int PRIMARY KEY, price numeric(10, 2), due date, note text)")
        .await;
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let publisher = bed.publisher().await;
    publisher
        .run("ALTER TABLE quote ALTER price TYPE numeric(14, 6)")
        .await;
    let mut pipeline = bed.pipeline().await;
    pipeline
        .consumer()
        .expect_in_log(event("table_out_of_sync").with("narrowed"));
    // The row is larger than a Kafka record.
    publisher
        .run(
            "INSERT INTO quote VALUES (1, 1.25, '2025-03-01');
             ALTER TABLE quote ALTER due TYPE timestamp;
             UPDATE quote SET price = 0.004321, note = repeat('x', 3000000)",
        )
        .await;
    pipeline.finish().await;
    let mut pipeline = bed.not_set_up(bed.config().text("metrics", "listen", &address.to_string()));
    pipeline.start_consumer();
    until_metric(address, "1").await;
    pipeline
        .consumer()
        .expect_in_log(event("table_out_of_sync").with("narrowed"))
        .wait_for_log(event("table_out_of_sync").with("narrowed"))
        .await;
    for command in ["status", "check"] {
        let report = pipeline.run(&[command]).await.stdout;
        assert!(report.contains(&format!("\"price\" {MARKED}")), "{report}");
        assert!(!report.contains(&format!("\"due\" {MARKED}")), "{report}");
    }
    pipeline.terminate().await;

    let mut config = bed.config();
    config.text("consumer", "allow_narrowing", "public.quote.price");
    let mut pipeline = bed.not_set_up(&config);
    pipeline.start();
    publisher.run("UPDATE quote SET price = 0.001").await;
    pipeline.catch_up().await;
    let declared = status(&pipeline).await;
    assert!(!declared.contains(MARKED), "{declared}");
    assert_eq!(problems(&pipeline, 0).await.len(), 1, "due is not declared");

    pipeline
        .consumer()
        .expect_in_log(event("table_out_of_sync").with("narrowed"));
    publisher
        .run("UPDATE quote SET due = '2025-03-01 17:45', note = repeat('x', 9000000)")
        .await;
    pipeline
        .consumer()
        .wait_for_log(event("table_out_of_sync").with("may have been rounded"))
        .await;
    pipeline.terminate().await;
}
