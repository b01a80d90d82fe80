//! PostgreSQL's client programs, found or installed by `tests/stack/clients.py`.

use std::path::PathBuf;

use tokio::process::Command;

use crate::process::Outcome;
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
        Self::ask(&[name]).await
    }

    /// The program in a whole installation of PostgreSQL, of that version if it is available.
    pub async fn find_version(name: &str, major: u32) -> Self {
        Self::ask(&[name, &major.to_string()]).await
    }

    async fn ask(arguments: &[&str]) -> Self {
        let text = run_module("stack.clients", arguments).await;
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

    /// Runs a shell script with the programs of this version, until its first error.
    pub async fn shell(&self, script: &str, variables: &[(&str, &str)]) -> Outcome {
        let directory = tempfile::tempdir().unwrap();
        let mut shell = Command::new("bash");
        shell
            .args(["-e", "-o", "pipefail", "-c", script])
            .current_dir(directory.path())
            .env("PATH", self.search_path())
            .env("PSQLRC", "/dev/null")
            .envs(variables.iter().copied());
        let output = shell.output().await.unwrap();
        Outcome {
            code: output.status.code().unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// The dump of a database, without the lines that differ between two dumps of it.
    pub async fn dump(&self, url: &str, options: &str) -> String {
        let text = self.dump_with_headings(url, options).await;
        let noise = ["\\restrict", "\\unrestrict", "--", "\n"];
        let lines = text.split_inclusive('\n');
        String::from_iter(lines.filter(|line| !noise.iter().any(|one| line.starts_with(one))))
    }

    /// A pg_dump that is older than its server also prints each column's version number, which
    /// differs between equal databases. This leaves those out.
    pub async fn dump_with_headings(&self, url: &str, options: &str) -> String {
        let filter = r"s/, pg_attver=[0-9]+|pg_attver=[0-9]+, //; /SET \(pg_attver=/d";
        let script = format!(r#"pg_dump {options} "$URL" | sed -E '{filter}'"#);
        self.shell(&script, &[("URL", url)]).await.expect(0).stdout
    }
}

/// The `bin` folder of the environment `name`, with these packages from conda-forge. It is
/// installed on first use. That needs micromamba, so only long tests may call this.
pub async fn install_from_conda(name: &str, packages: &[&str]) -> PathBuf {
    let arguments = [&[name], packages].concat();
    let folder = run_module("stack.conda", &arguments).await;
    folder.trim_end().into()
}

/// Runs a module of `tests/stack`, and returns its output.
pub async fn run_module(module: &str, arguments: &[&str]) -> String {
    let mut python = Command::new("python3");
    python
        .args(["-B", "-m", module])
        .args(arguments)
        .env("PYTHONPATH", root().join("tests"));
    let output = python.output().await.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap()
}
