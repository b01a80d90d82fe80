//! Formats the findings of `walbraid check`.
//!
//! The text form prints many similar findings as one entry and shortens long lists. SQL is printed
//! on lines of its own, so that it can be pasted. The JSON form is never grouped or shortened.

use std::collections::HashMap;
use std::fmt::Write;

use serde_json::{Value, json};
use walbraid_admin::text::{printable, printable_sql};
use walbraid_schemas::Stop;
use walbraid_schemas::error::Reason;
use walbraid_schemas::error::finding::{Finding, Standing, Statement};

use super::hint::qualify_commands;

/// Up to this many similar findings are printed one by one.
const SEPARATE_MAX: usize = 3;
/// How many items of a list, or statements of an entry, are printed without `--verbose`.
const LISTED_MAX: usize = 10;
const INDENT: &str = "\n         ";
const SEE_ALL: &str = "\"walbraid check --verbose\" lists all";

/// The entries of the text report, in the order of their first findings.
pub(crate) fn entries(findings: &[Finding], verbose: bool) -> Vec<String> {
    let mut groups: Vec<Vec<&Finding>> = Vec::new();
    let mut places = HashMap::new();
    for finding in findings {
        let place = finding.group.as_ref().map_or(groups.len(), |group| {
            let key = (finding.level(), &group.subject, &group.summary);
            *places.entry(key).or_insert(groups.len())
        });
        match groups.get_mut(place) {
            Some(group) => group.push(finding),
            None => groups.push(vec![finding]),
        }
    }
    groups.iter().map(|group| entry(group, verbose)).collect()
}

/// The entries in at most `lines_max` lines. The last ones keep only their first line, or are
/// counted.
pub(crate) fn abridge(entries: Vec<String>, lines_max: usize) -> Vec<String> {
    let count_lines = |entry: &String| entry.lines().count();
    if entries.iter().map(count_lines).sum::<usize>() <= lines_max {
        return entries;
    }
    let listed = entries.len().min(lines_max.saturating_sub(1));
    let mut spare = lines_max.saturating_sub(listed + 1);
    let mut lines = Vec::new();
    for entry in &entries[..listed] {
        match spare.checked_sub(count_lines(entry).saturating_sub(1)) {
            Some(left) => {
                spare = left;
                lines.push(entry.clone());
            }
            None => lines.extend(entry.lines().next().map(str::to_owned)),
        }
    }
    lines.push(qualify_commands(&match entries.len() - listed {
        0 => format!("some details are left out; {SEE_ALL}"),
        more => format!("and {more} more; {SEE_ALL}"),
    }));
    lines
}

/// How many problems of a level the text reports. Findings that are printed as one count once.
pub(crate) fn count_printed(findings: &[Finding], level: &str) -> usize {
    let (mut ungrouped, mut sizes) = (0, HashMap::new());
    for finding in findings.iter().filter(|one| one.level() == level) {
        match &finding.group {
            Some(group) => *sizes.entry((&group.subject, &group.summary)).or_insert(0) += 1,
            None => ungrouped += 1,
        }
    }
    let printed = |size: usize| if size > SEPARATE_MAX { 1 } else { size };
    ungrouped + sizes.into_values().map(printed).sum::<usize>()
}

fn entry(group: &[&Finding], verbose: bool) -> String {
    let mut text = match summary(group) {
        Some(summary) if !verbose && group.len() > SEPARATE_MAX => summary,
        _ => {
            let texts: Vec<String> = group.iter().map(|one| single(one, verbose)).collect();
            texts.join("\n")
        }
    };
    text = qualify_commands(&text);
    let statements = Statement::merge(group.iter().flat_map(|one| &one.statements));
    if let (Some(first), false) = (group.first(), statements.is_empty()) {
        let server = first.subject.split(':').next().unwrap_or_default();
        let _ = write!(text, "{INDENT}-- Run on the {server}:");
    }
    let shown = if verbose { usize::MAX } else { LISTED_MAX };
    for statement in statements.iter().take(shown) {
        let _ = write!(text, "{INDENT}{}", printable_sql(statement));
    }
    if let more @ 1.. = statements.len().saturating_sub(shown) {
        let _ = write!(text, "{INDENT}-- and {more} more ({SEE_ALL})");
    }
    text
}

