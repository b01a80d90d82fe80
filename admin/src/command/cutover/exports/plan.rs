//! Reads the files of `--move-export`, and derives the configuration of each successor.

use std::path::{Path, PathBuf};
use std::{fmt, fs};

use walbraid_export::ExportConfig;
use walbraid_schemas::{Stop, StopKind};

use crate::command::cutover::obstacle::{CutoverObstacle, describe_whole};
use crate::command::cutover::successor_file::{SuccessorFile, locate_config, spell_absolute};
use crate::command::init::request::SqlRequest;
use crate::config::{self, Config};
use crate::operator::options::diagnosis::{CutoverArgs, ObstacleKind};
use walbraid_schemas::process::shell::shell_word;

/// An export of the old server, and the stream without a subscriber in which it continues.
pub(in crate::command::cutover) struct ExportMove {
    pub(in crate::command::cutover) former: Config,
    pub(super) successor: Config,
    /// Whether it is the export of the stream that is cut over.
    pub(super) is_own: bool,
    pub(super) file: SuccessorFile,
    pub(super) former_path: PathBuf,
    /// The file of the stream that is cut over.
    pub(super) forward_path: PathBuf,
    prefix: String,
}

impl fmt::Display for ExportMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "export \"{}\"", self.prefix)
    }
}

fn refuse(path: &Path, reason: &str, hint: &str) -> Stop {
    let message = format!("cannot move the export of \"{}\": {reason}", path.display());
    Stop::new(StopKind::Usage, message).hint(hint)
}

fn load_former(forward: &Config, config_file: &Path, path: &Path) -> Result<Config, Stop> {
    let located = locate_config(path);
    if located.is_none() {
        return Err(refuse(
            path,
            "it is not a file",
            "Name the export's configuration file.",
        ));
    }
    if located == locate_config(config_file) {
        return Ok(forward.clone());
    }
    config::load_other(path).map_err(|invalid| {
        let problems = Vec::from_iter(invalid.violations().iter().map(ToString::to_string));
        let hint = "Put the export's settings into the file. The environment adds only Kafka's \
                    properties, the registry's keys and the salt.";
        refuse(path, &problems.join("; "), hint)
    })
}

/// The export's role on the new server, and whether its password came from the environment.
fn choose_url(forward: &Config, former: &Config, is_own: bool) -> (String, bool) {
    let server = &forward.consumer.subscriber.connect;
    let login = &former.producer.publisher.connect;
    if is_own || server.user() == login.user() {
        let url = forward.given.get("subscriber.url").unwrap_or_default();
        (url, forward.given.is_from_environment("subscriber.url"))
    } else {
        (server.spell_with_login(login), false)
    }
}

impl ExportMove {
    pub(in crate::command::cutover) fn plan_all(
        forward: &Config,
        options: &CutoverArgs,
    ) -> Result<Vec<Self>, Stop> {
        let mut moves: Vec<Self> = Vec::new();
        for path in &options.moved_exports {
            let one = Self::plan(forward, &options.config_file, path)?;
            if one.is_own && options.reverse.is_some() {
                let reason = "it continues in the reverse stream";
                return Err(refuse(path, reason, "Omit --move-export for this file."));
            }
            let collides = |other: &Self| {
                other.successor.producer.publisher.slot == one.successor.producer.publisher.slot
                    || other.file.path == one.file.path
            };
            if moves.iter().any(collides) {
                let reason = "another moved export would get the same slot or file";
                return Err(refuse(path, reason, "Name only one export of each slot."));
            }
            moves.push(one);
        }
        Ok(moves)
    }

    /// `config_file` is that of the `forward` stream, and `path` is the export's.
    pub(in crate::command::cutover) fn plan(
        forward: &Config,
        config_file: &Path,
        path: &Path,
    ) -> Result<Self, Stop> {
        if !forward.schema_map().is_empty() {
            let reason = "\"subscriber.schemas\" gives its tables other names";
            return Err(refuse(
                path,
                reason,
                "Set up a new export on the new server.",
            ));
        }
        let former = load_former(forward, config_file, path)?;
        let Some(export) = &former.export else {
            let hint = "Name the export's configuration file.";
            return Err(refuse(path, "it has no [export] section", hint));
        };
        let own_state = forward.export.as_ref().map(ExportConfig::state_topic);
        let is_own = own_state == Some(export.state_topic());
        let (url, is_secret) = choose_url(forward, &former, is_own);
        let keys = former
            .given
            .move_export(url, is_own.then_some(&forward.given));
        let successor = keys.validate("the configuration of the moved export")?;
        let request = if is_own {
            Some(SqlRequest {
                reverse_of: locate_config(config_file),
                ..SqlRequest::default()
            })
        } else {
            SqlRequest::from_comment(&fs::read_to_string(path).unwrap_or_default())?
        };
        let moved_path = path.with_extension("moved.toml");
        let mut file = SuccessorFile::of_export(moved_path, request, &successor, is_secret);
        for variable in former.given.list_overriding_variables(&keys) {
            file.notes.push(format!(
                "unset {variable} for the moved export, whose file it would override"
            ));
        }
        Ok(Self {
            prefix: export.events.topic_prefix.clone(),
            former_path: path.to_owned(),
            forward_path: config_file.to_owned(),
            former,
            successor,
            is_own,
            file,
        })
    }

    /// The absolute path of the export's file, with which another process finds it.
    pub(in crate::command::cutover) fn record_path(&self) -> Result<String, Stop> {
        spell_absolute(&self.former_path)
    }

    /// A command line for the former export.
    pub(super) fn name_former_command(&self, command: &str) -> String {
        let file = shell_word(&self.former_path.to_string_lossy());
        format!("walbraid --config {file} {command}")
    }

    pub(super) fn describe_problem(&self, what: &str, stop: &Stop) -> CutoverObstacle {
        let text = format!("{self} {what}: {}", describe_whole(stop));
        CutoverObstacle::new(ObstacleKind::Export, self.prefix.clone(), text)
    }
}
