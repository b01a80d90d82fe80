//! Puts both databases of a released stream back, with their slots, topics and files.
//!
//! The servers are new, so each slot can be created before its stored position and advanced to it.

use std::path::PathBuf;

use futures_util::future::join_all;
use serde_json::Value;
use walbraid_schemas::envelope::Version;
use walbraid_tests::bed::Bed;
use walbraid_tests::session::{Session, with_database};
use walbraid_tests::stack::Stack;

use crate::restore::{
    find_topic_id, keep_former_defaults, register_schema, side_topic, write_records,
};
use crate::{Release, V0_4, V0_5, V0_6};

/// The names of the replication origins contain the OID.
const CREATE_DATABASE: &str = "CREATE DATABASE released OID 50000 STRATEGY FILE_COPY";

/// The main topic's name in the fixtures. The bed's replaces it.
const STORED_TOPIC: &str = "released_topic";

/// Stands in for a connection pooler, and notes what it is asked to do.
const POOLER: &str = r#"echo "$1" >> "$0.log""#;

/// A fixture on servers of its own. The bed's URLs lead to the restored databases.
pub(crate) struct RestoredPair {
    pub(crate) bed: Bed,
    pub(crate) folder: PathBuf,
    fixture: Release,
    /// Each text of the fixture that names its surroundings, and the text for these servers.
    replacements: Vec<(String, String)>,
}

fn to_hex(text: &str) -> String {
    String::from_iter(text.bytes().map(|byte| format!("{byte:02x}")))
}

/// An export's state has the size of each partition's last event, which names the topic once.
fn resize_last_events(record: &mut Value, topic: &str) {
    if !record["key"]
        .as_str()
        .is_some_and(|key| key.starts_with("offsets/"))
    {
        return;
    }
    let mut offsets: Value = record["text"].as_str().unwrap().parse().unwrap();
    for end in offsets["ends"].as_object_mut().unwrap().values_mut() {
        let stored = usize::try_from(end["bytes"].as_u64().unwrap()).unwrap();
        end["bytes"] = (stored + topic.len() - STORED_TOPIC.len()).into();
    }
    record["text"] = offsets.to_string().into();
}

impl RestoredPair {
    pub(crate) async fn restore(fixture: Release) -> Self {
        let mut bed = Bed::on(Stack::own(18, 18).await).await.bare();
        bed.both(CREATE_DATABASE).await;
        bed.publisher_url = with_database(&bed.publisher_url, "released");
        bed.subscriber_url = with_database(&bed.subscriber_url, "released");
        let mut pair = Self {
            folder: bed.write(&bed.config(), "unused").parent().unwrap().into(),
            bed,
            fixture,
            replacements: Vec::new(),
        };
        pair.list_replacements().await;
        pair.create_topics().await;
        pair.install_files();
        tokio::join!(
            pair.restore_database("publisher.sql", &pair.bed.publisher_url),
            pair.restore_database("subscriber.sql", &pair.bed.subscriber_url),
            pair.fill_topics(),
        );
        pair
    }

    async fn list_replacements(&mut self) {
        let bed = &self.bed;
        let names = [
            ("postgres://publisher.example", &*bed.publisher_url),
            ("postgres://subscriber.example", &bed.subscriber_url),
            ("kafka.example:9092", &bed.topic.kafka),
            ("http://registry.example", &bed.stack.addresses.registry_url),
            ("/etc/walbraid", self.folder.to_str().unwrap()),
            (STORED_TOPIC, &bed.topic.name),
        ];
        self.replacements = Vec::from(names.map(|(old, new)| (old.into(), new.into())));
        let stored = self.fixture.read("../system-identifiers.txt");
        let servers = [bed.publisher().await, bed.subscriber().await];
        for (old, server) in stored.lines().zip(servers) {
            let select = "SELECT system_identifier FROM pg_control_system()";
            let new = server.value(select).await;
            assert_eq!(old.len(), new.len(), "a claim stores the length");
            self.replacements.push((to_hex(old), to_hex(&new)));
            self.replacements.push((old.into(), new));
        }
    }

    pub(crate) fn read(&self, name: &str) -> String {
        let replace = |text: String, (old, new): &(String, String)| text.replace(old, new);
        (self.replacements.iter()).fold(self.fixture.read(name), replace)
    }

    fn read_json_lines(&self, name: &str) -> Vec<Value> {
        Vec::from_iter(self.read(name).lines().map(|line| line.parse().unwrap()))
    }

    fn install_files(&self) {
        let write = |name: &str, text: &str| std::fs::write(self.folder.join(name), text).unwrap();
        write("pooler", POOLER);
        write("pooler.log", "");
        let is_from = |release: Release| self.fixture.0.starts_with(release.0);
        let has_former_defaults = [V0_4, V0_5, V0_6].into_iter().any(is_from);
        for entry in std::fs::read_dir(self.fixture.locate("")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.ends_with(".toml") && has_former_defaults {
                write(&name, &keep_former_defaults(&self.read(&name)));
            } else if name.ends_with(".toml") {
                write(&name, &self.read(&name));
            }
        }
    }

    /// An empty line ends a transaction, and `\ir` includes a file, as in psql.
    async fn restore_database(&self, name: &str, url: &str) {
        let session = Session::open(url).await;
        for part in self.read(name).split("\n\n") {
            match part.strip_prefix("\\ir ") {
                Some(included) => session.run(&self.fixture.read(included)).await,
                None => session.run(part).await,
            }
        }
    }

    /// An export's state gets the new id of each topic whose former id the fixture lists.
    async fn create_topics(&mut self) {
        let create = async |stored: Value| {
            let topic = side_topic(&self.bed.topic, stored["suffix"].as_str().unwrap());
            topic.create(1).await;
            let former_id = stored["id"].as_str()?.to_owned();
            Some((former_id, find_topic_id(&topic).await))
        };
        let topics = self.read_json_lines("topics.jsonl");
        let ids = join_all(topics.into_iter().map(create)).await;
        self.replacements.extend(ids.into_iter().flatten());
    }

    async fn fill_topics(&self) {
        let has_registry = self.fixture.read("walbraid.toml").contains("[registry]");
        let mut records = self.read_json_lines("records.jsonl");
        for record in &mut records {
            resize_last_events(record, &self.bed.topic.name);
        }
        let restore = async |stored: Value| {
            let topic = side_topic(&self.bed.topic, stored["suffix"].as_str().unwrap());
            let mut own = records.clone();
            own.retain(|record| record["suffix"] == stored["suffix"]);
            write_records(&topic, &own).await;
            // The registry is shared, so the id in the records may belong to any schema.
            let is_envelope = |record: &Value| record["headers"]["walbraid.kind"].is_string();
            if has_registry && own.iter().any(is_envelope) {
                let subject = format!("{}-value", topic.name);
                let registry_url = &self.bed.stack.addresses.registry_url;
                register_schema(registry_url, &subject, Version::V1.schema()).await;
            }
            let (key, value) = stored["setting"].as_str().unwrap().split_once('=').unwrap();
            topic.configure(key, value).await;
        };
        let topics = self.read_json_lines("topics.jsonl");
        join_all(topics.into_iter().map(restore)).await;
    }
}
