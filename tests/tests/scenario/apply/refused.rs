//! Values that the subscriber's column does not take: the stop names relation, column and type, and
//! never the value.

use walbraid_tests::bed::Bed;
use walbraid_tests::session::Session;
use walbraid_tests::text::AssertText;

/// A column on both sides, a value that only the publisher's takes, what the stop says, and what
/// lets the subscriber take it.
struct Case {
    published: &'static str,
    value: &'static str,
    column: &'static str,
    says: &'static [&'static str],
    mends: &'static str,
}

const CASES: &[Case] = &[
    Case {
        published: "mood",
        value: "'secret'",
        column: "mood",
        says: &["invalid input value for enum public.mood", "Column: \"v\"."],
        mends: "ALTER TYPE mood ADD VALUE 'secret'",
    },
    Case {
        published: "numeric",
        value: "77777.77",
        column: "numeric(4,2)",
        says: &["numeric field overflow", "precision 4, scale 2"],
        mends: "ALTER TABLE {t} ALTER v TYPE numeric",
    },
    Case {
        published: "int8",
        value: "77777777777",
        column: "int4",
        says: &["out of range for type integer", "Column: \"v\"."],
        mends: "ALTER TABLE {t} ALTER v TYPE int8",
    },
    Case {
        published: "int4",
        value: "-7777",
        column: "positive",
        says: &[
            "value for domain public.positive violates",
            "Column: \"v\".",
        ],
        mends: "ALTER DOMAIN positive DROP CONSTRAINT positive_check",
    },
    Case {
        published: "text",
        value: "'secret'",
        column: "varchar(3)",
        says: &["value too long for type character varying(3)"],
        mends: "ALTER TABLE {t} ALTER v TYPE text",
    },
    Case {
        published: "text",
        value: "'secret'",
        column: "int4range",
        says: &["malformed range literal", "Column: \"v\"."],
        mends: "ALTER TABLE {t} ALTER v TYPE text",
    },
    Case {
        published: "text",
        value: "'{secret'",
        column: "jsonb",
        says: &["invalid input syntax for type json", "Column: \"v\"."],
        mends: "ALTER TABLE {t} ALTER v TYPE text",
    },
    Case {
        published: "text[]",
        value: "'{secret}'",
        column: "int4[]",
        says: &["invalid input syntax for type integer", "Column: \"v\"."],
        mends: "ALTER TABLE {t} ALTER v TYPE text[] USING v::text[]",
    },
    Case {
        published: "text",
        value: "'secret'",
        column: "text CHECK (length(v) < 3)",
        says: &["violates check constraint", "Constraint: \"{t}_v_check\"."],
        mends: "ALTER TABLE {t} DROP CONSTRAINT {t}_v_check",
    },
    Case {
        published: "text",
        value: "NULL",
        column: "text NOT NULL",
        says: &["null value in column \"v\"", "Column: \"v\"."],
        mends: "ALTER TABLE {t} ALTER v DROP NOT NULL",
    },
];

#[tokio::test]
async fn values_that_the_subscriber_does_not_take_are_told_by_column_and_type() {
    let bed = Bed::new().await.bare();
    bed.run_on_publisher("CREATE TYPE mood AS ENUM ('calm', 'secret')")
        .await;
    bed.run_on_subscriber(
        "CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN positive AS int CHECK (VALUE > 0)",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    for (number, case) in CASES.iter().enumerate() {
        let table = format!("t{number}");
        let create = |column| format!("CREATE TABLE {table} (id int PRIMARY KEY, v {column})");
        let subscriber = bed.subscriber().await;
        subscriber.run(&create(case.column)).await;
        let insert = format!("; INSERT INTO {table} VALUES (1, {})", case.value);
        let publisher = bed.publisher().await;
        publisher.run(&(create(case.published) + &insert)).await;
        let message = pipeline.consumer().stops(27).await;
        let relation = format!("Relation: \"public\".\"{table}\".");
        for says in case.says.iter().copied().chain([relation.as_str()]) {
            let says = says.replace("{t}", &table);
            assert!(message.contains(&says), "{says}: {message}");
        }
        for value in ["secret", "7777"] {
            assert!(!message.contains(value), "{message}");
        }
        subscriber.run(&case.mends.replace("{t}", &table)).await;
        pipeline.start_consumer();
        pipeline.catch_up().await;
    }
    bed.assert_equal().await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_character_that_the_subscribers_encoding_lacks_is_told_by_column_and_not_shown() {
    let bed = Bed::new().await.bare();
    let admin = Session::open(&bed.stack.addresses.subscriber_url).await;
    let name = &bed.name;
    admin.run(&format!("DROP DATABASE {name}")).await;
    let latin = "ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0";
    admin.run(&format!("CREATE DATABASE {name} {latin}")).await;
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v text)")
        .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1, 'é¿ß')").await;
    pipeline.catch_up_equal(&bed).await;
    publisher.run("INSERT INTO t VALUES (2, 'Ω🐘')").await;
    let message = pipeline.consumer().stops(27).await;
    message.assert_has(&[
        "in encoding \"UTF8\" has no equivalent in encoding \"LATIN1\"",
        "Relation: \"public\".\"t\". Column: \"v\".",
    ]);
    for value in ["Ω", "0xce", "0xf0"] {
        assert!(!message.contains(value), "{message}");
    }
    pipeline.consumer = None;
    pipeline.terminate().await;
}
