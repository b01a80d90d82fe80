//! `walbraid init`: writes a first configuration file. It connects to no server.

mod grants;

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::Environment;

use crate::args::install::InitArgs;
use crate::config::{self, ServerSides};
use crate::report::output::block;

/// Writes the file, unless it exists, and prints the SQL for both servers.
pub(crate) fn run(path: &Path, options: &InitArgs) -> Result<(), Stop> {
    let name = format!(
        "walbraid_{}",
        options.stream.to_lowercase().replace(['-', '.'], "_")
    );
    let text = configuration(options, &name);
    let environment = Environment::of_process();
    let config = config::parse("init", &text, [], &[], &environment, ServerSides::BOTH).map_err(
        |invalid| {
            let problems: Vec<String> = invalid
                .violations()
                .iter()
                .map(ToString::to_string)
                .collect();
            Stop::new(
                StopKind::Usage,
                "the options do not form a valid configuration",
            )
            .detail(problems.join("\n"))
            .hint("Correct the options; see walbraid init --help. No file was written.")
        },
    )?;
    write(path, &text)?;
    let new_publication = options.publication.is_none().then_some(name.as_str());
    block(format_args!("-- Wrote {path:?}. Review its addresses.\n"));
    let publisher = &config.producer.publisher.connect;
    let subscriber = &config.consumer.subscriber.connect;
    let (schemas, owners) = (&options.schemas, &options.owners);
    if owners.is_empty() {
        block(grants::publisher(publisher, schemas, new_publication));
        block(grants::subscriber(subscriber, schemas));
        block("-- Next: walbraid setup --create-schema, then walbraid run");
    } else {
        block(grants::migration_publisher(
            publisher,
            schemas,
            new_publication,
        ));
        block(grants::migration_subscriber(subscriber, schemas, owners));
        block("-- Next: walbraid setup --create-schema=all");
    }
    Ok(())
}

fn configuration(options: &InitArgs, slot: &str) -> String {
    let quoted = |text: &str| toml::Value::String(text.to_owned()).to_string();
    format!(
        include_str!("init/template.txt"),
        stream = quoted(&options.stream),
        publisher = quoted(&options.publisher),
        publication = quoted(options.publication.as_deref().unwrap_or(slot)),
        slot = quoted(slot),
        kafka = quoted(&options.kafka),
        topic = quoted(&format!("walbraid.{}", options.stream)),
        registry = quoted(&options.registry),
        subscriber = quoted(&options.subscriber),
    )
}

/// The URLs may contain passwords, so only the owner can read the file.
fn write(path: &Path, text: &str) -> Result<(), Stop> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| {
            let hint = match error.kind() {
                ErrorKind::AlreadyExists => {
                    "Remove the file, or choose another name with --config."
                }
                _ => "Choose a file in a writable directory with --config.",
            };
            let message = format!("cannot create \"{}\": {error}", path.display());
            Stop::new(StopKind::Usage, message).hint(hint)
        })
}
