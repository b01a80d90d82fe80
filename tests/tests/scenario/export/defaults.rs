//! Every type and default, as Avro. `.ci/run` repeats this on the containers' newer registry, which
//! refuses and merges schemas that the usual one takes.

use serde_json::Value;
use walbraid_tests::bed::Bed;

use super::{alone, read_marks, start, wait};
use crate::debezium::topics::{DecodedEvent, EventTopics};

/// Makes each sample the default of a nullable and of a required column.
const SAMPLE_DEFAULTS: &str = r#"
DO $$ BEGIN
    EXECUTE (SELECT format('CREATE TABLE sampled (id int4 PRIMARY KEY, %s)', string_agg(format(
        'o_%1$s_%2$s %3$s DEFAULT %4$L, r_%1$s_%2$s %3$s NOT NULL DEFAULT %4$L',
        name, n, type, sample), ', '))
    FROM samples(), unnest(texts) WITH ORDINALITY s (sample, n));
END $$;
CREATE TABLE braces (
    id text PRIMARY KEY DEFAULT '{}', v jsonb DEFAULT '{}', w text DEFAULT '{"a":"{}"}');
INSERT INTO sampled (id) VALUES (1);
INSERT INTO braces DEFAULT VALUES;
SELECT fill(0)"#;

/// The columns with samples that not every form of times can hold, such as `infinity`.
const EXTREME_TIMES: &str =
    r#"["*.*.*_far*", "*.*.?_timestamp_3*", "*.*.?_time_0*", "*.*.?_time_6*"]"#;

fn read_defaults(event: &DecodedEvent) -> Vec<Value> {
    let schema: Value = event.schema.parse().unwrap();
    let fields = schema["fields"][0]["type"][1]["fields"].as_array().unwrap();
    fields.iter().map(|one| one["default"].clone()).collect()
}

async fn export_defaults(settings: &[(&str, &str)]) {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let topics = EventTopics::new(&bed, &format!("{}.public", bed.name));
    publisher.run(include_str!("../debezium/types.sql")).await;
    publisher.run(SAMPLE_DEFAULTS).await;
    let mut config = alone(&bed);
    config.text("export", "format", "avro");
    for (key, value) in settings {
        config.text("export", key, value);
        if *key == "times" {
            config.set("export", "text_columns", EXTREME_TIMES);
        }
    }
    let pipeline = bed.set_up(&config).await;
    // The second process finds the schemas of the first, and then one that differs in a default.
    for change in [
        "UPDATE braces SET v = '1'; INSERT INTO sampled (id) VALUES (2)",
        "ALTER TABLE braces ALTER v SET DEFAULT '[]'; UPDATE braces SET v = '2';
         INSERT INTO sampled (id) VALUES (3)",
    ] {
        let process = start(&pipeline, "run");
        wait(&pipeline).await;
        publisher.run(change).await;
        wait(&pipeline).await;
        process.terminate().await;
    }
    assert!(read_marks(&pipeline).await.is_empty());

    let events = topics.read().await;
    let select = |table: &str| Vec::from_iter(events.iter().filter(|one| one.topic == table));
    let tables = [
        "optionals",
        "requireds",
        "arrays",
        "defaults",
        "sampled",
        "braces",
    ];
    assert_eq!(tables.map(|table| select(table).len()), [10, 1, 3, 2, 3, 3]);
    let braces = select("braces");
    for (event, default) in braces.iter().zip(["{}", "{}", "[]"]) {
        assert_eq!(read_defaults(event), ["{}", default, r#"{"a":"{}"}"#]);
        assert_eq!(event.key, braces[0].key);
    }
}

#[tokio::test]
async fn the_registry_takes_every_type_and_default() {
    export_defaults(&[]).await;
}

mod long {
    use super::export_defaults;

    #[tokio::test]
    async fn every_type_and_default_is_registered_in_other_modes() {
        export_defaults(&[
            ("decimals", "double"),
            ("times", "connect"),
            ("binary", "hex"),
        ])
        .await;
        export_defaults(&[
            ("decimals", "string"),
            ("times", "isostring"),
            ("intervals", "string"),
        ])
        .await;
    }
}
