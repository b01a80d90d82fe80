//! A secret that is configured directly or stored in a file.

use std::fmt;
use std::path::PathBuf;

/// A password, client secret or token.
#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    /// The secret itself.
    Value(String),
    /// A file that is read at every use. Trailing line ends are ignored.
    File(PathBuf),
}

impl Secret {
    /// The current value. An error never contains it.
    pub fn read(&self) -> Result<String, String> {
        let path = match self {
            Self::Value(value) => return Ok(value.clone()),
            Self::File(path) => path,
        };
        let text = std::fs::read_to_string(path)
            .map_err(|error| format!("could not read file \"{}\": {error}", path.display()))?;
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(format!("file \"{}\" is empty", path.display())),
            value => Ok(value.to_owned()),
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(_) => f.write_str("Value(..)"),
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}
