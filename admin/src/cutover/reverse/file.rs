//! The configuration file of the reverse stream.
//!
//! Its first line shows that a cutover wrote it. No other file is ever changed or removed, and a
//! file that someone has edited is never replaced.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use uuid::Uuid;
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::config::Config;
use crate::init::request::SqlRequest;
use crate::text::{printable, shell_word};

const HEADER: &str = "# Written by walbraid cutover --reverse.\n";

const SWITCH_COMMAND: &str = "cutover.switch_command";
const OMITTED_COMMAND: &str = "\
# \"cutover.switch_command\" is left out: it would point the clients at this stream's publisher.
# To switch back, set a command that uses TARGET_HOST, TARGET_PORT or TARGET_DBNAME.\n";

const EXPORT_SECTION: &str = "\n[export]\n";
const EXPORT_START: &str = "start_lsn = ";

/// The file, which need not exist.
pub(super) struct ReverseFile {
    pub(super) path: PathBuf,
    /// The absolute path of the forward stream's file.
    pub(super) forward_path: Option<PathBuf>,
    text: String,
    /// One note for each password that the file omits.
    pub(super) notes: Vec<String>,
    /// Whether the file of an earlier round trip, with the same settings, was there at first.
    pub(super) replaces_earlier: bool,
}

impl ReverseFile {
    /// `config_file` is the file of the `forward` stream.
    pub(super) fn new(
        path: PathBuf,
        config_file: &Path,
        (forward, reverse): (&Config, &Config),
    ) -> Self {
        let request = SqlRequest {
            reverse_of: locate_config(config_file),
            ..SqlRequest::default()
        };
        let mut text = format!("{HEADER}{}\n", request.to_comment());
        let has_command = |config: &Config| config.given.get(SWITCH_COMMAND).is_some();
        if has_command(forward) && !has_command(reverse) {
            text += OMITTED_COMMAND;
        }
        let mut keys = reverse.given.clone();
        let mut notes = Vec::new();
        for (source, side, connect) in [
            (
                "subscriber.url",
                "publisher",
                &reverse.producer.publisher.connect,
            ),
            (
                "publisher.url",
                "subscriber",
                &reverse.consumer.subscriber.connect,
            ),
        ] {
            if forward.given.is_from_environment(source)
                && let Some(url) = connect.omit_password()
            {
                keys.set(&format!("{side}.url"), url);
                let note = format!(
                    "the reverse stream's file lacks the password for {}, which came from the \
                     environment. Put it into ~/.pgpass, or set WALBRAID_{}_URL to that server's \
                     whole URL.",
                    printable(&connect.name_database()),
                    side.to_uppercase()
                );
                text.extend(["# Note: ", &note, "\n"]);
                notes.push(note);
            }
        }
        text += &keys.to_toml();
        let found = read_regular(&path);
        let replaces_earlier = found.is_some_and(|found| is_unedited(&found, &text));
        Self {
            path,
            forward_path: request.reverse_of,
            text,
            notes,
            replaces_earlier,
        }
    }

    /// The default path, beside the stream's own file. `None` if the configuration is not a file.
    pub(super) fn choose_path(config_file: &Path) -> Option<PathBuf> {
        locate_config(config_file).map(|_| config_file.with_extension("reverse.toml"))
    }

    /// The path as a word of a shell command.
    pub(super) fn quote_path(&self) -> String {
        shell_word(&self.path.to_string_lossy())
    }

    pub(super) fn exists(&self) -> bool {
        self.path.symlink_metadata().is_ok()
    }

    pub(super) fn create(&self) -> Result<(), Stop> {
        if self.replaces_earlier {
            self.remove();
        }
        write_new(&self.path, &self.text).map_err(|error| {
            self.describe_error(&error)
                .hint("Name another file with --reverse=FILE.")
        })
    }

