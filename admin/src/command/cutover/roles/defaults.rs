//! Compares the settings that a new session gets from its server, if they change results.

use std::collections::BTreeMap;

use serde::Deserialize;
use tokio_postgres::Row;
use walbraid_schemas::sql::quote::{identifier, literal};
use walbraid_schemas::{Stop, StopKind};

use super::{RemedyStep, RoleDifference};
use crate::config::Config;
use crate::servers::session;

/// It runs under the database's own search path.
const DEFAULTS: &str = "
SELECT pg_catalog.json_object_agg(name,
    pg_catalog.json_build_object('value', setting, 'source', source))::pg_catalog.text AS settings
FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.=) ANY ('{
    TimeZone, timezone_abbreviations, DateStyle, IntervalStyle, lc_monetary, lc_numeric, lc_time,
    search_path, default_text_search_config, default_transaction_isolation, extra_float_digits,
    standard_conforming_strings, bytea_output, array_nulls, transform_null_equals, xmlbinary,
    xmloption}')";

#[derive(Deserialize)]
struct SessionDefault {
    value: String,
    source: String,
}

impl SessionDefault {
    /// walbraid's own role or URL overrides the server's value.
    fn is_hidden(&self) -> bool {
        ["user", "database user", "client"].contains(&self.source.as_str())
    }
}

/// The result of comparing both databases.
#[derive(Default)]
pub(super) struct DefaultsComparison {
    pub(super) differences: Vec<RoleDifference>,
    /// The settings for which this comparison has the answer.
    pub(super) compared: Vec<String>,
    pub(super) notes: Vec<String>,
}

fn parse_defaults(row: &Row) -> Result<BTreeMap<String, SessionDefault>, Stop> {
    serde_json::from_str(row.get("settings"))
        .map_err(|error| Stop::new(StopKind::Internal, format!("unexpected settings: {error}")))
}

/// `database` is the subscriber's, as an SQL identifier.
pub(super) async fn compare(config: &Config, database: &str) -> Result<DefaultsComparison, Stop> {
    let wanted = parse_defaults(&session::query_publisher_defaults(config, DEFAULTS).await?)?;
    let present = parse_defaults(&session::query_subscriber_defaults(config, DEFAULTS).await?)?;
    let mut result = DefaultsComparison::default();
    for (name, source) in wanted {
        // With a map, the publisher's search path would be wrong.
        let is_mapped = name == "search_path" && !config.schema_map().is_empty();
        let Some(target) = present.get(&name).filter(|_| !is_mapped) else {
            continue;
        };
        if source.is_hidden() || target.is_hidden() {
            let note = format!(
                "the servers' {name} was not compared, because walbraid's role or \
                 URL sets its own"
            );
            result.notes.push(note);
            continue;
        }
        if normalize(&name, &source.value) != normalize(&name, &target.value) {
            // `settings` reports these with the database's other stored settings.
            if source.source == "database" && ["search_path", "TimeZone"].contains(&name.as_str()) {
                continue;
            }
            let value = spell_value(&name, &source.value);
            result.differences.push(RoleDifference {
                step: RemedyStep::Configure,
                name: name.clone(),
                problem: format!(
                    "sessions have {name} {} on the publisher, but {} on the subscriber",
                    literal(&source.value),
                    literal(&target.value)
                ),
                statement: Some(format!("ALTER DATABASE {database} SET {name} = {value}")),
            });
        }
        result.compared.push(name);
    }
    Ok(result)
}

/// The value for SET. A search path is a list, which a configuration file need not quote.
fn spell_value(name: &str, value: &str) -> String {
    if name != "search_path" {
        return literal(value);
    }
    let mut is_quoted = false;
    let items = value.split(|letter| {
        is_quoted ^= letter == '"';
        letter == ',' && !is_quoted
    });
    let spell = |item: &str| {
        let quoted = item
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'));
        let schema = quoted.map_or_else(
            || item.to_ascii_lowercase(),
            |one| one.replace("\"\"", "\""),
        );
        if schema.is_empty() {
            literal("")
        } else {
            identifier(&schema)
        }
    };
    Vec::from_iter(items.map(str::trim).map(spell)).join(", ")
}

/// Gives the common spellings of one value the same text.
fn normalize(name: &str, value: &str) -> String {
    let lower = value.to_ascii_lowercase();
    match name {
        "TimeZone" => match lower.trim_start_matches("etc/") {
            "gmt" | "uct" | "universal" | "zulu" | "utc" => "utc".to_owned(),
            _ => lower,
        },
        "lc_monetary" | "lc_numeric" | "lc_time" => match lower.replace('-', "").as_str() {
            "posix" | "c.utf8" => "c".to_owned(),
            other => other.to_owned(),
        },
        _ => spell_value(name, value),
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn any_search_path_becomes_a_list_of_quoted_names() {
        let words = ["\"", ",", " ", "a", "B", "é", ";", "'", "\\"];
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let text = String::from_iter((0..8).map(|_| words[random.random_range(0..9)]));
            let spelled = spell_value("search_path", &text);
            let unquoted = String::from_iter(spelled.split('"').step_by(2));
            assert_eq!(unquoted.replace("''", "").replace(", ", ""), "", "{text}");
            let path = format!("{0}, {0}", identifier(&text));
            assert_eq!(spell_value("search_path", &path), path);
        }
    }

    #[test]
    fn only_values_with_another_meaning_differ() {
        for (name, one, other, is_equal) in [
            ("TimeZone", "Etc/UTC", "GMT", true),
            ("TimeZone", "Asia/Tokyo", "UTC", false),
            ("TimeZone", "Etc/GMT+1", "GMT", false),
            ("lc_time", "en_US.utf8", "en_US.UTF-8", true),
            ("lc_time", "C.UTF-8", "POSIX", true),
            ("lc_monetary", "de_DE.utf8", "C", false),
            ("search_path", "$user,Public", "\"$user\", public", true),
            ("search_path", "\"a,b\"", "a,b", false),
            ("search_path", "\"\"", "", true),
            ("DateStyle", "ISO, DMY", "ISO, MDY", false),
        ] {
            assert_eq!(
                normalize(name, one) == normalize(name, other),
                is_equal,
                "{one}"
            );
        }
        assert_eq!(
            spell_value("search_path", r#"a;b, "C""d""#),
            r#""a;b", "C""d""#
        );
    }
}
