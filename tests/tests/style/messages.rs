//! Messages refer only to what an installed walbraid has: its commands and its embedded manual.

use std::collections::BTreeSet;
use std::process::Command;

use walbraid_tests::workspace::{root, walbraid};

use crate::text::{check, require_paths, texts};

/// The words that follow `walbraid help` up to the closing quote, wherever `text` has them.
fn help_arguments(text: &str) -> Vec<String> {
    let is_name =
        |one: char| one.is_ascii_lowercase() || one.is_ascii_digit() || "-_".contains(one);
    let arguments = |rest: &str| {
        let end = rest.find(|one| !is_name(one) && one != ' ')?;
        let is_quoted = rest[end..].starts_with(['"', '\\', '`', ')']);
        let count = if is_quoted { usize::MAX } else { 1 };
        let words = Vec::from_iter(rest[..end].split_whitespace().take(count));
        (!words.is_empty()).then(|| words.join(" "))
    };
    Vec::from_iter(text.split("walbraid help ").skip(1).filter_map(arguments))
}

/// The product's sources without comments and unit tests, with continued strings joined.
pub(crate) fn product_sources() -> Vec<(String, String)> {
    let is_product = |path: &str| path.contains("/src/") && !path.contains("tests");
    let code = |text: &str| {
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = text.lines().map(str::trim_start);
        let lines = lines.filter(|line| !line.starts_with("//"));
        Vec::from_iter(lines).join("\n").replace("\\\n", "")
    };
    let sources = texts().into_iter().filter(|(path, _)| is_product(path));
    sources.map(|(path, text)| (path, code(&text))).collect()
}

fn help(arguments: &str) -> Option<String> {
    let mut command = Command::new(walbraid());
    let output = command.arg("help").args(arguments.split(' ')).output();
    let output = output.unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    output.status.success().then_some(text)
}

#[test]
fn messages_name_no_path_in_the_checkout() {
    const PATHS: [&str; 4] = ["docs/", "compose/", "bin/demo", "bin/stack"];
    const EMBEDS_PAGES: &str = "cli/src/command/manual/page.rs";
    require_paths(PATHS.into_iter().chain([EMBEDS_PAGES]));
    let is_path = |line: &&str| {
        let names_page = line
            .split(".md")
            .skip(1)
            .any(|rest| !rest.starts_with(|one: char| one.is_alphanumeric() || one == '_'));
        names_page || PATHS.iter().any(|path| line.contains(path))
    };
    let mut findings = Vec::new();
    for (path, text) in product_sources() {
        if path != EMBEDS_PAGES {
            let lines = text.lines().filter(is_path);
            findings.extend(lines.map(|line| format!("{path}: {line}")));
        }
    }
    check("paths that an installed walbraid lacks", &findings);
}

#[test]
fn messages_and_pages_refer_to_help_that_exists() {
    let mut texts = product_sources();
    let index = help("manual").unwrap();
    let rows = index.lines().filter_map(|line| line.strip_prefix("  "));
    for page in rows.filter_map(|row| row.split(' ').next()) {
        texts.push((page.to_owned(), help(page).unwrap()));
    }
    let (mut tried, mut findings) = (BTreeSet::new(), Vec::new());
    for (place, text) in texts {
        for arguments in help_arguments(&text) {
            if tried.insert(arguments.clone()) && help(&arguments).is_none() {
                findings.push(format!("{place}: walbraid help {arguments}"));
            }
        }
    }
    assert!(tried.contains("formats topics"), "{tried:?}");
    check("help that does not exist", &findings);
}

#[test]
fn help_prints_every_page_for_users() {
    let mut findings = Vec::new();
    for folder in ["start", "guides", "operations", "reference"] {
        for entry in root().join("docs").join(folder).read_dir().unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let Some(stem) = name.strip_suffix(".md") else {
                continue;
            };
            let is_page = |name: &str| help(name).is_some_and(|text| text.starts_with("# "));
            if !is_page(stem) && !is_page(&format!("{stem}-guide")) {
                findings.push(name);
            }
        }
    }
    check("pages that are not embedded", &findings);
}