    /// Writes the file again if it is gone, and gives it the export's start, with which an export
    /// continues topics that have events.
    pub(super) fn complete(&self, export_start: Option<Lsn>) -> Result<(), Stop> {
        let found = read_regular(&self.path).filter(|text| text.starts_with(HEADER));
        if found.is_none() && self.exists() {
            let message = format!("file \"{}\" has been replaced", self.path.display());
            return Err(Stop::new(StopKind::Usage, message)
                .hint("Move it away, and repeat the command, which writes the file again."));
        }
        let text = add_export_start(found.as_ref().unwrap_or(&self.text), export_start);
        if found.as_ref() == Some(&text) {
            return Ok(());
        }
        let draft = self.path.with_extension(Uuid::new_v4().to_string());
        let written = write_new(&draft, &text).and_then(|()| fs::rename(&draft, &self.path));
        written.map_err(|error| {
            let _ = fs::remove_file(&draft);
            self.describe_error(&error)
        })
    }

    /// Returns whether it removed the file. An empty one is from a run that was killed.
    pub(super) fn remove(&self) -> bool {
        let is_ours = |text: String| text.is_empty() || text.starts_with(HEADER);
        read_regular(&self.path).is_some_and(is_ours) && fs::remove_file(&self.path).is_ok()
    }

    fn describe_error(&self, error: &io::Error) -> Stop {
        let message = format!("cannot write \"{}\": {error}", self.path.display());
        Stop::new(StopKind::Usage, message)
    }
}

/// The absolute path of a configuration, if it is a file that a comment can name.
fn locate_config(config_file: &Path) -> Option<PathBuf> {
    let path = fs::canonicalize(config_file).ok();
    path.filter(|path| path.is_file() && path.to_str().is_some())
}

fn is_unedited(found: &str, written: &str) -> bool {
    let lines = found.lines().filter(|line| !line.starts_with(EXPORT_START));
    lines.eq(written.lines())
}

/// Keeps whatever a user has added to the text.
fn add_export_start(text: &str, start: Option<Lsn>) -> String {
    match start {
        Some(start) if !text.lines().any(|line| line.starts_with(EXPORT_START)) => {
            let section = format!("{EXPORT_SECTION}{EXPORT_START}\"{start}\"\n");
            text.replacen(EXPORT_SECTION, &section, 1)
        }
        _ => text.to_owned(),
    }
}

/// Does not follow a link, and does not open a device or a pipe.
fn read_regular(path: &Path) -> Option<String> {
    let is_regular = path.symlink_metadata().is_ok_and(|found| found.is_file());
    is_regular.then(|| fs::read_to_string(path).ok())?
}

fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_export_gets_its_start_once_and_that_is_no_edit() {
        let written = "stream = \"a\"\n\n[export]\nsnapshot = \"never\"\n";
        let completed = add_export_start(written, Some(Lsn(0x10)));
        let keys: toml::Table = completed.parse().unwrap();
        assert_eq!(keys["export"]["start_lsn"].as_str(), Some("0/10"));
        assert_eq!(add_export_start(&completed, Some(Lsn(0x20))), completed);
        assert_eq!(add_export_start(written, None), written);
        assert!(is_unedited(&completed, written));
        assert!(!is_unedited(&format!("{completed}# mine\n"), written));
    }

    #[test]
    fn only_a_file_that_a_cutover_wrote_is_changed_or_removed() {
        let file = ReverseFile {
            forward_path: None,
            notes: Vec::new(),
            path: std::env::temp_dir().join(format!("{}.toml", Uuid::new_v4())),
            text: format!("{HEADER}{EXPORT_SECTION}"),
            replaces_earlier: false,
        };
        fs::write(&file.path, "mine").unwrap();
        assert!(file.create().is_err() && file.complete(None).is_err() && !file.remove());
        assert_eq!(fs::read_to_string(&file.path).unwrap(), "mine");
        fs::remove_file(&file.path).unwrap();
        file.complete(Some(Lsn(1))).unwrap();
        assert!(read_regular(&file.path).unwrap().contains(EXPORT_START));
        assert!(file.remove() && !file.exists() && !file.remove());
    }
}
