//! The end of a migration: removes what its moved exports have left, and writes one undo script
//! for each server.
//!
//! A cutover lists the files of the exports that it has moved beside the first configuration. Those
//! paths mean something only on this host, and outlive the stream's rows on both servers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use walbraid_schemas::{Stop, StopKind};

use super::init::files::{FirstConfig, locate_script, read_request, write_file};
use super::init::request::SqlRequest;
use super::init::{grants, script};
use super::teardown::report::TeardownReport;
use super::teardown::{OnLoss, tear_down};
use crate::config::{self, Config};
use crate::operator::options::{SqlServer, TeardownArgs};
use crate::servers::session;
use crate::servers::write_gate::departure::DepartureMark;
use crate::stream::export::read_status;
use walbraid_schemas::process::shell::shell_word;

const APPLICATION: &str = "walbraid teardown";
const LIST_EXTENSION: &str = "moved-exports.json";

fn list_moved(first: &Path) -> Result<BTreeSet<String>, Stop> {
    let path = first.with_extension(LIST_EXTENSION);
    let paths = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    paths.map_err(|error| {
        let message = format!("cannot read \"{}\": {error}", path.display());
        Stop::new(StopKind::Usage, message)
            .hint("Remove that file, and run teardown with the former file of each moved export.")
    })
}

/// Notes the absolute path of an export that the stream of `config_file` has moved.
pub(crate) fn record_moved(config_file: &Path, former: String) -> Result<(), Stop> {
    let first = FirstConfig::find(config_file)?.path;
    let mut paths = list_moved(&first)?;
    paths.insert(former);
    write_file(
        &first.with_extension(LIST_EXTENSION),
        &serde_json::Value::from_iter(paths).to_string(),
    )
}

/// Whether `init` has prepared this stream, or the one that it reverses, for a migration.
pub(crate) fn is_of_migration(config: &Config) -> bool {
    let first = config.init.reverse_of.as_deref().map(FirstConfig::find);
    let request = first.and_then(|found| found.ok()?.request);
    request.map_or(config.init.is_migration, |one| one.is_migration)
}

/// Names the mark on the server that the clients have left. No script removes it, because a stream
/// that reads from a standby could not be seen to need it.
pub async fn note_departure(config: &Config, report: &mut TeardownReport) {
    for server in [SqlServer::Publisher, SqlServer::Subscriber] {
        let session = match server {
            SqlServer::Publisher => session::primary(config, APPLICATION).await,
            SqlServer::Subscriber => session::subscriber(config, APPLICATION).await,
        };
        if let Ok(session) = session
            && let Ok(Some(mark)) = DepartureMark::read(&session).await
        {
            report.kept.push(format!(
                "replication origin \"{}\" on {}, which tells other streams that the clients have \
                 left; pg_replication_origin_drop removes it",
                mark.origin,
                script::connection(server, config).name_database()
            ));
        }
    }
}

/// The undo of all scripts that have run in one database.
#[derive(Default)]
struct UndoScript {
    address: String,
    text: String,
}

/// The work that follows the teardown of a migration's last stream.
pub struct MigrationCleanUp {
    first_path: PathBuf,
    scripts: BTreeMap<PathBuf, UndoScript>,
}

impl MigrationCleanUp {
    /// `None` unless `init` has prepared this stream for a migration. Writes nothing.
    pub fn prepare(config: &Config, file: &Path) -> Option<Self> {
        let first = FirstConfig::find(file).ok()?;
        let request = first.request.filter(|one| one.is_migration)?;
        let config = if first.path == file {
            config.clone()
        } else {
            config::load_other(&first.path).ok()?
        };
        let mut clean_up = Self {
            first_path: first.path,
            scripts: BTreeMap::new(),
        };
        if !config.sides.subscriber {
            return None;
        }
        for server in [SqlServer::Publisher, SqlServer::Subscriber] {
            clean_up.add_undo(server, &config, request.clone()).ok()?;
        }
        Some(clean_up)
    }

    fn add_undo(
        &mut self,
        server: SqlServer,
        config: &Config,
        mut request: SqlRequest,
    ) -> Result<(), Stop> {
        request
            .publication
            .take_if(|name| !config.producer.publisher.publications.contains(name));
        let connect = script::connection(server, config);
        let path = locate_script(&self.first_path, "undo", connect);
        let undo = self.scripts.entry(path).or_default();
        undo.address = connect.name_database();
        undo.text += &script::for_psql(
            server,
            config,
            &grants::undo_statements(server, config, &request)?,
        );
        Ok(())
    }

    /// Removes the exports from the servers that they have left. Can be repeated.
    pub async fn remove_former_exports(
        &mut self,
        on_loss: OnLoss,
        report: &mut TeardownReport,
    ) -> Result<(), Stop> {
        for file in list_moved(&self.first_path)? {
            let Ok(former) = config::load_other(Path::new(&file)) else {
                report.kept.push(format!(
                    "the former export of \"{file}\": that file is unusable"
                ));
                continue;
            };
            // An export that has moved back uses its first names again.
            if let Some(export) = former.lone_export()
                && read_status(export)
                    .await?
                    .is_none_or(|status| status.end.is_some())
            {
                let mut own = TeardownReport {
                    has_scripts: true,
                    ..TeardownReport::default()
                };
                Box::pin(tear_down(
                    &former,
                    &TeardownArgs::default(),
                    on_loss,
                    &mut own,
                ))
                .await?;
                report.removed.extend(own.removed);
                report.kept.extend(own.kept);
                if let Some(request) =
                    read_request(Path::new(&file))?.filter(|one| one.reverse_of.is_none())
                {
                    self.add_undo(SqlServer::Publisher, &former, request)?;
                }
            }
        }
        Ok(())
    }

    /// Writes the scripts, and returns the command that runs each.
    pub fn write_scripts(&self) -> Result<Vec<String>, Stop> {
        let mut commands = Vec::new();
        for (path, undo) in &self.scripts {
            write_file(path, &undo.text)?;
            let url = shell_word(&format!("postgres://ADMIN@{}", undo.address));
            let file = shell_word(&path.to_string_lossy());
            commands.push(format!("psql {url} -f {file}"));
        }
        Ok(commands)
    }
}
