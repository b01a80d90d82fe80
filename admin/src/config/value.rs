//! The value of one key: from what was typed to a value of the key's kind.
//!
//! Owns what each kind takes and the words in which another value is refused. Knows one key at a
//! time.

use super::key::{ConfigKey, ConfigKeyKind};
use super::raw::RawValue;

/// A value of its key's kind.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ConfigValue {
    /// Of a text or a choice.
    Text(String),
    /// Of a list.
    List(Vec<String>),
    /// Of a flag.
    Flag(bool),
    /// Of a number, within the key's limits.
    Integer(i64),
}

/// The items of a list that is given as one text, in TOML or only with commas.
/// In the schema map, a quoted name may have commas.
pub(super) fn split_items(key: &str, text: &str) -> Vec<String> {
    if let Ok(items) = text
        .trim()
        .parse::<toml::Value>()
        .and_then(toml::Value::try_into)
    {
        return items;
    }
    // A shell removes the quotes of ["a","b"].
    let text = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .filter(|rest| !rest.contains(']'))
        .unwrap_or(text);
    let (has_quotes, mut is_quoted) = (key == "subscriber.schemas", false);
    let items = text.split(|character: char| {
        is_quoted ^= has_quotes && character == '"';
        character == ',' && !is_quoted
    });
    items.map(|item| item.trim().to_owned()).collect()
}

impl ConfigValue {
    /// Reads what was typed, or says what is wrong with it.
    pub(crate) fn read(key: &ConfigKey, raw: RawValue) -> Result<Self, String> {
        let name = key.name;
        match (key.kind, raw) {
            (_, RawValue::Text(text)) if text.trim().is_empty() => {
                Err(format!("key \"{name}\" is empty"))
            }
            (ConfigKeyKind::Text, RawValue::Text(text)) => Ok(Self::Text(text)),
            (ConfigKeyKind::List, RawValue::Text(text)) => {
                Self::items(name, split_items(name, &text))
            }
            (ConfigKeyKind::List, RawValue::List(items))
                if items.is_empty() && name == "conflicts.feedback_slots" =>
            {
                Ok(Self::List(items))
            }
            (ConfigKeyKind::List, RawValue::List(items)) => Self::items(name, items),
            (ConfigKeyKind::Flag | ConfigKeyKind::FlagOrAuto, RawValue::Flag(flag)) => {
                Ok(Self::Flag(flag))
            }
            (ConfigKeyKind::FlagOrAuto, RawValue::Text(text)) if text == "auto" => {
                Ok(Self::Text(text))
            }
            (kind @ (ConfigKeyKind::Flag | ConfigKeyKind::FlagOrAuto), RawValue::Text(text)) => {
                text.parse()
                    .map(Self::Flag)
                    .map_err(|_| format!("key \"{name}\" must be {}, not \"{text}\"", wanted(kind)))
            }
            (
                ConfigKeyKind::Integer { min, max },
                RawValue::Integer(text) | RawValue::Text(text),
            ) => Self::integer(key, min, max, &text),
            (ConfigKeyKind::IntegerOr { word, .. }, RawValue::Text(text)) if text == word => {
                Ok(Self::Text(text))
            }
            (
                ConfigKeyKind::IntegerOr { word, min, max },
                RawValue::Integer(text) | RawValue::Text(text),
            ) => Self::integer(key, min, max, &text)
                .map_err(|error| format!("{error}, or \"{word}\"")),
            (
                ConfigKeyKind::Duration | ConfigKeyKind::DurationOrZero,
                RawValue::Integer(text) | RawValue::Text(text),
            ) => {
                let wrong = || {
                    format!(
                        "key \"{name}\" must be {}, not \"{text}\"",
                        wanted(key.kind)
                    )
                };
                let is_allowed = |ms: &i64| *ms > 0 || key.kind == ConfigKeyKind::DurationOrZero;
                milliseconds(&text)
                    .filter(is_allowed)
                    .map(Self::Integer)
                    .ok_or_else(wrong)
            }
            (ConfigKeyKind::Choice(words), RawValue::Text(text)) => {
                if words.contains(&text.as_str()) {
                    return Ok(Self::Text(text));
                }
                Err(format!(
                    "key \"{name}\" must be {}, not \"{text}\"",
                    one_of(words)
                ))
            }
            (kind, raw) => Err(format!(
                "key \"{name}\" must be {}, not {}",
                wanted(kind),
                raw.word()
            )),
        }
    }

    fn items(name: &str, items: Vec<String>) -> Result<Self, String> {
        if items.is_empty() || items.iter().any(String::is_empty) {
            return Err(format!("key \"{name}\" has an empty item"));
        }
        Ok(Self::List(items))
    }

