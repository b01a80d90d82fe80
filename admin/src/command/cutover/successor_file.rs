//! The configuration file of the reverse stream, or of a moved export.
//!
//! Its first line shows that a cutover wrote it. No other file is ever changed or removed, and a
//! file that someone has edited is never replaced.

use std::path::{Path, PathBuf};
use std::{fs, io};

use walbraid_schemas::{Stop, StopKind};

use crate::command::init::request::SqlRequest;
use crate::config::Config;
use crate::config::file::{create_file, replace_file};
use crate::text::printable;
use walbraid_schemas::process::shell::shell_word;

const REVERSE_HEADER: &str = "# Written by walbraid cutover --reverse.\n";
const MOVED_HEADER: &str = "# Written by walbraid cutover --move-export.\n";

const SWITCH_COMMAND: &str = "cutover.switch_command";
const OMITTED_COMMAND: &str = "\
# \"cutover.switch_command\" is left out: it would point the clients at this stream's publisher.
# To switch back, set a command that uses TARGET_HOST, TARGET_PORT or TARGET_DBNAME.\n";

/// The file, which need not exist.
pub(super) struct SuccessorFile {
    pub(super) path: PathBuf,
    /// The absolute path of the forward stream's file.
    pub(super) forward_path: Option<PathBuf>,
    text: String,
    header: &'static str,
    /// Notes for the user who starts the stream, such as an omitted password.
    pub(super) notes: Vec<String>,
    /// Whether the file of an earlier round trip, with the same settings, was there at first.
    pub(super) replaces_earlier: bool,
}

impl SuccessorFile {
    /// `config_file` is the file of the `forward` stream.
    pub(super) fn of_reverse(
        path: PathBuf,
        config_file: &Path,
        (forward, reverse): (&Config, &Config),
    ) -> Self {
        let request = SqlRequest {
            reverse_of: locate_config(config_file),
            ..SqlRequest::default()
        };
        let mut text = format!("{}\n", request.to_comment());
        let has_command = |config: &Config| config.given.get(SWITCH_COMMAND).is_some();
        if has_command(forward) && !has_command(reverse) {
            text += OMITTED_COMMAND;
        }
        let secrets =
            ["subscriber.url", "publisher.url"].map(|key| forward.given.is_from_environment(key));
        let form = (REVERSE_HEADER, "reverse stream");
        Self {
            forward_path: request.reverse_of,
            ..Self::compose(path, form, &text, reverse, secrets)
        }
    }

    /// `is_secret` says whether the URL came from the environment.
    pub(super) fn of_export(
        path: PathBuf,
        request: Option<SqlRequest>,
        moved: &Config,
        is_secret: bool,
    ) -> Self {
        let comment = request
            .map(|one| one.to_comment() + "\n")
            .unwrap_or_default();
        Self::compose(
            path,
            (MOVED_HEADER, "moved export"),
            &comment,
            moved,
            [is_secret, false],
        )
    }

    /// `secrets` says whether the publisher's and the subscriber's URL came from the environment.
    fn compose(
        path: PathBuf,
        (header, subject): (&'static str, &str),
        comments: &str,
        config: &Config,
        secrets: [bool; 2],
    ) -> Self {
        let mut text = format!("{header}{comments}");
        let mut keys = config.given.clone();
        let mut notes = Vec::new();
        for (is_secret, side, connect) in [
            (secrets[0], "publisher", &config.producer.publisher.connect),
            (
                secrets[1],
                "subscriber",
                &config.consumer.subscriber.connect,
            ),
        ] {
            if is_secret && let Some(url) = connect.omit_password() {
                keys.set(&format!("{side}.url"), url);
                let note = format!(
                    "the {subject}'s file lacks the password for {}, which came from the \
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
        let replaces_earlier = found.is_some_and(|found| found.lines().eq(text.lines()));
        Self {
            path,
            forward_path: None,
            text,
            header,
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

    /// A command line for the file's stream.
    pub(super) fn name_command(&self, command: &str) -> String {
        format!("walbraid --config {} {command}", self.quote_path())
    }

    pub(super) fn exists(&self) -> bool {
        self.path.symlink_metadata().is_ok()
    }

    pub(super) fn create(&self) -> Result<(), Stop> {
        if self.replaces_earlier {
            self.remove();
        }
        create_file(&self.path, &self.text, None).map_err(|error| {
            self.describe_error(&error).hint(match self.header {
                REVERSE_HEADER => "Name another file with --reverse=FILE.",
                _ => "Give --move-export a copy of the export's file in a writable directory.",
            })
        })
    }

    /// Writes the file again if it is gone.
    pub(super) fn complete(&self) -> Result<(), Stop> {
        if read_regular(&self.path).is_some_and(|text| text.starts_with(self.header)) {
            return Ok(());
        }
        if self.exists() {
            let message = format!("file \"{}\" has been replaced", self.path.display());
            return Err(Stop::new(StopKind::Usage, message)
                .hint("Move it away, and repeat the command, which writes the file again."));
        }
        replace_file(&self.path, &self.text, None).map_err(|error| self.describe_error(&error))
    }

    /// Returns whether it removed the file. An empty one is from a run that was killed.
    pub(super) fn remove(&self) -> bool {
        let is_ours = |text: String| text.is_empty() || text.starts_with(self.header);
        read_regular(&self.path).is_some_and(is_ours) && fs::remove_file(&self.path).is_ok()
    }

    fn describe_error(&self, error: &io::Error) -> Stop {
        let message = format!("cannot write \"{}\": {error}", self.path.display());
        Stop::new(StopKind::Usage, message)
    }
}

/// The absolute path of a configuration, if it is a file that a comment can name.
pub(super) fn locate_config(config_file: &Path) -> Option<PathBuf> {
    let path = fs::canonicalize(config_file).ok();
    path.filter(|path| path.is_file() && path.to_str().is_some())
}

/// The absolute path, as a switch stores it.
pub(super) fn spell_absolute(path: &Path) -> Result<String, Stop> {
    let absolute = std::path::absolute(path).ok();
    let text = absolute.and_then(|path| path.into_os_string().into_string().ok());
    text.ok_or_else(|| {
        let message = format!("cannot store the path \"{}\"", path.display());
        Stop::new(StopKind::Usage, message).hint("Give an absolute path that is valid UTF-8.")
    })
}

/// Does not follow a link, and does not open a device or a pipe.
fn read_regular(path: &Path) -> Option<String> {
    let is_regular = path.symlink_metadata().is_ok_and(|found| found.is_file());
    is_regular.then(|| fs::read_to_string(path).ok())?
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_a_file_that_a_cutover_wrote_is_changed_or_removed() {
        let file = SuccessorFile {
            forward_path: None,
            notes: Vec::new(),
            path: std::env::temp_dir().join(format!("{}.toml", Uuid::new_v4())),
            text: format!("{MOVED_HEADER}[export]\n"),
            header: MOVED_HEADER,
            replaces_earlier: false,
        };
        fs::write(&file.path, "mine").unwrap();
        assert!(file.create().is_err() && file.complete().is_err() && !file.remove());
        assert_eq!(fs::read_to_string(&file.path).unwrap(), "mine");
        fs::remove_file(&file.path).unwrap();
        file.complete().unwrap();
        assert_eq!(read_regular(&file.path).unwrap(), file.text);
        assert!(file.remove() && !file.exists() && !file.remove());
    }
}
