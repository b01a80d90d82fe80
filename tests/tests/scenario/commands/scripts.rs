//! The scripts in `bin/` where something is in their way: what they say, and what they leave alone.
//!
//! None of them builds or starts anything here. `bin/demo` is a copy in a folder without the rest
//! of the repository.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;
use walbraid_tests::bed::Bed;
use walbraid_tests::workspace::root;

/// Leads to nobody.
const PROXY: &str = "http://127.0.0.1:9";

fn program(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// A copy of `bin/demo`, beside a `bin/stack` that leaves a file where it was called.
fn copied(folder: &TempDir) -> PathBuf {
    let demo = folder.path().join("bin/demo");
    program(&demo, &fs::read_to_string(root().join("bin/demo")).unwrap());
    program(
        &folder.path().join("bin/stack"),
        "#!/bin/sh\ntouch called\n",
    );
    demo
}

/// The script fails, says this, and leaves the servers alone.
fn assert_refused(folder: &TempDir, demo: &mut Command, words: &str) {
    let output = demo.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains(words), "{said}");
    assert!(!folder.path().join("called").exists(), "{said}");
}

/// Python with the scripts' modules.
fn python(arguments: &[&str], variables: &[(&str, &OsStr)]) -> Output {
    // `variables` may have a PATH that leads to an older Python.
    let ask = ["-c", "import sys; print(sys.executable, end='')"];
    let executable = Command::new("python3").args(ask).output().unwrap().stdout;
    let mut command = Command::new(String::from_utf8(executable).unwrap());
    command.arg("-B").args(arguments).current_dir(root());
    command.env("PYTHONPATH", "tests");
    command.envs(variables.iter().copied()).output().unwrap()
}

#[test]
fn a_second_demo_leaves_the_servers_of_the_first_alone() {
    let folder = TempDir::new().unwrap();
    let demo = copied(&folder);
    // As the first one does, for as long as it runs.
    let mut second = Command::new("flock");
    second.arg(&demo).arg("bash").arg(&demo);
    assert_refused(&folder, &mut second, "another demo runs");
}

#[test]
fn a_demo_that_was_kept_is_named_and_left_alone() {
    let folder = TempDir::new().unwrap();
    let demo = copied(&folder);
    fs::create_dir(folder.path().join(".stack-demo")).unwrap();
    fs::write(folder.path().join(".stack-demo/kept"), "").unwrap();
    assert_refused(
        &folder,
        Command::new("bash").arg(demo),
        "bin/stack down --dir",
    );
}

#[test]
fn a_path_with_a_space_is_refused_before_anything_is_built() {
    let target = OsStr::new("/nowhere/a target");
    let output = python(
        &["-m", "stack.building", "test", "true"],
        &[("CARGO_TARGET_DIR", target)],
    );
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("\"/nowhere/a target\""), "{said}");
    assert!(said.contains("set CARGO_TARGET_DIR"), "{said}");
}

#[test]
fn a_server_is_not_started_on_a_port_that_another_program_has_taken() {
    let folder = TempDir::new().unwrap();
    let start = "import pathlib, socket, sys; from stack import control, layout, ports
stack = layout.Stack(pathlib.Path(sys.argv[1]))
ports.choose(stack)
ports.RELEASE_TIMEOUT_S = 0
with socket.create_server(('127.0.0.1', stack.ports['publisher'])):
    control.one(stack, 'start', 'publisher')";
    let output = python(&["-c", start, folder.path().to_str().unwrap()], &[]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("another program listens on port"), "{said}");
}

#[test]
fn rust_is_found_by_a_shell_that_was_opened_before_it_was_installed() {
    let home = TempDir::new().unwrap();
    rust(&home.path().join("bin"), "1.999.0");
    program(&home.path().join("bin/only-there"), "#!/bin/sh\n");
    assert_built(&home, "/usr/bin:/bin", "only-there");
}

/// Debian's own is as old as that Debian.
#[test]
fn rust_that_is_too_old_stands_behind_a_newer_one() {
    let home = TempDir::new().unwrap();
    rust(&home.path().join("old"), "1.63.0");
    rust(&home.path().join("bin"), "1.999.0");
    let path = format!("{}:/usr/bin:/bin", home.path().join("old").display());
    assert_built(&home, &path, "cargo");
}

/// A Rust of this version, whose cargo builds if it is a new one.
fn rust(folder: &Path, version: &str) {
    let says = format!("#!/bin/sh\necho rustc {version}\n");
    program(&folder.join("rustc"), &says);
    let builds = version == "1.999.0";
    program(&folder.join("cargo"), &format!("#!/bin/sh\n{builds}\n"));
}

/// Something is built with the Rust of this home, where a shell has this path.
fn assert_built(home: &TempDir, path: &str, command: &str) {
    let output = python(
        &["-m", "stack.building", "test", command],
        &[
            ("CARGO_HOME", home.path().as_os_str()),
            ("PATH", OsStr::new(path)),
        ],
    );
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}

#[tokio::test]
async fn scripts_reach_the_servers_of_this_machine_without_the_proxy() {
    let bed = Bed::new().await.bare();
    let ask = "import sys, urllib.request; from stack import registry
urllib.request.urlopen(sys.argv[1] + '/subjects')";
    let variables = ["no_proxy", "NO_PROXY"].map(|name| (name, OsStr::new("")));
    let proxy = [("http_proxy", OsStr::new(PROXY))];
    let output = python(
        &["-c", ask, &bed.stack.addresses.registry_url],
        &[&variables[..], &proxy].concat(),
    );
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}
