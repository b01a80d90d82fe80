//! Repeats the commands and queries of a fixture's `transcript.txt`, and compares their results
//! with the release's. `72e94695/README.md` describes the form.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use walbraid_tests::bed::Bed;
use walbraid_tests::process::run;

use crate::Release;
use crate::offered::{add_fields, missing};

/// Reports all differences together. `folder` has the configuration files.
pub(crate) async fn assert_transcript(fixture: Release, bed: &Bed, folder: &Path) {
    let mut differences = Vec::new();
    let mut fields = BTreeSet::new();
    let mut report = Value::Null;
    let mut output = String::new();
    for line in fixture.read("transcript.txt").lines() {
        let (step, expected) = line.rsplit_once(" => ").unwrap();
        let (subject, rest) = step.trim_start().split_once(' ').unwrap();
        let found = match subject {
            "publisher" => bed.publisher().await.value(rest).await,
            "subscriber" => bed.subscriber().await.value(rest).await,
            "json" => (report.pointer(rest)).map_or("absent".to_owned(), Value::to_string),
            "logged" => output.contains(rest).to_string(),
            "exists" => folder.join(rest).exists().to_string(),
            "lines" => {
                let text = std::fs::read_to_string(folder.join(rest)).unwrap();
                format!("{:?}", Vec::from_iter(text.lines()))
            }
            file => {
                let arguments = Vec::from_iter(rest.split(' '));
                let outcome = run(&folder.join(file), &arguments).await;
                report = outcome.stdout.parse().unwrap_or_default();
                add_fields(arguments[0], &report, &mut fields);
                output = outcome.stdout + &outcome.stderr;
                outcome.code.to_string()
            }
        };
        if found != expected {
            differences.push(format!("{line}, but is {found}, after:\n{output}"));
        }
    }
    let gone = missing(fixture, "json-fields.txt", &fields);
    differences.extend(gone.iter().map(|field| format!("field {field} is gone")));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
