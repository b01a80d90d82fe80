//! Reads `[conflicts]` and its per-table overrides.

use std::collections::BTreeMap;
use std::time::Duration;

use walbraid_schemas::sql::pattern::Pattern;
use walbraid_subscriber::config::{ConflictType, Conflicts, Resolution, Rules};

use super::ConfigValidator;
use crate::config::key;

pub(super) fn settings(check: &mut ConfigValidator) -> Conflicts {
    let mut settings = Conflicts {
        rules: rules(check, "conflicts", Rules::default()),
        tables: Vec::new(),
        feedback_slots: check.list("conflicts.feedback_slots"),
        max_retention: Duration::from_millis(check.number("conflicts.max_retention")),
        max_clock_skew: Duration::from_millis(check.number("conflicts.max_clock_skew")),
        log_retention: Duration::from_millis(check.number("conflicts.log_retention")),
        log_rows_max: check.number("conflicts.log_rows_max"),
    };
    let overrides = check.entries.keys();
    let patterns: BTreeMap<String, String> = overrides
        .filter_map(|name| Some((key::table_override(name)?.0.to_owned(), name.clone())))
        .collect();
    let mut patterns = Vec::from_iter(patterns);
    // An exact name overrides a pattern, and a longer pattern overrides a shorter one.
    patterns.sort_by_key(|(text, _)| (!text.contains(['*', '?']), text.len()));
    for (text, name) in patterns {
        let rules = rules(check, &format!("conflicts.tables.{text}"), settings.rules);
        match Pattern::of_tables(&text) {
            Ok(pattern) => settings.tables.push((pattern, rules)),
            Err(error) => {
                let message = format!("key \"{name}\" has invalid pattern '{text}': {error}");
                check.refuse(Some(&name), message, Some("Write schema.table."));
            }
        }
    }
    settings
}

/// The rules set in one section, which override `general`.
fn rules(check: &mut ConfigValidator, section: &str, general: Rules) -> Rules {
    let mut rules = Rules::default();
    for conflict in ConflictType::ALL {
        let name = check.text(&format!("{section}.{}", conflict.name()));
        if let Some(resolution) = Resolution::named(&name) {
            rules.choose(*conflict, resolution);
        }
    }
    let policy = check.optional(&format!("{section}.policy"));
    rules.converges = policy.map(|policy| policy == "last_update_wins");
    let track = format!("{section}.track_deletes");
    rules.track_deletes = check.given(&track).then(|| check.flag(&track));
    let effective = general.overridden_by(&rules);
    if effective.is_convergent() && !effective.tracks_deletes() {
        let message = format!("policy \"last_update_wins\" needs \"{track}\" to be true");
        check.refuse(
            Some(&track),
            message,
            Some("Otherwise deleted rows would come back."),
        );
    }
    rules
}
