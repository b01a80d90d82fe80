//! The narrowing rules agree with the server on random values, and accept any text.

use rand::prelude::*;
use walbraid_apply::mapping::{Narrowing, ValueType};
use walbraid_schemas::Value;

use crate::bed::{connect, servers};

const NUMBER: &str = "(random() * 2000 - 1000)::int * 10::numeric ^ (random() * 10 - 7)::int";
const UNIT: &str = "('{year,month,day,hour,minute,second,milliseconds,microseconds}'::text[])";

#[tokio::test]
async fn a_value_is_narrowed_exactly_if_the_server_changes_it() {
    let server = connect(&servers().subscriber_url).await;
    let settings = "SET DateStyle = ISO; SET IntervalStyle = postgres; SET TimeZone = UTC;
                    SELECT setseed(0.5)";
    server.batch_execute(settings).await.unwrap();
    let truncated = |base: &str| {
        format!("date_trunc({UNIT}[1 + i % 8], {base} (random() - 0.5) * interval '9 years')")
    };
    let (moment, length) = (truncated("date '0002-01-01' +"), truncated(""));
    for (source, value, targets) in [
        ("numeric", NUMBER, "numeric(20,0);numeric(20,3)"),
        ("float8", NUMBER, "numeric(20,5);float4"),
        ("timestamp", &moment, "date;timestamp(0);timestamptz(3)"),
        (
            "interval",
            &length,
            "interval(0);interval year;interval month;interval day",
        ),
        (
            "interval",
            &length,
            "interval hour;interval day to minute;interval second(3)",
        ),
    ] {
        for target in targets.split(';') {
            let table = format!("DISCARD TEMP; CREATE TEMP TABLE t (v {target})");
            server.batch_execute(&table).await.unwrap();
            let sql = "SELECT typname, atttypmod FROM pg_attribute JOIN pg_type y
                       ON y.oid = atttypid WHERE attrelid = 't'::regclass AND attnum = 1";
            let row = server.query_one(sql, &[]).await.unwrap();
            let kept = ValueType::builtin(row.get(0), row.get(1));
            let rule = Narrowing::between(&ValueType::builtin(source, -1), &kept).unwrap();
            let sql = format!(
                "SELECT v::text, v::text::{target}::{source} <> v
                 FROM (SELECT ({value})::{source} AS v FROM generate_series(1, 500) i) sample"
            );
            for row in server.query(&sql, &[]).await.unwrap() {
                let (text, changed): (&str, bool) = (row.get(0), row.get(1));
                assert_eq!(
                    rule.changes(Value::Text(text)),
                    changed,
                    "{text} as {target}"
                );
            }
        }
    }
}

#[test]
fn quoting_arbitrary_text_into_an_array_does_not_change_the_verdict() {
    let alphabet: Vec<char> = "00159..e-+: \"\\{}()[,é".chars().collect();
    let mut random = StdRng::seed_from_u64(1);
    let names = [
        "numeric",
        "float4",
        "date",
        "varchar",
        "char",
        "jsonb",
        "daterange",
        "_date",
    ];
    let mut types = names.map(|name| ValueType::builtin(name, 5)).to_vec();
    types.push(ValueType::Composite(types.clone()));
    for element in types {
        let rule = |target| Narrowing::between(&ValueType::Other, target).unwrap();
        let array = ValueType::Array(Box::new(element.clone()));
        let (alone, nested) = (rule(&element), rule(&array));
        for length in (0..12).cycle().take(5_000) {
            let text: String = (0..length)
                .map(|_| alphabet.choose(&mut random).unwrap())
                .collect();
            let array = format!("{{NULL,{text:?}}}");
            let expected = alone.changes(Value::Text(&text));
            assert_eq!(nested.changes(Value::Text(&array)), expected, "{array}");
        }
    }
}
