//! Repeats the commands and queries of a fixture's `transcript.txt`, and compares their results
//! with the release's. The READMEs of 0.4.0 and later releases describe the form.

use std::collections::BTreeSet;
use std::path::Path;

use rdkafka::Message;
use serde_json::{Value, json};
use walbraid_tests::bed::Bed;
use walbraid_tests::committed::CommittedReader;
use walbraid_tests::process::{Process, run, signal_process};
use walbraid_tests::wait::{PATIENCE, until};

use crate::Release;
use crate::offered::{add_fields, missing};
use crate::restore::{side_topic, upgrade_schemas};

/// Starts `FILE.toml ARGUMENTS`. It may warn, because a restored publisher's tables have new OIDs.
fn start_process(folder: &Path, command: &str) -> Process {
    let (file, arguments) = command.split_once(' ').unwrap();
    let arguments = Vec::from_iter(arguments.split(' '));
    let mut process = Process::start(&folder.join(file), &arguments);
    process.expect_in_log("WARN");
    process
}

/// Returns the exit code.
async fn end_process(mut process: Process, manner: &str) -> i32 {
    match manner {
        "terminated" => signal_process(process.pid(), "TERM"),
        other => assert_eq!(other, "ended"),
    }
    process.end().await
}

/// The key and the value of the JSON event at `SUFFIX NUMBER`, as an array.
async fn read_event(bed: &Bed, place: &str) -> Option<Value> {
    let (suffix, number) = place.split_once(' ').unwrap();
    let collect = |all: &mut Vec<_>, record| {
        all.push(record);
        true
    };
    let reader = CommittedReader::open(&side_topic(&bed.topic, suffix));
    let records = reader.read(Vec::new(), collect).await;
    let record = records.get(number.parse::<usize>().unwrap())?;
    let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
    Some(json!([
        record.key().map(parse),
        record.payload().map(parse)
    ]))
}

/// An event without its source and its times.
async fn describe_event(bed: &Bed, place: &str) -> String {
    let Some(mut event) = read_event(bed, place).await else {
        return "absent".to_owned();
    };
    if let Value::Object(members) = &mut event[1] {
        members.retain(|name, _| name != "source" && !name.starts_with("ts_"));
    }
    event.to_string()
}

/// An event's `source.lsn` and `source.sequence`.
async fn describe_position(bed: &Bed, place: &str) -> String {
    let event = read_event(bed, place).await.unwrap_or_default();
    let source = &event[1]["source"];
    json!([source["lsn"], source["sequence"]]).to_string()
}

async fn wait_on_subscriber(bed: &Bed, condition: &str) {
    let subscriber = bed.subscriber().await;
    until(condition, PATIENCE, async || {
        subscriber.holds(condition).await.then_some(())
    })
    .await;
}

/// The order of a JSON object's members does not count.
fn is_same_result(found: &str, expected: &str) -> bool {
    let parse = |text: &str| text.parse::<Value>().ok();
    found == expected || parse(found).is_some_and(|found| Some(found) == parse(expected))
}

/// A command that only reads asks for `setup` on an outdated schema. The others upgrade it.
async fn upgrade_for_reader(bed: &Bed, arguments: &[&str]) {
    let readers = ["check", "doctor", "status", "wait"];
    if readers.contains(&arguments[0]) || arguments.contains(&"--check") {
        upgrade_schemas(bed).await;
    }
}

/// Reports all differences together. `folder` has the configuration files.
pub(crate) async fn assert_transcript(fixture: Release, bed: &Bed, folder: &Path) {
    let mut differences = Vec::new();
    let mut fields = BTreeSet::new();
    let mut report = Value::Null;
    let mut output = String::new();
    let mut process = None;
    for line in fixture.read("transcript.txt").lines() {
        let (step, expected) = line.rsplit_once(" => ").unwrap();
        // Since 0.8.0, `consume` exits with 0 after every switch.
        let is_changed = fixture.0 == "0.4.0/switched" && step == "walbraid.toml consume";
        let expected = if is_changed { "0" } else { expected };
        let (subject, rest) = step.trim_start().split_once(' ').unwrap();
        let found = match subject {
            "publisher" => bed.publisher().await.value(rest).await,
            "subscriber" => bed.subscriber().await.value(rest).await,
            "json" => (report.pointer(rest)).map_or("absent".to_owned(), Value::to_string),
            "logged" => output.contains(rest).to_string(),
            "exists" => folder.join(rest).exists().to_string(),
            "event" => describe_event(bed, rest).await,
            "position" => describe_position(bed, rest).await,
            "until" => {
                wait_on_subscriber(bed, rest).await;
                "reached".to_owned()
            }
            "start" => {
                process = Some(start_process(folder, rest));
                "started".to_owned()
            }
            "process" => end_process(process.take().unwrap(), rest).await.to_string(),
            "lines" => {
                let text = std::fs::read_to_string(folder.join(rest)).unwrap();
                format!("{:?}", Vec::from_iter(text.lines()))
            }
            file => {
                let arguments = Vec::from_iter(rest.split(' '));
                upgrade_for_reader(bed, &arguments).await;
                let outcome = run(&folder.join(file), &arguments).await;
                report = outcome.stdout.parse().unwrap_or_default();
                add_fields(arguments[0], &report, &mut fields);
                output = outcome.stdout + &outcome.stderr;
                outcome.code.to_string()
            }
        };
        if !is_same_result(&found, expected) {
            differences.push(format!("{line}, but is {found}, after:\n{output}"));
        }
    }
    let gone = missing(fixture, "json-fields.txt", &fields);
    differences.extend(gone.iter().map(|field| format!("field {field} is gone")));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
