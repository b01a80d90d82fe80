//! The commands, flags, configuration keys, exit codes, JSON fields, metrics and routes of the
//! release. Each list in `dd11ea2/` must remain a subset of what the current build offers.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use walbraid_schemas::StopKind;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::process::{Process, run};
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};

use crate::released;

/// Makes the changes of one table serial.
const TRIGGER: &str = "
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TRIGGER audit BEFORE INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit();
    ALTER TABLE audited ENABLE ALWAYS TRIGGER audit";

fn assert_offered(list: &str, offered: &BTreeSet<String>) {
    let pinned = released(list);
    assert!(!pinned.is_empty(), "{list} is empty");
    let missing: Vec<_> = pinned
        .lines()
        .filter(|line| !offered.contains(*line))
        .collect();
    assert!(
        missing.is_empty(),
        "entries of {list} are gone: {missing:#?}"
    );
}

#[tokio::test]
async fn released_commands_and_flags_are_accepted() {
    for line in released("commands.txt").lines() {
        // The parser validates every argument before `--help`, and nothing is executed.
        let arguments: Vec<&str> = line.split(' ').chain(["--help"]).collect();
        let outcome = run(Path::new("unused.toml"), &arguments).await;
        assert_eq!(outcome.code, 0, "{line}: {}", outcome.stderr);
    }
    run(Path::new("unused.toml"), &["wait", "--unknown", "--help"])
        .await
        .expect(2);
}

#[test]
fn released_exit_codes_keep_their_names() {
    let line = |kind: &StopKind| format!("{} {}", kind.exit_code(), kind.name());
    assert_offered("exit-codes.txt", &StopKind::ALL.iter().map(line).collect());
}

#[tokio::test]
async fn released_configuration_keys_are_accepted() {
    let bed = Bed::new().await;
    let config = bed.write(&bed.config(), "walbraid");
    let not_set_up = i32::from(StopKind::NotSetUp.exit_code());
    for line in released("keys.txt").lines() {
        let settings = line.split(' ').flat_map(|setting| ["--set", setting]);
        let arguments: Vec<&str> = ["explain"].into_iter().chain(settings).collect();
        let outcome = run(&config, &arguments).await;
        assert_eq!(outcome.code, not_set_up, "{line}: {}", outcome.stderr);
    }
    run(&config, &["explain", "--set", "consumer.unknown=1"])
        .await
        .expect(2);
}

fn add_fields(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                let path = format!("{path}.{name}");
                add_fields(&path, member, fields);
                fields.insert(path);
            }
        }
        Value::Array(items) => {
            for item in items {
                add_fields(&format!("{path}[]"), item, fields);
            }
        }
        _ => {}
    }
}

async fn json(pipeline: &Pipeline, arguments: &[&str]) -> Value {
    let outcome = pipeline.run(&[arguments, &["--json"]].concat()).await;
    serde_json::from_str(&outcome.expect(0).stdout).unwrap()
}

/// The name and type of each metric that the process serves.
async fn metrics(process: &Process) -> Vec<String> {
    let port = |line: &String| {
        let (_, rest) = line.split_once("127.0.0.2:")?;
        Some(
            rest.chars()
                .take_while(char::is_ascii_digit)
                .collect::<String>(),
        )
    };
    let port = process.log().iter().find_map(port).unwrap();
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let get = async |route: &str| {
        let response = client.get(format!("http://127.0.0.2:{port}{route}")).send();
        response
            .await
            .unwrap()
            .error_for_status()
            .unwrap()
            .text()
            .await
            .unwrap()
    };
    assert_eq!(get("/health").await, "ok\n");
    let text = get("/metrics").await;
    text.lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
        .map(str::to_owned)
        .collect()
}

/// Records two transactions, of which the second waits for the first.
async fn record_a_wait(bed: &Bed, pipeline: &Pipeline) -> Value {
    let (publisher, holder) = (bed.publisher().await, bed.subscriber().await);
    holder.run("BEGIN; SELECT FROM t FOR UPDATE").await;
    let write = async {
        until("the consumer records", PATIENCE, async || {
            let begun = "SELECT count(*) = 1 FROM walbraid.recordings WHERE began_at IS NOT NULL";
            holder.holds(begun).await.then_some(())
        })
        .await;
        for _ in 0..2 {
            publisher.run("UPDATE t SET v = v + 1").await;
        }
        until("explain reports the wait", PATIENCE, async || {
            let explained = json(pipeline, &["explain"]).await.to_string();
            explained.contains("t_pkey").then_some(())
        })
        .await;
        holder.run("COMMIT").await;
    };
    let dag = json(pipeline, &["dag", "--transactions", "2", "--timeout", "60"]);
    tokio::join!(dag, write).0
}

#[tokio::test]
async fn released_json_fields_metrics_and_routes_are_served() {
    // A prepared transaction blocks slot creation on its server, so the servers are not shared.
    let bed = Bed::on(Stack::own(18, 18).await).await;
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    bed.both("CREATE TABLE audited (id int PRIMARY KEY)").await;
    bed.subscriber().await.run(TRIGGER).await;
    let mut config = bed.config();
    config
        .set("publisher", "two_phase", true)
        .set("consumer", "workers", 2)
        .set("consumer", "group", 1)
        .text("metrics", "listen", "127.0.0.2:0");
    let mut pipeline = bed.pipeline_with(&config).await;
    let publisher = bed.publisher().await;
    for sql in [
        "INSERT INTO audited VALUES (1)",
        "INSERT INTO t VALUES (1, 1)",
        "BEGIN; INSERT INTO t VALUES (2, 2); PREPARE TRANSACTION 'pending'",
    ] {
        publisher.run(sql).await;
    }
    pipeline.catch_up().await;

    let mut fields = BTreeSet::new();
    add_fields("dag", &record_a_wait(&bed, &pipeline).await, &mut fields);
    for command in ["status", "explain", "check"] {
        add_fields(command, &json(&pipeline, &[command]).await, &mut fields);
    }
    assert_offered("json-fields.txt", &fields);

    // The retry counters appear with the first retry.
    pipeline.producer().expect_in_log("WARN");
    pipeline.consumer().expect_in_log("WARN");
    bed.both(
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
         WHERE datname = current_database() AND pid <> pg_backend_pid()",
    )
    .await;
    bed.publisher().await.run("UPDATE t SET v = 0").await;
    pipeline.catch_up().await;
    let mut served = BTreeSet::from_iter(metrics(pipeline.producer()).await);
    served.extend(metrics(pipeline.consumer()).await);
    assert_offered("metrics.txt", &served);
    pipeline.terminate().await;
}
