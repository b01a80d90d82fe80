//! `walbraid init`: writes a first configuration file and each server's SQL, or prints that SQL
//! again, or its undo. It connects to no server, and overwrites no file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use walbraid_admin::config::{self, ConfigViolations, ServerSides};
use walbraid_admin::init::request::SqlRequest;
use walbraid_admin::init::{grants, script};
use walbraid_admin::options::SqlServer;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::Environment;

use crate::args::GlobalArgs;
use crate::args::install::InitArgs;
use crate::report::hint::shell_word;
use crate::report::output::{block, line};

const DEFAULT_SCHEMA: &str = "public";

/// Runs init.
pub(crate) fn run(shared: &GlobalArgs, options: &InitArgs) -> Result<(), Stop> {
    match options.print_sql {
        Some(server) => print_sql(shared, options, server),
        None => write_files(shared, options),
    }
}

/// A file that `init` creates.
struct NewFile {
    path: PathBuf,
    text: String,
    mode: u32,
}

fn write_files(shared: &GlobalArgs, options: &InitArgs) -> Result<(), Stop> {
    let path = &shared.file();
    let name = format!(
        "walbraid_{}",
        options.stream.to_lowercase().replace(['-', '.'], "_")
    );
    let publication = options.publication.is_none().then(|| name.clone());
    let recorded = SqlRequest {
        publication,
        ..SqlRequest::default()
    };
    let request = apply_options(recorded, options);
    let text = configuration(options, &name, &request, &shared.settings);
    let environment = Environment::of_process();
    let parsed = config::parse("init", &text, [], &[], &environment, ServerSides::BOTH);
    let config = parsed.map_err(|invalid| {
        refuse("the options do not form a valid configuration", &invalid)
            .hint("Correct the options; see walbraid init --help. No file was written.")
    })?;
    let servers = [SqlServer::Publisher, SqlServer::Subscriber];
    let [publisher, subscriber] = servers.map(|server| NewFile {
        path: path.with_extension(format!("{}.sql", server.name())),
        text: script::for_psql(
            server,
            &config,
            &grants::statements(server, &config, &request),
        ),
        mode: 0o644,
    });
    let steps = next_steps(path, [&publisher.path, &subscriber.path], &request);
    // The URLs may contain passwords, so only the owner can read the configuration.
    let configuration = NewFile {
        path: path.to_owned(),
        text,
        mode: 0o600,
    };
    create_files(&configuration, [&publisher, &subscriber])?;
    if io::stdout().is_terminal() {
        steps.iter().for_each(line);
    } else {
        // Scripts take the statements from standard output.
        for server in servers {
            block(grants::statements(server, &config, &request));
        }
        for step in steps {
            line(format!("-- {step}").trim_end());
        }
    }
    Ok(())
}

/// Prints one server's script for the configuration as it is now.
fn print_sql(shared: &GlobalArgs, options: &InitArgs, server: SqlServer) -> Result<(), Stop> {
    let path = shared.file();
    let needs = match server {
        SqlServer::Publisher => ServerSides::PUBLISHER,
        SqlServer::Subscriber => ServerSides::SUBSCRIBER,
    };
    let config = config::load(&path, &shared.settings, needs).map_err(|invalid| {
        let message = format!("configuration \"{}\" is not valid", invalid.file());
        refuse(&message, &invalid).hint("\"walbraid help configuration\" describes every key.")
    })?;
    // A pipe cannot be read twice.
    let text = path.is_file().then(|| fs::read_to_string(&path).ok());
    let recorded = SqlRequest::from_comment(&text.flatten().unwrap_or_default())?;
    if recorded.is_none() && options.schemas.is_empty() {
        tracing::warn!(
            event = "schemas_assumed",
            hint = "Pass --schema for each replicated schema, and --owner for a migration.",
            "the configuration was not written by init, so the SQL covers only schema \"public\""
        );
    }
    let mut request = apply_options(recorded.unwrap_or_default(), options);
    let publications = &config.producer.publisher.publications;
    request
        .publication
        .take_if(|name| !publications.contains(name));
    let statements = if options.undo {
        grants::undo_statements(server, &config, &request)
    } else {
        grants::statements(server, &config, &request)
    };
    let script = script::for_psql(server, &config, &statements);
    if io::stdout().is_terminal() {
        block(script.trim_end());
        return Ok(());
    }
    // Escaping a control character would change the name that contains it.
    io::stdout().write_all(script.as_bytes()).map_err(|error| {
        Stop::new(StopKind::Usage, format!("cannot print the SQL: {error}"))
            .hint("Check the program or file that receives standard output.")
    })
}

fn apply_options(mut request: SqlRequest, options: &InitArgs) -> SqlRequest {
    if !options.schemas.is_empty() {
        request.schemas.clone_from(&options.schemas);
    } else if request.schemas.is_empty() {
        request.schemas.push(DEFAULT_SCHEMA.to_owned());
    }
    if !options.owners.is_empty() {
        request.owners.clone_from(&options.owners);
    }
    request
}

