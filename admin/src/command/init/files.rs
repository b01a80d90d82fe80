//! Finds the configuration that `init` wrote, and names further scripts beside it.

use std::fs;
use std::path::{Path, PathBuf};

use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::ConnectOptions;

use super::request::SqlRequest;
use crate::config::file::replace_file;

/// A stream can be reversed again and again. This many configurations are followed to the first.
const REVERSALS_MAX: usize = 100;

/// The configuration whose scripts have prepared a stream's servers.
pub struct FirstConfig {
    pub path: PathBuf,
    pub request: Option<SqlRequest>,
    /// Whether the servers have changed places since.
    pub is_reversed: bool,
}

impl FirstConfig {
    pub fn find(path: &Path) -> Result<Self, Stop> {
        let mut first = Self {
            path: path.to_owned(),
            request: read_request(path)?,
            is_reversed: false,
        };
        for _ in 0..REVERSALS_MAX {
            let Some(path) = first.request.as_mut().and_then(|one| one.reverse_of.take()) else {
                break;
            };
            first = Self {
                request: read_request(&path)?,
                path,
                is_reversed: !first.is_reversed,
            };
        }
        Ok(first)
    }
}

pub(crate) fn read_request(path: &Path) -> Result<Option<SqlRequest>, Stop> {
    // A pipe cannot be read twice.
    let text = path.is_file().then(|| fs::read_to_string(path).ok());
    SqlRequest::from_comment(&text.flatten().unwrap_or_default())
}

/// Such as `walbraid.undo.db1.example.shop.sql`, beside the configuration.
pub(crate) fn locate_script(
    configuration: &Path,
    purpose: &str,
    server: &ConnectOptions,
) -> PathBuf {
    let address = server.name_database().replace(":5432/", "/");
    let is_special = |letter: char| !letter.is_alphanumeric() && !"_-:".contains(letter);
    configuration.with_extension(format!(
        "{purpose}.{}.sql",
        address.replace(is_special, ".")
    ))
}

pub(crate) fn write_file(path: &Path, text: &str) -> Result<(), Stop> {
    replace_file(path, text, None).map_err(|error| {
        Stop::new(
            StopKind::Usage,
            format!("cannot write \"{}\": {error}", path.display()),
        )
        .hint("Repeat the command as a user who may write to that directory.")
    })
}
