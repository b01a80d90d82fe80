//! The commands, flags, configuration keys, exit codes, JSON fields, metrics and routes of the
//! last release. Each list in its folder must remain a subset of what the current build offers.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use walbraid_schemas::StopKind;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::process::run;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};
use walbraid_tests::workspace::root;

use crate::LAST_RELEASE;
use crate::offered::{add_fields, assert_offered, json, metrics};

/// Makes the changes of one table serial.
const TRIGGER: &str = "
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TRIGGER audit BEFORE INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit();
    ALTER TABLE audited ENABLE ALWAYS TRIGGER audit";

/// The changelog announces the removal of this key.
const REMOVED_KEY: &str = "consumer.resolver";

fn released_lines(list: &str) -> Vec<String> {
    LAST_RELEASE.read(list).lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn released_commands_and_flags_are_accepted() {
    for line in released_lines("commands.txt") {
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
    let offered = StopKind::ALL.iter().map(line).collect();
    assert_offered(LAST_RELEASE, "exit-codes.txt", &offered);
}

/// The command of a line of `commands.txt`, with its subcommand if it has one.
fn command_of(line: &str) -> String {
    let words = if line.starts_with("schema ") { 2 } else { 1 };
    Vec::from_iter(line.split(' ').take(words)).join(" ")
}

#[tokio::test]
async fn released_flags_keep_their_defaults() {
    let lines = released_lines("commands.txt");
    let commands = BTreeSet::from_iter(lines.iter().map(|line| command_of(line)));
    let mut defaults = BTreeSet::new();
    for command in commands {
        let arguments = Vec::from_iter(command.split(' ').chain(["-h"]));
        let help = run(Path::new("unused.toml"), &arguments).await;
        let help = help.expect(0).stdout;
        // A description can wrap anywhere. Only the line that declares a flag is barely indented.
        let (mut flag, mut previous) = ("", "");
        for line in help.lines() {
            if !line.starts_with("       ") {
                let declared = line.split(' ').find(|word| word.starts_with("--"));
                flag = declared.unwrap_or_default();
            }
            for word in line.split_whitespace() {
                if let ("[default:", Some(value)) = (previous, word.strip_suffix(']')) {
                    defaults.insert(format!("{command} {flag} {value}"));
                }
                previous = word;
            }
        }
    }
    assert_offered(LAST_RELEASE, "flag-defaults.txt", &defaults);
}

/// The page of the manual that has the table of keys, wherever it is below `folder`.
fn page_of_keys(folder: &Path) -> Option<String> {
    std::fs::read_dir(folder).unwrap().find_map(|entry| {
        let path = entry.unwrap().path();
        if path.is_dir() {
            return page_of_keys(&path);
        }
        let text = std::fs::read_to_string(path).ok()?;
        let (_, rest) = text.split_once("<!-- keys -->")?;
        Some(rest.split_once("<!-- /keys -->")?.0.to_owned())
    })
}

/// The code's table of keys is private. A unit test in `config::key` proves that the manual has
/// the same defaults.
#[test]
fn released_configuration_keys_keep_their_defaults() {
    let page = page_of_keys(&root().join("docs")).expect("the manual lists the keys");
    let key_and_default = |row: &str| {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        format!("{} {}", cells[1].trim_matches('`'), cells[3])
    };
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    let mut defaults: BTreeSet<String> = rows.map(key_and_default).collect();
    defaults.insert(format!("{REMOVED_KEY} true"));
    assert_offered(LAST_RELEASE, "key-defaults.txt", &defaults);
}

#[tokio::test]
async fn released_configuration_keys_are_accepted() {
    let bed = Bed::new().await.bare();
    let config = bed.write(&bed.config(), "walbraid");
    let not_set_up = i32::from(StopKind::NotSetUp.exit_code());
    let is_kept = |line: &String| !line.starts_with(&format!("{REMOVED_KEY}="));
    for line in released_lines("keys.txt").into_iter().filter(is_kept) {
        let line = line.replace("PUBLISHER_URL", &bed.publisher_url);
        let settings = line.split(' ').flat_map(|setting| ["--set", setting]);
        let arguments: Vec<&str> = ["explain"].into_iter().chain(settings).collect();
        let outcome = run(&config, &arguments).await;
        assert_eq!(outcome.code, not_set_up, "{line}: {}", outcome.stderr);
    }
    run(&config, &["explain", "--set", "consumer.unknown=1"])
        .await
        .expect(2);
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
    let bed = Bed::on(Stack::own(18, 18).await).await.bare();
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
    // The prepared transaction is a finding. Whether it is a warning depends on its age.
    let doctor = pipeline.run(&["doctor", "--json"]).await.stdout;
    add_fields(
        "doctor",
        &serde_json::from_str(&doctor).unwrap(),
        &mut fields,
    );
    assert_offered(LAST_RELEASE, "json-fields.txt", &fields);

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
    let mut served = metrics(pipeline.producer()).await;
    served.extend(metrics(pipeline.consumer()).await);
    assert_offered(LAST_RELEASE, "metrics.txt", &served);
    pipeline.terminate().await;
}