    fn integer(key: &ConfigKey, min: i64, max: i64, text: &str) -> Result<Self, String> {
        let name = key.name;
        let Ok(number) = text.trim().replace('_', "").parse::<i128>() else {
            return Err(format!(
                "key \"{name}\" must be a whole number, not \"{text}\""
            ));
        };
        match i64::try_from(number) {
            Ok(number) if (min..=max).contains(&number) => Ok(Self::Integer(number)),
            _ if min == max => Err(format!(
                "key \"{name}\" must be {min} in this version, not {text}"
            )),
            _ => {
                let unit = key.unit;
                Err(format!(
                    "key \"{name}\" must be between {min} and {max} {unit}, not {text}"
                ))
            }
        }
    }
}

fn milliseconds(text: &str) -> Option<i64> {
    const DAY_MS: i64 = 86_400_000;
    let text = text.trim();
    let number = text.trim_end_matches(|one: char| one.is_ascii_alphabetic());
    let unit_ms = match &text[number.len()..] {
        "" | "ms" => 1,
        "s" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "d" => DAY_MS,
        _ => return None,
    };
    let value = number.trim().parse::<i64>().ok()?.checked_mul(unit_ms)?;
    (0..=3_650 * DAY_MS).contains(&value).then_some(value)
}

fn one_of(words: &[&str]) -> String {
    match words {
        [] => String::new(),
        [word] => (*word).to_owned(),
        [most @ .., last] => format!("{} or {last}", most.join(", ")),
    }
}

fn wanted(kind: ConfigKeyKind) -> String {
    match kind {
        ConfigKeyKind::Text => "a string".to_owned(),
        ConfigKeyKind::List => "a string or a list of strings".to_owned(),
        ConfigKeyKind::Flag => "true or false".to_owned(),
        ConfigKeyKind::FlagOrAuto => "true, false or \"auto\"".to_owned(),
        ConfigKeyKind::Integer { .. } => "a whole number".to_owned(),
        ConfigKeyKind::IntegerOr { word, .. } => format!("a whole number or \"{word}\""),
        ConfigKeyKind::Duration => "a duration from 1ms to 3650d, in ms, s, min, h or d".to_owned(),
        ConfigKeyKind::DurationOrZero => format!("0, or {}", wanted(ConfigKeyKind::Duration)),
        ConfigKeyKind::Choice(words) => one_of(words),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::key::{self, KeyPresence};

    #[test]
    fn a_list_in_one_text_may_have_brackets() {
        for text in ["a, b", "[a,b]", r#"["a", 'b']"#] {
            assert_eq!(split_items("ddl.trusted_roles", text), ["a", "b"], "{text}");
        }
        assert_eq!(split_items("ddl.trusted_roles", "['a,b']"), ["a,b"]);
    }

    #[test]
    fn every_default_is_right() {
        for key in key::list_keys() {
            if let KeyPresence::Default(text) = key.presence {
                let value = ConfigValue::read(key, RawValue::Text(text.to_owned()));
                assert!(value.is_ok(), "{}: {value:?}", key.name);
            }
        }
    }

    #[test]
    fn kinds() {
        let check = |name: &str, raw: RawValue, expected: Result<ConfigValue, &str>| {
            let key = key::find(name).expect("there is such a key");
            assert_eq!(ConfigValue::read(key, raw), expected.map_err(str::to_owned));
        };
        let text = |text: &str| RawValue::Text(text.to_owned());
        let list = |items: &[&str]| {
            items
                .iter()
                .map(|item| (*item).to_owned())
                .collect::<Vec<_>>()
        };
        let two = Ok(ConfigValue::List(list(&["a", "b"])));
        check("publisher.publication", text("a, b"), two);
        check(
            "publisher.publication",
            RawValue::List(list(&["a,b"])),
            Ok(ConfigValue::List(list(&["a,b"]))),
        );
        check(
            "consumer.group",
            RawValue::Integer("7".to_owned()),
            Ok(ConfigValue::Integer(7)),
        );
        check(
            "consumer.group",
            text("1_000"),
            Ok(ConfigValue::Integer(1_000)),
        );
        check(
            "consumer.group",
            RawValue::Flag(true),
            Err("key \"consumer.group\" must be a whole number, not true or false"),
        );
        check(
            "publisher.failover",
            RawValue::Flag(true),
            Ok(ConfigValue::Flag(true)),
        );
        check(
            "consumer.workers",
            text("65"),
            Err("key \"consumer.workers\" must be between 1 and 64 sessions, not 65, or \"auto\""),
        );
        let auto = Ok(ConfigValue::Text("auto".to_owned()));
        check("consumer.workers", text("auto"), auto);
        let auto = Ok(ConfigValue::Text("auto".to_owned()));
        check("publisher.failover", text("auto"), auto);
        check(
            "consumer.workers",
            RawValue::Flag(true),
            Err("key \"consumer.workers\" must be a whole number or \"auto\", not true or false"),
        );
    }
}
