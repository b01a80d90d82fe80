//! Collects what the current build offers, in the form of the pinned lists, and compares the two.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use walbraid_tests::bed::Pipeline;
use walbraid_tests::process::Process;

use crate::Release;

/// The entries of a release's list that are not offered.
pub(crate) fn missing(release: Release, list: &str, offered: &BTreeSet<String>) -> Vec<String> {
    let pinned = release.read(list);
    assert!(!pinned.is_empty(), "{list} is empty");
    let lines = pinned.lines().filter(|line| !offered.contains(*line));
    lines.map(str::to_owned).collect()
}

/// With `WALBRAID_OFFERED_DIR`, also writes what is offered there, to pin the next release.
pub(crate) fn assert_offered(release: Release, list: &str, offered: &BTreeSet<String>) {
    if let Some(folder) = std::env::var_os("WALBRAID_OFFERED_DIR") {
        let folder = Path::new(&folder).join(release.0);
        let text = String::from_iter(offered.iter().flat_map(|line| [line, "\n"]));
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join(list), text).unwrap();
    }
    let missing = missing(release, list, offered);
    assert!(
        missing.is_empty(),
        "entries of {}/{list} are gone: {missing:#?}",
        release.0
    );
}

pub(crate) fn add_fields(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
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

/// Fails unless a command's report has the fields of the fixture's list.
pub(crate) fn assert_fields(fixture: Release, command: &str, report: &Value) {
    let mut fields = BTreeSet::new();
    add_fields(command, report, &mut fields);
    assert_offered(fixture, &format!("{command}-json-fields.txt"), &fields);
}

pub(crate) async fn json(pipeline: &Pipeline, arguments: &[&str]) -> Value {
    let outcome = pipeline.run(&[arguments, &["--json"]].concat()).await;
    serde_json::from_str(&outcome.expect(0).stdout).unwrap()
}

/// Requests a route from a process that listens on 127.0.0.2, and fails unless it is served.
pub(crate) async fn get(process: &Process, route: &str) -> reqwest::Response {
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
    let response = client.get(format!("http://127.0.0.2:{port}{route}")).send();
    response.await.unwrap().error_for_status().unwrap()
}

/// Fails unless the process serves each route of the list with its content type.
pub(crate) async fn assert_routes(release: Release, list: &str, process: &Process) {
    let mut served = BTreeSet::new();
    for line in release.read(list).lines() {
        let (route, _) = line.split_once(' ').unwrap();
        let response = get(process, route).await;
        let content_type = response.headers()["content-type"].to_str().unwrap();
        served.insert(format!("{route} {content_type}"));
    }
    assert_offered(release, list, &served);
}

async fn text(process: &Process, route: &str) -> String {
    get(process, route).await.text().await.unwrap()
}

/// Each metric that the process serves, as `NAME TYPE` and as `NAME TYPE {LABEL,…}`.
pub(crate) async fn metrics(process: &Process) -> BTreeSet<String> {
    assert_eq!(text(process, "/health").await, "ok\n");
    let text = text(process, "/metrics").await;
    let (mut served, mut metric) = (BTreeSet::new(), "");
    for line in text.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            metric = name_and_type;
            served.insert(metric.to_owned());
        } else if !line.starts_with('#') {
            served.insert(format!("{metric} {{{}}}", label_names(line).join(",")));
        }
    }
    served
}

/// The sorted labels of a sample, without the bucket label of a histogram.
fn label_names(sample: &str) -> Vec<&str> {
    let labels = sample.split_once('{').map_or("", |(_, labels)| labels);
    let pairs = labels
        .split("\",")
        .filter_map(|pair| pair.split_once("=\""));
    let mut names = Vec::from_iter(pairs.map(|(name, _)| name).filter(|name| *name != "le"));
    names.sort_unstable();
    names
}
