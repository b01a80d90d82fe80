//! The configuration for a stream's goals, with the settings that this release recommends.

use rand::distr::{Alphanumeric, SampleString};
use walbraid_schemas::{Stop, StopKind};

use super::request::{SCHEMA_MAP_KEY, SqlRequest};
use super::retention::{RETENTION_KEY, choose_retention_ms};
use crate::config::Config;
use crate::config::draft::ConfigDraft;
use crate::operator::options::init::{EXAMPLE_REGISTRY, EXAMPLE_SUBSCRIBER, InitArgs, StreamGoal};

const PASSWORD_CHARS: usize = 32;
const SUBJECT: &str = "the configuration";

const HEADER: &str = "# \"walbraid help configuration\" describes every key.\n\
    # Setup gives the topic kafka.retention_ms, which must exceed your longest outage.";

/// Returns the configuration and the text of its file. `settings` are `--set` options.
pub fn write_configuration(
    options: &InitArgs,
    request: &SqlRequest,
    settings: &[String],
) -> Result<(Config, String), Stop> {
    let build = || {
        let mut draft = draft_goals(options);
        draft.override_keys(settings)?;
        draft.add_keys(&options.translated);
        choose_streaming(&mut draft);
        choose_registry(&mut draft);
        let config = draft.validate(SUBJECT)?;
        refuse_contradictions(options, &config)?;
        if !config.schema_map().is_empty() {
            draft.set_list(SCHEMA_MAP_KEY, &config.schema_map().to_entries());
        }
        if draft.get(RETENTION_KEY).is_none() {
            let delay = config.consumer.replication.delay;
            draft.set_number(RETENTION_KEY, choose_retention_ms(delay));
        }
        add_passwords(&mut draft, &config, request.is_clone);
        let config = draft.validate(SUBJECT)?;
        if request.is_reversible {
            super::reverse::configure(&config)?;
        }
        let text = format!("{HEADER}\n{}\n{}", request.to_comment(), draft.to_toml());
        Ok((config, text))
    };
    build().map_err(|stop: Stop| {
        let hint = stop.hint.as_deref();
        let hint = hint.unwrap_or("Correct the options; see walbraid init --help.");
        let hint = format!("{hint} No file was written.");
        stop.hint(hint)
    })
}

fn draft_goals(options: &InitArgs) -> ConfigDraft {
    let (mut draft, slot) = (ConfigDraft::default(), options.name_slot());
    let topic = format!("walbraid.{}", options.stream);
    let mut keys: Vec<(&str, &str)> = vec![
        ("stream", &options.stream),
        ("publisher.url", &options.publisher),
        (
            "publisher.publication",
            options.publication.as_ref().unwrap_or(&slot),
        ),
        ("publisher.slot", &slot),
        ("publisher.failover", "auto"),
        ("publisher.keyless_tables", "full"),
        ("kafka.bootstrap.servers", &options.kafka),
        ("kafka.topic", &topic),
    ];
    if !options.no_ddl {
        keys.push(("ddl.mode", "replicate"));
    }
    if options.has_subscriber() {
        keys.extend([
            ("subscriber.url", options.subscriber.as_str()),
            ("consumer.on_error", "wait"),
            ("snapshot.mode", "initial"),
        ]);
        draft.set_number("consumer.scrub_percent", 3);
        keys.extend((!options.no_ddl).then_some(("ddl.grants", "replicate")));
        keys.extend((!options.no_sequences).then_some(("sequences.mode", "replicate")));
        if !options.owners.is_empty() {
            draft.set_list("ddl.trusted_roles", &options.owners);
        }
    }
    if options.goals.contains(&StreamGoal::Export) {
        keys.extend([
            ("export.topic_prefix", options.stream.as_str()),
            ("export.on_error", "wait"),
            ("export.on_rewrite", "again"),
            ("export.positions", "change"),
        ]);
    }
    keys.into_iter()
        .for_each(|(key, text)| draft.set(key, text));
    if let Some(url) = &options.registry {
        draft.set("registry.url", url.as_str());
    }
    if let Some(url) = &options.standby {
        draft.set("publisher.standby_url", url.as_str());
    }
    if options.slot_on_standby {
        draft.set_flag("publisher.slot_on_standby", true);
    }
    if options.whole_rows && options.goals.contains(&StreamGoal::Export) {
        draft.set_flag("export.whole_rows", true);
    }
    draft
}

