//! Checks the marked parts of whole scripts, as the manual tells a reviewer to.

use clap::{Args, Command, FromArgMatches};
use sha2::{Digest, Sha256};

use super::with_prompts;
use crate::command::init::request::{SqlRequest, read_schema_map};
use crate::command::init::{goal, grants};
use crate::operator::options::SqlServer;
use crate::operator::options::init::InitArgs;

const BEGIN: &str = "-- BEGIN CAPTURE";
const END: &str = "-- END CAPTURE\n";

fn write_script(server: SqlServer, arguments: &str) -> String {
    let command = InitArgs::augment_args(Command::new("init")).no_binary_name(true);
    let matches = command.get_matches_from(arguments.split_whitespace());
    let options = InitArgs::from_arg_matches(&matches).unwrap();
    let map = read_schema_map(&[]).unwrap();
    let mut request = SqlRequest::default().apply_options(&options, &map).unwrap();
    request.publication = Some(options.name_slot());
    let (config, _) = goal::write_configuration(&options, &request, &[]).unwrap();
    let statements = grants::statements(server, &config, &request).unwrap();
    with_prompts(server, &config, &request, &statements)
}

fn find_marked_part(script: &str) -> &str {
    for marker in [BEGIN, END] {
        assert_eq!(script.matches(&format!("\n{marker}")).count(), 1);
    }
    &script[script.find(BEGIN).unwrap()..script.find(END).unwrap() + END.len()]
}

#[test]
fn every_site_has_the_same_marked_capture_with_its_checksum() {
    let replica = "--goal replica --owner app";
    let migration = "--goal migration,export --stream shop --owner sales --schema orders \
        --publisher postgres://o'ne$x$@a.example/old --subscriber postgres://two@b.example/new";
    let first = write_script(SqlServer::Publisher, replica);
    let part = find_marked_part(&first);
    let digest = Sha256::digest(part);
    let checksum = String::from_iter(digest.iter().map(|byte| format!("{byte:02x}")));
    for (server, arguments, role) in [
        (SqlServer::Publisher, replica, "walbraid"),
        (SqlServer::Publisher, migration, "o'ne$x$"),
        (SqlServer::Subscriber, migration, "two"),
    ] {
        let script = write_script(server, arguments);
        assert!(find_marked_part(&script) == part, "{role}");
        assert!(script.contains(&format!("\n-- Capture SHA-256: {checksum}\n{BEGIN}")));
        let (_, rest) = script.split_once(END).unwrap();
        assert!(rest.contains(&format!(" TO \"{role}\";")), "{role}");
        assert!(!rest.contains("\nCREATE OR REPLACE FUNCTION walbraid_ddl."));
    }
}

/// Returns the lines of the marked parts, and the number of other lines.
fn split_marked_lines(script: &str) -> (Vec<&str>, usize) {
    let mut marked = Vec::new();
    let mut is_inside = false;
    for line in script.lines() {
        if line.starts_with("-- BEGIN ") {
            assert!(!is_inside, "marked parts are nested");
            is_inside = true;
        }
        if is_inside {
            marked.push(line);
        }
        if line.starts_with("-- END ") {
            assert!(is_inside, "a marked part does not start a line");
            is_inside = false;
        }
    }
    let other_count = script.lines().count() - marked.len();
    (marked, other_count)
}

#[test]
fn a_site_changes_only_the_unmarked_lines() {
    let other_site = "--stream shop --owner sales \
        --publisher postgres://o'ne$x$@a.example/old --subscriber postgres://two@b.example/new";
    for goal in [
        "replica",
        "replica,export --whole-rows",
        "migration --clone",
    ] {
        for server in [SqlServer::Publisher, SqlServer::Subscriber] {
            let first = write_script(server, &format!("--goal {goal} --owner app"));
            let second = write_script(server, &format!("--goal {goal} {other_site}"));
            let (marked, other_count) = split_marked_lines(&first);
            assert!(marked == split_marked_lines(&second).0, "{goal}");
            assert!(other_count < 900, "{goal}: {other_count} lines");
        }
    }
}
