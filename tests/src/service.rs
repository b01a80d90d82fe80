//! Runs a server of `tests/stack` for one test, through the protocol of `stack/service.py`.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::Value;
use tempfile::TempDir;

use crate::stack::server_directory;
use crate::workspace::root;

/// A running server. Dropping it stops the server.
pub struct Service {
    child: Child,
    output: Arc<Mutex<BufReader<ChildStdout>>>,
    addresses: Value,
    folder: TempDir,
}

impl Service {
    /// Starts the Python module `stack.<module>` and waits until it is ready.
    pub async fn start(module: &str, arguments: &[&str]) -> Self {
        let folder = server_directory();
        let mut child = Command::new("python3")
            .current_dir(root().join("tests"))
            .args(["-B", "-m", &format!("stack.{module}")])
            .arg(folder.path())
            .args(arguments)
            // A test is killed with its process group. The module must outlive it, to see the end
            // of its input and stop its servers.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = Arc::new(Mutex::new(BufReader::new(child.stdout.take().unwrap())));
        let mut service = Self {
            child,
            output,
            addresses: Value::Null,
            folder,
        };
        service.addresses = service.response().await;
        service
    }

    /// One of its addresses.
    pub fn address(&self, name: &str) -> &str {
        self.addresses[name].as_str().unwrap()
    }

    /// The path of a file in its directory, such as `tls/ca.crt`.
    pub fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Writes a one-line file into its directory and returns the path.
    pub fn write(&self, name: &str, line: &str) -> String {
        std::fs::write(self.path(name), format!("{line}\n")).unwrap();
        self.path(name)
    }

    /// Runs a command, given as an array of its name and arguments.
    pub async fn call(&self, command: Value) -> Value {
        writeln!(self.child.stdin.as_ref().unwrap(), "{command}").unwrap();
        self.response().await
    }

    async fn response(&self) -> Value {
        let output = Arc::clone(&self.output);
        let read = move || (&mut *output.lock().unwrap()).lines().next();
        let line = tokio::task::spawn_blocking(read).await.unwrap();
        serde_json::from_str(&line.expect("the server has exited").unwrap()).unwrap()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Closes the server's standard input first, which ends it.
        drop(self.child.wait());
    }
}
