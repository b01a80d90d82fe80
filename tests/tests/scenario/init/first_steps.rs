//! What a new user meets first: the tarball, `init`, the warnings of `setup`, and `walbraid help`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tokio::process::Command;
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::clients::Client;
use walbraid_tests::process::{run, run_under};
use walbraid_tests::text::AssertText;
use walbraid_tests::workspace::{root, walbraid};

/// Runs a script with no option but `-f`, and returns whether it succeeded and its messages.
async fn psql(url: &str, script: &Path) -> (bool, String) {
    let mut command = Command::new(Client::find("psql").await.path);
    let output = command.args(["-X", url, "-f"]).arg(script).output();
    let output = output.await.unwrap();
    let messages = String::from_utf8(output.stderr).unwrap();
    (output.status.success(), messages)
}

#[tokio::test]
async fn each_script_of_init_prepares_its_server_and_can_be_repeated() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    let (name, schema) = (&bed.name, "a'b :c $$ \\");
    publisher
        .run(&format!(
            "CREATE SCHEMA \"{schema}\"; CREATE TABLE \"{schema}\".t (id int PRIMARY KEY)"
        ))
        .await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("shop.toml");
    let as_role = |url: &str| url.replace("//postgres@", &format!("//{name}:s3cret@"));
    let (from, to) = (as_role(&bed.publisher_url), as_role(&bed.subscriber_url));
    let servers = ["--publisher", &from, "--subscriber", &to];
    let init = [&["init", "--schema", schema], &servers[..]].concat();
    let printed = run(&file, &init).await.expect(0).stdout;
    assert!(!printed.contains("s3cret"), "{printed}");

    for (server, url) in [
        ("publisher", &bed.publisher_url),
        ("subscriber", &bed.subscriber_url),
    ] {
        let script = directory.path().join(format!("shop.{server}.sql"));
        let written = fs::read_to_string(&script).unwrap();
        assert!(!written.contains("s3cret"), "{written}");
        let again = run(&file, &["init", "--print-sql", server]).await;
        let printed = directory.path().join("printed.sql");
        fs::write(&printed, again.expect(0).stdout).unwrap();

        let (succeeded, messages) = psql(&format!("{url}?dbname=postgres"), &script).await;
        assert!(
            !succeeded && messages.contains("is for database"),
            "{messages}"
        );
        for script in [&script, &printed] {
            let (succeeded, messages) = psql(url, script).await;
            assert!(succeeded, "{messages}");
        }
    }
    let published = "SELECT tablename FROM pg_publication_tables WHERE pubname = 'walbraid_main'";
    assert_eq!(publisher.value(published).await, "t");
    let replicates = format!("SELECT rolreplication FROM pg_roles WHERE rolname = '{name}'");
    publisher.assert_true(&replicates).await;
    let creates = format!("SELECT has_schema_privilege('{name}', $n${schema}$n$, 'CREATE')");
    subscriber.assert_true(&creates).await;
}

