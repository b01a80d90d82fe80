//! PostgreSQL's client programs, found or installed by `tests/stack/clients.py`.

use std::path::PathBuf;

use tokio::process::Command;

use crate::workspace::root;

/// A program such as `pg_dump`.
pub struct Client {
    /// Its major version, which can be older than the servers'.
    pub major: u32,
    /// Its executable.
    pub path: PathBuf,
}

impl Client {
    /// The newest available version of the program.
    pub async fn find(name: &str) -> Self {
        let mut python = Command::new("python3");
        python
            .args(["-B", "-m", "stack.clients", name])
            .env("PYTHONPATH", root().join("tests"));
        let output = python.output().await.unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        let text = String::from_utf8(output.stdout).unwrap();
        let (major, path) = text.trim_end().split_once(' ').unwrap();
        Self {
            major: major.parse().unwrap(),
            path: path.into(),
        }
    }

    /// A value for `PATH` in which this program comes first.
    pub fn search_path(&self) -> String {
        let rest = std::env::var("PATH").unwrap_or_default();
        format!("{}:{rest}", self.path.parent().unwrap().display())
    }
}
