//! `bin/test` selects and orders the right tests, and its table names only paths that exist.

use std::process::Command;

use walbraid_tests::workspace::root;

#[test]
fn the_test_runner_selects_and_orders_tests_by_their_history_and_the_edits() {
    let script = root().join("tests/tests/style/selection.py");
    let output = Command::new("python3").arg("-B").arg(script).output();
    let output = output.unwrap();
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{report}");
}
