//! A configuration file for walbraid, as a user would write it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

/// The features that are on by default, each as its section, its key and the value that turns it
/// off. A test has them all, unless it names those that it turns off.
pub const BARE_STREAM: [(&str, &str, &str); 14] = [
    ("publisher", "streaming", "off"),
    ("publisher", "failover", "false"),
    ("publisher", "keyless_tables", "refuse"),
    ("kafka", "retention_ms", "-1"),
    ("snapshot", "mode", "never"),
    ("ddl", "mode", "off"),
    ("ddl", "grants", "report"),
    ("sequences", "mode", "off"),
    ("consumer", "scrub_percent", "0"),
    ("consumer", "on_error", "exit"),
    ("export", "on_error", "exit"),
    ("export", "on_rewrite", "mark"),
    ("export", "positions", "commit"),
    ("export", "whole_rows", "false"),
];

/// Sections with their keys; a value is written as it stands, in TOML.
#[derive(Clone, Debug, Default)]
pub struct Config {
    stream: String,
    sections: BTreeMap<String, BTreeMap<String, String>>,
    /// Indexes into [`BARE_STREAM`].
    turned_off: BTreeSet<usize>,
}

impl Config {
    /// A file with nothing but the name of a stream.
    pub fn new(stream: &str) -> Self {
        Self {
            stream: stream.to_owned(),
            ..Self::default()
        }
    }

    /// The same file for another stream.
    pub(crate) fn for_stream(&self, stream: &str) -> Self {
        Self {
            stream: stream.to_owned(),
            ..self.clone()
        }
    }

    /// Sets a key to a text.
    pub fn text(&mut self, section: &str, key: &str, value: &str) -> &mut Self {
        self.raw(section, key, format!("{value:?}"))
    }

    /// Sets a key to a number or a flag.
    pub fn set(&mut self, section: &str, key: &str, value: impl ToString) -> &mut Self {
        self.raw(section, key, value.to_string())
    }

    /// Removes a section with all its keys.
    pub fn remove_section(&mut self, section: &str) -> &mut Self {
        self.sections.remove(section);
        self
    }

    /// Turns off the features of these keys, such as `ddl.mode`, unless the test sets the key.
    pub fn without(mut self, keys: &[&str]) -> Self {
        for name in keys {
            let is_named = |&(section, key, _): &_| *name == format!("{section}.{key}");
            let index = BARE_STREAM.iter().position(is_named);
            self.turned_off.insert(index.expect("a key of BARE_STREAM"));
        }
        self
    }

    /// Turns off every feature whose key the test does not set.
    pub fn bare(mut self) -> Self {
        self.turned_off.extend(0..BARE_STREAM.len());
        self
    }

    /// The same, except for the features of the export.
    pub(crate) fn bare_stream(mut self) -> Self {
        let all = 0..BARE_STREAM.len();
        self.turned_off
            .extend(all.filter(|&index| BARE_STREAM[index].0 != "export"));
        self
    }

    /// The name of the stream.
    pub(crate) fn stream(&self) -> &str {
        &self.stream
    }

    /// Whether the file has a subscriber, and leaves `snapshot.mode` to its default.
    pub(crate) fn has_default_copy(&self) -> bool {
        let sections = self.list_sections();
        let has_mode = sections
            .get("snapshot")
            .is_some_and(|keys| keys.contains_key("mode"));
        sections.contains_key("subscriber") && !has_mode
    }

    /// The value of a key that was set to a text without special characters.
    pub(crate) fn read_text(&self, section: &str, key: &str) -> &str {
        self.sections[section][key].trim_matches('"')
    }

    fn raw(&mut self, section: &str, key: &str, value: String) -> &mut Self {
        self.sections
            .entry(section.to_owned())
            .or_default()
            .insert(key.to_owned(), value);
        self
    }

    /// The keys that the test has set, and those that turn features off.
    fn list_sections(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let mut sections = self.sections.clone();
        for (section, key, value) in self.turned_off.iter().map(|&index| BARE_STREAM[index]) {
            // Any key of that section would add an export.
            if section != "export" || sections.contains_key(section) {
                let keys = sections.entry(section.to_owned()).or_default();
                keys.entry(key.to_owned()).or_insert(format!("{value:?}"));
            }
        }
        sections
    }

    /// Writes the file.
    pub fn write(&self, path: &Path) {
        let mut text = format!("stream = {:?}\n", self.stream);
        for (section, keys) in &self.list_sections() {
            writeln!(text, "\n[{section}]").unwrap();
            for (key, value) in keys {
                writeln!(text, "{key:?} = {value}").unwrap();
            }
        }
        std::fs::write(path, text).unwrap();
    }
}
