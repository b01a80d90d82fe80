//! What a demo that leaves all running says at its end: how to look at it, and how to end it.
//!
//! Each line under a heading is a command that works as it stands, and those that end it work in
//! their order. Server addresses are shown without passwords. Where the shell has variables that
//! would override the demo's file, the commands are kept from them: they may name a stream that is
//! in use.

use std::path::Path;

use walbraid_admin::config::Config;
use walbraid_schemas::process::shell::shell_word;

use super::shop::SCHEMA;

/// The text. `pids` are the producer and the consumer, `variables` what would override the file.
pub(super) fn text(
    program: &Path,
    directory: &Path,
    config: &Config,
    pids: &[u32],
    variables: &[String],
) -> String {
    let mut program = shell_word(&program.to_string_lossy());
    if !variables.is_empty() {
        program = format!("env -u {} {program}", variables.join(" -u "));
    }
    let folder = shell_word(&directory.to_string_lossy());
    let file = shell_word(&directory.join("walbraid.toml").to_string_lossy());
    let psql = |url: String| format!("psql {}", shell_word(&url));
    let publisher = psql(config.producer.publisher.connect.to_string());
    let subscriber = psql(config.consumer.subscriber.connect.to_string());
    let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
    let pids = pids.join(" ");
    let stream = &config.stream;
    format!(
        "\n\
         Producer and consumer of stream \"{stream}\" are still running; the shop is in schema \
         {SCHEMA} of both servers,\n\
         configuration and logs are in {folder}.\n\
         To inspect them:\n  {program} status --config {file}\n  {publisher}\n  {subscriber}\n  \
         tail -n 20 {folder}/*.log\n\
         More load:\n  {program} demo --only load --seconds 10 --config {file}\n\
         To stop them, in this order:\n  kill {pids}\n  for pid in {pids}; do while kill -0 $pid \
         2>/dev/null; do sleep 0.2; done; done\n  {program} teardown --config {file}\n  \
         {program} demo --only clear --config {file}\n  rm -r {folder}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use walbraid_admin::config;

    fn farewell(variables: &[String]) -> String {
        let text = "stream = \"demo\"\n[publisher]\nurl = \"postgres://me:secret@a/shop\"\n\
            publication = \"p\"\nslot = \"s\"\n[kafka]\n\"bootstrap.servers\" = \"c:9092\"\n\
            topic = \"t\"\n[registry]\nurl = \"http://e\"\n[subscriber]\nurl = \"host=b\"\n";
        let surroundings = walbraid_wire::Environment::empty().with_user("me");
        let config = config::parse(
            "demo",
            text,
            [],
            &[],
            &surroundings,
            config::ServerSides::BOTH,
        )
        .unwrap();
        let (program, directory) = (Path::new("/opt/walbraid"), Path::new("/tmp/a demo"));
        super::text(program, directory, &config, &[7, 8], variables)
    }

    #[test]
    fn every_command_stands_as_it_is_to_be_typed_and_shows_no_password() {
        let text = farewell(&[]);
        for command in [
            "/opt/walbraid status --config '/tmp/a demo/walbraid.toml'",
            "psql postgresql://me@a:5432/shop",
            "psql postgresql://me@b:5432/me",
            "kill 7 8",
            "/opt/walbraid teardown --config '/tmp/a demo/walbraid.toml'",
            "/opt/walbraid demo --only clear --config '/tmp/a demo/walbraid.toml'",
            "rm -r '/tmp/a demo'",
        ] {
            let line = format!("\n  {command}");
            assert!(text.contains(&line), "{command} is not in: {text}");
        }
        assert!(!text.contains("secret"), "{text}");
    }

    #[test]
    fn a_stream_that_the_shell_names_is_not_the_one_to_tear_down() {
        let text = farewell(&["WALBRAID_KAFKA".to_owned(), "WALBRAID_STREAM".to_owned()]);
        let bare = text.matches("/opt/walbraid ").count();
        let kept = "env -u WALBRAID_KAFKA -u WALBRAID_STREAM /opt/walbraid ";
        assert_eq!(text.matches(kept).count(), bare, "{text}");
        assert!(bare > 0, "{text}");
    }
}