/// Lets the publisher decode a large transaction while it is written. For an export, the producer
/// would read each such transaction twice if it has a rollback to a savepoint.
fn choose_streaming(draft: &mut ConfigDraft) {
    if draft.get("publisher.streaming").is_none() && draft.get("export.topic_prefix").is_none() {
        draft.set("publisher.streaming", "auto");
    }
}

/// Gives an Avro export an address to edit, because it cannot run without a registry.
fn choose_registry(draft: &mut ConfigDraft) {
    let is_avro_export = draft.get("export.topic_prefix").is_some()
        && draft.get("export.format").as_deref() != Some("json");
    if is_avro_export && draft.get("registry.url").is_none() {
        draft.set("registry.url", EXAMPLE_REGISTRY);
    }
}

fn refuse_contradictions(options: &InitArgs, config: &Config) -> Result<(), Stop> {
    let refuse = |message: &str, hint: &str| Err(Stop::new(StopKind::Usage, message).hint(hint));
    if options.whole_rows && !options.goals.contains(&StreamGoal::Export) {
        let hint = "Add export to --goal, or omit --whole-rows.";
        return refuse("--whole-rows needs the goal \"export\"", hint);
    }
    if !options.has_subscriber() {
        if config.sides.subscriber || options.subscriber != EXAMPLE_SUBSCRIBER {
            let hint = "Omit the subscriber, or use --goal replica,export.";
            return refuse("an export has no subscriber", hint);
        }
    } else if options.owners.is_empty() && config.consumer.replication.replicates_ddl {
        let hint = "Pass --owner for each role that owns the application's tables, or --no-ddl.";
        return refuse("replicating schema changes needs --owner", hint);
    }
    Ok(())
}

/// Generates a password for each connection string that has none. Two databases of one server
/// share their roles, and so the password. A clone inherits both.
fn add_passwords(draft: &mut ConfigDraft, config: &Config, is_clone: bool) {
    let publisher = &config.producer.publisher.connect;
    let subscriber = &config.consumer.subscriber.connect;
    let generate = || Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_CHARS);
    let first = generate();
    let is_inherited = is_clone && publisher.user() == subscriber.user();
    let second = match is_inherited || publisher.has_same_hosts(subscriber) {
        true => first.clone(),
        false => generate(),
    };
    // A standby has its primary's roles.
    if let Some((standby, url)) = publisher.standby().zip(draft.get("publisher.standby_url"))
        && standby.user() == publisher.user()
        && publisher
            .hash_password()
            .or(standby.hash_password())
            .is_none()
    {
        draft.set("publisher.standby_url", add_password(&url, &first));
    }
    for (key, connect, password) in [
        ("publisher.url", publisher, first),
        ("subscriber.url", subscriber, second),
    ] {
        if let Some(url) = draft.get(key).filter(|_| connect.hash_password().is_none()) {
            draft.set(key, add_password(&url, &password));
        }
    }
}

fn add_password(url: &str, password: &str) -> String {
    let is_url = url.starts_with("postgres://") || url.starts_with("postgresql://");
    let separator = match (is_url, url.contains('?')) {
        (false, _) => " ",
        (true, false) => "?",
        (true, true) if url.ends_with(['?', '&']) => "",
        (true, true) => "&",
    };
    format!("{url}{separator}password={password}")
}

#[cfg(test)]
mod tests {
    use walbraid_wire::{ConnectOptions, Environment};

    use super::*;

    #[test]
    fn a_password_can_be_added_to_every_form_of_connection_string() {
        for url in [
            "postgres://me@db",
            "postgresql://me@db/shop?sslmode=require",
            "postgres://me@db/shop?",
            "user=me host=db dbname='a?b'",
        ] {
            let parse = |text: &str| ConnectOptions::parse(text, &Environment::empty()).unwrap();
            let (before, after) = (parse(url), parse(&add_password(url, "p")));
            assert_eq!(before.hash_password(), None);
            assert_eq!(after.for_libpq("").0, before.for_libpq("").0);
            assert_eq!(after.for_libpq("").1, [("PGPASSWORD", "p".to_owned())]);
        }
    }
}