/// A single warning may itself end in a long list of names.
fn single(finding: &Finding, verbose: bool) -> String {
    let mut finding = finding.clone();
    if let (Standing::Warning(Reason { message, .. }), false) = (&mut finding.standing, verbose) {
        *message = list(&message.split(", ").collect::<Vec<_>>());
    }
    finding.subject = printable(&finding.subject);
    let (Standing::Good(message)
    | Standing::Warning(Reason { message, .. })
    | Standing::Error(Stop { message, .. })) = &mut finding.standing;
    *message = printable(message);
    finding.text()
}

/// The common problem and its objects, with the first finding as an example.
fn summary(group: &[&Finding]) -> Option<String> {
    let first = group.first()?;
    let common = first.group.as_ref()?;
    let members = group.iter().filter_map(|one| one.group.as_ref());
    let objects: Vec<&str> = members.map(|member| member.object.as_str()).collect();
    let (level, count) = (first.level(), objects.len());
    let (message, detail, hint) = first.parts();
    let mut text = format!(
        "{level:<7}  {}: {} ({count}): {}",
        common.subject,
        common.summary,
        printable(&list(&objects))
    );
    let message = printable(message);
    for (label, part) in [
        ("FIRST", Some(&*message)),
        ("DETAIL", detail),
        ("HINT", hint),
    ] {
        if let Some(part) = part {
            let _ = write!(text, "{INDENT}{label}:  {part}");
        }
    }
    Some(text)
}

fn list(items: &[&str]) -> String {
    match items.split_at(items.len().min(LISTED_MAX)) {
        (shown, []) => shown.join(", "),
        (shown, more) => format!("{} and {} more ({SEE_ALL})", shown.join(", "), more.len()),
    }
}

/// One finding as JSON. The field names are stable.
pub(crate) fn json(finding: &Finding) -> Value {
    let (message, detail, hint) = finding.parts();
    let mut value =
        json!({ "subject": finding.subject, "standing": finding.level(), "message": message });
    if !matches!(finding.standing, Standing::Good(_)) {
        value["detail"] = json!(detail);
        value["hint"] = json!(hint.map(qualify_commands));
        value["sql"] = json!(Statement::merge(&finding.statements));
    }
    if let Some(stop) = finding.stop() {
        value["stop"] = json!(stop.kind.name());
        value["exit_code"] = json!(stop.exit_code());
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(tables: usize, verbose: bool) -> String {
        let of_table = |number| {
            let table = format!("t{number}");
            let finding = |problem| {
                Finding::warning(
                    "subscriber: table",
                    format!("{table} is {problem}"),
                    "Fix it.",
                )
                .grouped("subscriber: tables", problem, &table)
            };
            [
                finding("closed").sql_list("GRANT INSERT ON", &table, "TO r"),
                finding("unlogged").sql(format!("ALTER TABLE {table} SET LOGGED")),
            ]
        };
        let findings: Vec<Finding> = (1..=tables).flat_map(of_table).collect();
        entries(&findings, verbose).join("\n")
    }

    #[test]
    fn a_few_findings_are_printed_separately_with_their_sql_merged() {
        let text = report(2, false);
        assert!(text.contains("t2 is closed"), "{text}");
        assert!(text.contains("  GRANT INSERT ON t1, t2 TO r;\n"), "{text}");
    }

    #[test]
    fn the_report_does_not_grow_with_the_number_of_tables() {
        let text = report(327, false);
        assert_eq!(text.lines().count(), report(20, false).lines().count());
        for part in [
            "closed (327): t1, t2",
            "t326, t327 TO r;",
            "-- and 317 more",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn an_abridged_report_fits_and_names_as_many_problems_as_it_can() {
        // The entries, the limit, and how many of the entries are named and whole.
        for (count, lines_max, named, whole) in
            [(3, 9, 3, 3), (3, 8, 3, 2), (5, 6, 5, 0), (50, 6, 5, 0)]
        {
            let entries = vec!["problem\ndetail\nhint".to_owned(); count];
            let text = abridge(entries, lines_max).join("\n");
            assert!(text.lines().count() <= lines_max, "{text}");
            let found = ["problem", "hint"].map(|word| text.matches(word).count());
            assert_eq!(found, [named, whole], "{text}");
            assert_eq!(text.contains("--verbose"), whole < count, "{text}");
        }
    }

    #[test]
    fn verbose_leaves_nothing_out() {
        let text = report(327, true);
        assert_eq!(text.matches("is unlogged").count(), 327);
        assert_eq!(text.matches("SET LOGGED;").count(), 327);
    }
}