#[tokio::test]
async fn init_writes_only_names_addresses_roles_and_choices() {
    const ALWAYS: &str = "stream publisher.url publisher.publication publisher.slot kafka.topic \
        kafka.bootstrap.servers";
    for (options, further) in [
        ("", "subscriber.url"),
        ("--set=consumer.group=7", "subscriber.url consumer.group"),
        (
            "--goal=replica --owner=app",
            "subscriber.url ddl.trusted_roles",
        ),
        (
            "--goal=migration --owner=app",
            "subscriber.url ddl.trusted_roles",
        ),
        (
            "--goal=replica --no-ddl --no-sequences",
            "subscriber.url ddl.mode sequences.mode",
        ),
        ("--goal=export", "export.topic_prefix registry.url"),
        (
            "--goal=export --whole-rows",
            "export.topic_prefix export.whole_rows registry.url",
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("shop.toml");
        let init = Vec::from_iter(["init"].into_iter().chain(options.split_whitespace()));
        run(&file, &init).await.expect(0);
        let (mut written, mut section) = (BTreeSet::new(), String::new());
        for line in fs::read_to_string(&file).unwrap().lines() {
            if let Some(name) = line.strip_prefix('[') {
                section = name.replace(']', ".");
            } else if let Some((key, _)) = line.split_once(" = ") {
                written.insert(format!("{section}{}", key.trim_matches('"')));
            }
        }
        let expected = ALWAYS.split(' ').chain(further.split(' '));
        assert_eq!(written, expected.map(str::to_owned).collect(), "{options}");
    }
}

#[tokio::test]
async fn init_reads_the_roles_from_the_publisher_and_invents_no_password_for_its_login() {
    let bed = Bed::new().await.bare();
    let name = &bed.name;
    let application = format!(
        "CREATE ROLE {name}_app; CREATE ROLE {name}_billing; CREATE ROLE {name}_reader;
         CREATE USER {name} IN ROLE auth_trust; CREATE SCHEMA billing;
         CREATE TABLE a (); CREATE TABLE b (); CREATE TABLE billing.c (id int);
         ALTER TABLE a OWNER TO {name}_app; ALTER TABLE b OWNER TO {name}_app;
         ALTER TABLE billing.c OWNER TO {name}_billing; GRANT SELECT (id) ON billing.c TO
             {name}_reader"
    );
    bed.run_on_publisher(&application).await;
    let publisher = bed
        .publisher_url
        .replace("//postgres@", &format!("//{name}@"));
    for (option, owners, has_reader) in [
        (
            "--stream=all",
            format!(r#"["{name}_app", "{name}_billing"]"#),
            true,
        ),
        ("--schema=public", format!(r#"["{name}_app"]"#), false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("shop.toml");
        let servers = [
            "--publisher",
            &publisher,
            "--subscriber",
            &bed.subscriber_url,
        ];
        let init = [&["init", "--goal=replica", option], &servers[..]].concat();
        run(&file, &init).await.expect(0);
        let text = fs::read_to_string(&file).unwrap();
        text.assert_has(&[&format!("trusted_roles = {owners}\n")]);
        assert!(!text.contains("password"), "{text}");
        let script = fs::read_to_string(file.with_extension("subscriber.sql")).unwrap();
        assert_eq!(script.contains(&format!("{name}_reader")), has_reader);
    }
}

#[tokio::test]
async fn init_writes_a_registry_only_on_request_or_for_an_avro_export() {
    let default = Some("http://registry.example:8081");
    let given = Some("http://r.example");
    for (options, expected) in [
        ("", None),
        ("--registry=http://r.example", given),
        ("--set=registry.url=http://r.example", given),
        ("--goal=migration --owner=app", None),
        ("--goal=replica --no-ddl --registry=http://r.example", given),
        ("--goal=export", default),
        ("--goal=export --set=registry.url=http://r.example", given),
        ("--goal=export --set=export.format=json", None),
        (
            "--goal=replica --no-ddl --set=export.topic_prefix=e",
            default,
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("shop.toml");
        let init = Vec::from_iter(["init"].into_iter().chain(options.split_whitespace()));
        run(&file, &init).await.expect(0);
        let text = fs::read_to_string(&file).unwrap();
        let section = text.split_once("[registry]");
        let written = section.and_then(|(_, keys)| keys.split('"').nth(1));
        assert_eq!(written, expected, "{options}");
    }
}

#[tokio::test]
async fn the_script_for_a_migration_names_a_missing_owner_and_a_grant_that_may_differ() {
    let bed = Bed::new().await.bare();
    let directory = tempfile::tempdir().unwrap();
    let (file, owner) = (directory.path().join("shop.toml"), &bed.name);
    let init = [
        "init",
        "--owner",
        owner,
        "--subscriber",
        &bed.subscriber_url,
    ];
    run(&file, &init).await.expect(0);
    let script = file.with_extension("subscriber.sql");
    let (succeeded, messages) = psql(&bed.subscriber_url, &script).await;
    assert!(
        !succeeded && messages.contains("Create the role"),
        "{messages}"
    );

    bed.run_on_subscriber(&format!("CREATE ROLE {owner}")).await;
    let (succeeded, messages) = psql(&bed.subscriber_url, &script).await;
    assert!(
        succeeded && messages.contains("make it the owner here too"),
        "{messages}"
    );
}

#[tokio::test]
async fn init_overwrites_nothing_and_prints_sql_for_the_edited_configuration() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("walbraid.toml");
    let [first, second] = ["publisher.sql", "subscriber.sql"].map(|end| file.with_extension(end));
    let init = ["init", "--schema", "app", "--owner", "app_owner"];
    fs::write(&second, "mine").unwrap();
    assert!(run(&file, &init).await.stops(2).contains("subscriber.sql"));
    assert_eq!(fs::read_to_string(&second).unwrap(), "mine");
    assert!(!file.exists() && !first.exists());
    fs::remove_file(&second).unwrap();
    run(&file, &init).await.expect(0);
    fs::remove_file(&file).unwrap();
    run(&file, &init).await.expect(0);

    let text = fs::read_to_string(&file).unwrap();
    let edited = text
        .replace("//walbraid@", "//mover@")
        .replace("publication = \"walbraid_main\"", "publication = \"ours\"")
        .replace("[subscriber]\nurl =", "# url =");
    fs::write(&file, edited).unwrap();
    let sql = run(&file, &["init", "--print-sql", "publisher"]).await;
    let sql = sql.expect(0).stdout;
    assert!(sql.contains("GRANT pg_read_all_data TO \"mover\""), "{sql}");
    assert!(sql.contains("publication must exist") && !sql.contains("new_name name :="));
    let print = ["init", "--print-sql", "subscriber"];
    assert!(run(&file, &print).await.stops(2).contains("subscriber.url"));

    let lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')));
    fs::write(&file, lines.join("\n")).unwrap();
    let guessed = run(&file, &print).await.expect(0);
    assert!(guessed.stderr.contains("--schema"), "{}", guessed.stderr);
    let told = run(&file, &[&print[..], &["--schema", "sales"]].concat()).await;
    assert!(told.stdout.contains("SCHEMA \"sales\"") && told.stderr.is_empty());
}

#[tokio::test]
async fn setup_warns_of_tables_that_refuse_updates_and_its_remedy_works() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let numbered = (10..22).map(|number| format!("CREATE TABLE t{number} (v int);"));
    bed.both(&format!(
        "{} CREATE TABLE keyed (v int PRIMARY KEY); CREATE TABLE appended (v int);
         CREATE TABLE parent (v int) PARTITION BY LIST (v);
         CREATE TABLE child PARTITION OF parent DEFAULT",
        String::from_iter(numbered)
    ))
    .await;
    let tables = Vec::from_iter((10..22).map(|number| format!("t{number}"))).join(", ");
    publisher
        .run(&format!(
            "DROP PUBLICATION {PUBLICATION}; ALTER TABLE parent REPLICA IDENTITY FULL;
             CREATE PUBLICATION {PUBLICATION} FOR TABLE keyed, parent, {tables}
                 WITH (publish_via_partition_root);
             CREATE PUBLICATION inserts FOR TABLE appended WITH (publish = 'insert')"
        ))
        .await;
    let pipeline = bed.not_set_up(&bed.config());
    let both = format!("publisher.publication={PUBLICATION},inserts");
    let setup = async || pipeline.succeed(&["setup", "--set", &both]).await.stdout;
    let mut report = setup().await;
    report.assert_has(&["refuses UPDATE and DELETE", "public.parent", "and 3 more"]);
    report.assert_lacks(&["keyed", "appended"]);
    // Each report lists ten statements.
    for _ in 0..2 {
        let statements = report.lines().filter(|line| line.contains(" ALTER TABLE "));
        publisher.run(&String::from_iter(statements)).await;
        report = setup().await;
    }
    assert!(!report.contains("replica identity"), "{report}");
    publisher
        .run("INSERT INTO parent VALUES (1); DELETE FROM parent; DELETE FROM t21")
        .await;
}

#[tokio::test]
async fn setup_prefers_the_pg_dump_of_the_publishers_version() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    // Only pg_dump can create an operator.
    let schema = "CREATE OPERATOR <-> (function = int4mi, leftarg = int, rightarg = int);
        CREATE TABLE t (id int PRIMARY KEY, gap int DEFAULT (1 <-> 2))";
    publisher.run(schema).await;
    let major = "SELECT current_setting('server_version_num')::int / 10000";
    let major: u32 = publisher.value(major).await.parse().unwrap();
    let pipeline = bed.not_set_up(&bed.config());
    let directory = tempfile::tempdir().unwrap();
    let install = |version: &u32| {
        let folder = directory.path().join(version.to_string());
        fs::create_dir_all(&folder).unwrap();
        let script = format!(
            "#!/bin/sh\n[ \"$1\" = --version ] && echo 'pg_dump (PostgreSQL) {version}.1' && exit\n\
             echo 'ran {version}' >&2; exit 1\n"
        );
        let program = folder.join("pg_dump");
        fs::write(&program, script).unwrap();
        fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
        folder.display().to_string()
    };
    for (versions, chosen) in [
        ([major - 1, major + 1, major], major),
        ([major - 1, major + 2, major + 1], major + 2),
    ] {
        let path = Vec::from_iter(versions.iter().map(install)).join(":");
        let setup = ["setup", "--create-schema"];
        let outcome = run_under(&[("PATH", &path)], &pipeline.config, &setup).await;
        let error = outcome.stops(2);
        assert!(error.contains(&format!("ran {chosen}")), "{error}");
    }
}

#[tokio::test]
async fn help_prints_pages_sections_and_commands_without_a_configuration() {
    let file = Path::new("absent.toml");
    let help = async |words: &[&str]| run(file, &[&["help"], words].concat()).await;
    let page = help(&["recovery"]).await.expect(0).stdout;
    assert!(
        page.starts_with("# Recovery") && !page.contains(".md"),
        "{page}"
    );
    let section = help(&["formats", "topics"]).await.expect(0).stdout;
    assert!(section.contains("cleanup.policy") && !section.contains("## Terms"));
    assert!(
        help(&["formats", "nothing"])
            .await
            .stops(2)
            .contains("topics")
    );
    assert!(help(&["recovry"]).await.stops(2).contains("\"recovery\""));
    for words in [&["help", "export"][..], &["help", "schema", "diff"]] {
        let mut command = Command::new(walbraid());
        let usage = command.args(words).output().await.unwrap().stdout;
        let expected = format!("Usage: walbraid {}", words[1..].join(" "));
        assert!(String::from_utf8(usage).unwrap().contains(&expected));
    }
}

#[test]
fn the_local_stack_keeps_out_of_the_services_state_directory() {
    let mut python = std::process::Command::new("python3");
    python.args(["-Bc", "from stack.layout import *; print(SYSTEM_HOME)"]);
    let output = python.current_dir(root().join("tests")).output().unwrap();
    let home = String::from_utf8(output.stdout).unwrap();
    let unit = fs::read_to_string(root().join("packaging/walbraid.service.in")).unwrap();
    assert!(unit.contains("\nWorkingDirectory=/var/lib/walbraid\n"));
    let home = Path::new(home.trim());
    assert!(home.is_absolute() && !home.starts_with("/var/lib/walbraid"));
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_tarball_matches_its_checksum_and_runs_where_it_is_unpacked() {
        let directory = tempfile::tempdir().unwrap();
        let install = r#"set -ex
            tarball=$("$0" --tarball . "$1")
            sha256sum --check --quiet "$tarball.sha256"
            mkdir local && tar -xzf "$tarball" -C local --strip-components=1 && cd local
            grep -q 'glibc 2\.[0-9]' share/doc/walbraid/REQUIREMENTS
            grep -q libssl share/doc/walbraid/REQUIREMENTS
            grep -q '^ExecStart=/usr/local/bin/walbraid run ' lib/systemd/system/*run@.service
            test -s share/man/man1/walbraid-init.1.gz
            test -s share/zsh/site-functions/_walbraid
            test -s share/doc/walbraid/LICENSE
            test -s share/doc/walbraid/CHANGELOG.md
            test -s share/doc/walbraid/docs/operations/recovery.md
            env -i bin/walbraid help recovery"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", install]).arg(root().join("bin/package"));
        let output = shell.arg(walbraid()).current_dir(directory.path()).output();
        let output = output.await.unwrap();
        let trace = String::from_utf8_lossy(&output.stderr);
        assert!(output.stdout.starts_with(b"# Recovery"), "{trace}");
    }
}
