//! A configuration file for walbraid, as a user would write it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

/// What a file has for the keys that its test does not set. Most tests change the subscriber,
/// migrate both servers or wait for an exit, so each turns on only the features that it is about.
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
    has_defaults: bool,
    has_export_defaults: bool,
}

impl Config {
    /// A file with nothing but the name of a stream.
    pub fn new(stream: &str) -> Self {
        Self {
            stream: stream.to_owned(),
            ..Self::default()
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

    /// Leaves all keys that the test does not set to walbraid's defaults.
    pub fn keep_defaults(&mut self) -> &mut Self {
        self.has_defaults = true;
        self
    }

    /// Leaves the keys of the export that the test does not set to walbraid's defaults.
    pub fn keep_export_defaults(&mut self) -> &mut Self {
        self.has_export_defaults = true;
        self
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

    /// Writes the file. The features that it does not turn on are off.
    pub fn write(&self, path: &Path) {
        let mut text = format!("stream = {:?}\n", self.stream);
        let mut sections = self.sections.clone();
        for (section, key, value) in BARE_STREAM.into_iter().filter(|_| !self.has_defaults) {
            // Any key of that section would add an export.
            if section != "export" || sections.contains_key(section) && !self.has_export_defaults {
                let keys = sections.entry(section.to_owned()).or_default();
                keys.entry(key.to_owned()).or_insert(format!("{value:?}"));
            }
        }
        for (section, keys) in &sections {
            writeln!(text, "\n[{section}]").unwrap();
            for (key, value) in keys {
                writeln!(text, "{key:?} = {value}").unwrap();
            }
        }
        std::fs::write(path, text).unwrap();
    }
}