fn refuse(message: &str, invalid: &ConfigViolations) -> Stop {
    let problems = Vec::from_iter(invalid.violations().iter().map(ToString::to_string));
    Stop::new(StopKind::Usage, message).detail(problems.join("\n"))
}

fn configuration(
    options: &InitArgs,
    slot: &str,
    request: &SqlRequest,
    settings: &[String],
) -> String {
    let quoted = |text: &str| toml::Value::String(text.to_owned()).to_string();
    let mut given = BTreeMap::from_iter(settings.iter().filter_map(|one| one.split_once('=')));
    let mut write_key = |key: &str, text: &str, example: &str| match given.remove(key) {
        Some(value) => format!("{text} = {}", quoted(value)),
        None => format!("# {} = {}", text.replace('\n', "\n# "), quoted(example)),
    };
    let keyless_tables = write_key("publisher.keyless_tables", "keyless_tables", "full");
    let ddl = write_key("ddl.mode", "[ddl]\nmode", "replicate");
    for key in given.keys() {
        tracing::warn!(
            event = "setting_not_written",
            hint = "Add it to the configuration file.",
            "init does not write key \"{key}\""
        );
    }
    format!(
        include_str!("init/template.txt"),
        request = request.to_comment(),
        stream = quoted(&options.stream),
        publisher = quoted(&options.publisher),
        publication = quoted(options.publication.as_deref().unwrap_or(slot)),
        slot = quoted(slot),
        keyless_tables = keyless_tables,
        ddl = ddl,
        kafka = quoted(&options.kafka),
        topic = quoted(&format!("walbraid.{}", options.stream)),
        registry = quoted(&options.registry),
        subscriber = quoted(&options.subscriber),
    )
}

fn next_steps(path: &Path, scripts: [&Path; 2], request: &SqlRequest) -> Vec<String> {
    let [publisher, subscriber] = scripts.map(shell_word);
    let file = shell_word(path);
    let walbraid = if path == Path::new("walbraid.toml") {
        "walbraid".to_owned()
    } else {
        format!("walbraid --config {file}")
    };
    let extent = if request.owners.is_empty() {
        ""
    } else {
        "=all"
    };
    let owners = (!request.owners.is_empty()).then(|| {
        "   First create the owners' roles on the subscriber, and give its database the same \
         owner as the publisher's."
            .to_owned()
    });
    let mut steps = vec![
        format!("Wrote {file}, {publisher} and {subscriber}. Next:"),
        "1. Review the files. If you change a role or a database in the configuration, use".into(),
        format!("   \"{walbraid} init --print-sql publisher\" (or subscriber) for the new SQL."),
        "2. Run the SQL as a superuser, in each server's database:".into(),
        format!("     psql PUBLISHER_ADMIN_URL -f {publisher}"),
        format!("     psql SUBSCRIBER_ADMIN_URL -f {subscriber}"),
    ];
    steps.extend(owners);
    steps.extend([
        "   The first stops if publishing would make UPDATE and DELETE fail on a table.".into(),
        "3. Start the stream:".into(),
        format!("     {walbraid} setup --create-schema{extent}"),
        format!("     {walbraid} run"),
    ]);
    steps
}

/// Creates all files or none. A script that already has the right content is kept.
fn create_files(configuration: &NewFile, scripts: [&NewFile; 2]) -> Result<(), Stop> {
    let is_current = |script: &NewFile| {
        script.path.is_file() && fs::read_to_string(&script.path).is_ok_and(|t| t == script.text)
    };
    let missing = scripts.into_iter().filter(|script| !is_current(script));
    let mut created = Vec::new();
    for file in std::iter::once(configuration).chain(missing) {
        let mut options = File::options();
        let opened = options.write(true).create_new(true).mode(file.mode);
        let written = opened.open(&file.path).and_then(|mut handle| {
            created.push(&file.path);
            handle.write_all(file.text.as_bytes())
        });
        if let Err(error) = written {
            for path in created {
                let _ = fs::remove_file(path);
            }
            let hint = match error.kind() {
                ErrorKind::AlreadyExists if file.path == configuration.path => {
                    "To see its SQL, run \"walbraid init --print-sql publisher\" (or subscriber). \
                     Remove the file to start again, or choose another name with --config."
                }
                ErrorKind::AlreadyExists => {
                    "It holds other SQL than these options need. Move both servers' SQL files \
                     away, or choose another name with --config. No file was written."
                }
                _ => "Choose a file in a writable directory with --config.",
            };
            let message = format!("cannot create \"{}\": {error}", file.path.display());
            return Err(Stop::new(StopKind::Usage, message).hint(hint));
        }
    }
    Ok(())
}
