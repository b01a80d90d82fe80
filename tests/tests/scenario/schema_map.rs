//! `subscriber.schemas`: several databases in one subscriber, each under its own schema.
//!
//! This file has the fixture. A stream is right if its schemas equal those of a copy of its
//! publisher after `ALTER SCHEMA … RENAME`, and the subscriber's other schemas are unchanged.

mod boundaries;
mod commands;
mod comparison;
mod dump;
mod guide;
mod installation;
mod migrations;
mod names;
mod refusals;
mod rows;

use std::collections::BTreeSet;

use walbraid_tests::bed::Bed;
use walbraid_tests::clients::Client;
use walbraid_tests::config::Config;
use walbraid_tests::session::Session;

use self::dump::DatabaseDump;

/// One subscriber database for several streams. Its decoys have the names of the publishers'
/// objects, so a name that was not translated changes them instead of causing an error.
struct SharedSubscriber {
    bed: Bed,
    decoy_schemas: BTreeSet<String>,
    decoys: DatabaseDump,
}

/// A publisher database and its stream into a [`SharedSubscriber`].
struct MappedStream {
    /// Its `subscriber_url` is that of the shared subscriber.
    bed: Bed,
    pairs: Vec<(String, String)>,
}

impl SharedSubscriber {
    /// Runs `decoys`. Schema `public` and the schemas that they create must then stay as they are.
    async fn new(decoys: &str) -> Self {
        let bed = crate::schema_diff::create_schema::long::bed(&Client::find("pg_dump").await)
            .await
            .bare();
        Self::in_bed(bed, decoys).await
    }

    /// Like [`Self::new`], on the servers of `bed`.
    async fn in_bed(bed: Bed, decoys: &str) -> Self {
        bed.run_on_subscriber(decoys).await;
        let mut decoys = DatabaseDump::read(&bed.subscriber_url, "").await;
        let mut decoy_schemas = decoys.list_schemas();
        decoy_schemas.insert("public".to_owned());
        decoys.retain_schemas(&decoy_schemas);
        Self {
            bed,
            decoy_schemas,
            decoys,
        }
    }

    /// Creates an empty publisher database. `pairs` are the unquoted sources and targets.
    async fn add_stream(&self, pairs: &[(&str, &str)]) -> MappedStream {
        let mut bed = self.bed.open_beside().await;
        bed.subscriber_url.clone_from(&self.bed.subscriber_url);
        let to_owned = |(source, target): &(&str, &str)| (source.to_string(), target.to_string());
        let pairs = pairs.iter().map(to_owned).collect();
        MappedStream { bed, pairs }
    }

    /// Compares the definitions, owners, privileges, comments, rows and sequence values.
    async fn assert_decoys_unchanged(&self) {
        let mut found = DatabaseDump::read(&self.bed.subscriber_url, "").await;
        found.retain_schemas(&self.decoy_schemas);
        self.decoys.assert_equal(&found, &[]);
    }
}

impl MappedStream {
    /// The smallest configuration with the map.
    fn config(&self) -> Config {
        let entries = self.pairs.iter();
        let entries = entries.map(|(source, target)| [quote(source), quote(target)].join("="));
        let entries = Vec::from_iter(entries);
        let mut config = self.bed.config();
        config.set("subscriber", "schemas", format!("{entries:?}"));
        config
    }

    /// The configuration with the map, an initial copy and replicated DDL.
    fn replicating(&self) -> Config {
        let mut config = self.config();
        config
            .text("ddl", "mode", "replicate")
            .text("snapshot", "mode", "initial");
        config
    }

    /// Compares definitions and rows with a renamed copy of the publisher, without owners,
    /// privileges and comments. Exactly the entries in `except` differ, such as `VIEW billing.v`.
    async fn assert_like_renamed(&self, except: &[&str]) {
        let options = "--no-privileges --no-comments";
        self.compare_with_renamed(options, except).await;
    }

    /// Like [`Self::assert_like_renamed`], with privileges and comments.
    async fn assert_like_renamed_with_access(&self, except: &[&str]) {
        self.compare_with_renamed("", except).await;
    }

    async fn compare_with_renamed(&self, options: &str, except: &[&str]) {
        // PostgreSQL spells some expressions differently once it has read its own output, so the
        // subscriber's definitions are copied too.
        let (bed, copy) = (&self.bed, self.bed.open_beside().await);
        tokio::join!(
            dump::copy_database(&bed.publisher_url, &copy.publisher_url, ""),
            dump::copy_database(&bed.subscriber_url, &copy.subscriber_url, "--schema-only"),
        );
        let renamed = copy.publisher().await;
        self.rename_schemas(&renamed).await;

        let options = format!("--schema-only --no-owner {options}");
        let (mut expected, mut found) = tokio::join!(
            DatabaseDump::read(&copy.publisher_url, &options),
            DatabaseDump::read(&copy.subscriber_url, &options),
        );
        expected.add_checksums(&renamed).await;
        found.add_checksums(&bed.subscriber().await).await;
        let mut schemas = expected.list_schemas();
        assert!(!schemas.is_empty(), "the publisher has no objects");
        schemas.extend(self.pairs.iter().map(|(_, target)| target.clone()));
        found.retain_schemas(&schemas);
        expected.assert_equal(&found, except);
    }

    /// Renames all sources at once. Extensions return to the schema that they were in.
    async fn rename_schemas(&self, session: &Session) {
        const RESTORE_EXTENSIONS: &str = "SELECT string_agg(format(
            'CREATE SCHEMA IF NOT EXISTS %1$s; ALTER EXTENSION %2$I SET SCHEMA %1$s;',
            extnamespace::regnamespace, extname), '') FILTER (WHERE extrelocatable)
            FROM pg_extension";
        let restore = session.rows(RESTORE_EXTENSIONS).await.concat();
        for (number, (source, _)) in self.pairs.iter().enumerate() {
            let source = quote(source);
            let rename = format!(
                "CREATE SCHEMA IF NOT EXISTS {source};
                 ALTER SCHEMA {source} RENAME TO renamed_{number}"
            );
            session.run(&rename).await;
        }
        for (number, (_, target)) in self.pairs.iter().enumerate() {
            let rename = format!("ALTER SCHEMA renamed_{number} RENAME TO {}", quote(target));
            session.run(&rename).await;
        }
        for sql in restore.into_iter().flatten() {
            session.run(&sql).await;
        }
    }
}

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
