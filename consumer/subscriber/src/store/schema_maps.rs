//! The schema map of each stream, which is stored in its row of `walbraid.streams`.
//!
//! A stream keeps the map with which it was announced, and no other stream may write to its
//! targets. A role that may not read the table finds no streams.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, Row};
use walbraid_reader::error::Failure;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote::literal;
use walbraid_schemas::{Stop, StopKind};

use super::inventories::Baseline;
use super::streams::{SECOND_STREAM_HINT, may_read};

const SHARING_DETAIL: &str = "A target of \"subscriber.schemas\" belongs to one stream, which may \
    change or drop anything in it.";

/// A stream of the subscriber, ready or not, with its map.
#[derive(Clone, Debug)]
pub struct StoredSchemaMap {
    pub stream: String,
    pub map: SchemaMap,
    /// The schemas of its tables when it was announced.
    announced: Vec<String>,
}

/// The schemas of the subscriber that a stream uses.
#[derive(Clone, Debug, Default)]
pub struct SchemaClaim {
    pub map: SchemaMap,
    /// The schemas of the replicated tables, by the subscriber's names.
    pub published: BTreeSet<String>,
}

impl SchemaClaim {
    /// The reason why this stream cannot share a subscriber with `stream`, whose claim is `other`.
    pub fn find_conflict(&self, stream: &str, other: &Self) -> Option<Stop> {
        let is_foreign = |schema: &&str| other.map.find_source(schema).is_some();
        let mut targets = self.map.pairs().map(|(_, target)| target);
        let used = |schema: &&str| is_foreign(schema) || other.published.contains(*schema);
        if let Some(target) = targets.find(used) {
            let message = format!(
                "\"subscriber.schemas\" maps to schema \"{target}\", which stream \"{stream}\" \
                 writes to"
            );
            let stop = Stop::new(StopKind::SubscriberShape, message).detail(SHARING_DETAIL);
            return Some(stop.hint(format!(
                "Choose another target. If stream \"{stream}\" is no longer needed, tear it down \
                 first, with its own configuration file."
            )));
        }
        let schema = self.published.iter().map(String::as_str).find(is_foreign)?;
        Some(describe_foreign_target(schema, stream))
    }
}

/// The error for a stream that publishes into `schema`, which is a target of stream `owner`.
pub fn describe_foreign_target(schema: &str, owner: &str) -> Stop {
    let message = format!(
        "schema \"{schema}\" is published, but on the subscriber it belongs to stream \"{owner}\""
    );
    Stop::new(StopKind::SubscriberShape, message)
        .detail(SHARING_DETAIL)
        .hint(
            "Add its tables to \"consumer.exclude_tables\". A stream that is not set up yet can \
             also give the schema another name with \"subscriber.schemas\".",
        )
}

/// All streams. The database may lack schema `walbraid`.
pub async fn list(client: &Client) -> Result<Vec<StoredSchemaMap>, Failure> {
    if may_read(client, "streams").await? != Some(true) {
        return Ok(Vec::new());
    }
    let is_dropped = |error: &Error| error.code() == Some(&SqlState::UNDEFINED_TABLE);
    let select = "SELECT * FROM walbraid.streams ORDER BY stream";
    match client.query_typed(select, &[]).await {
        // The teardown of the last stream drops the schema.
        Err(error) if is_dropped(&error) => Ok(Vec::new()),
        rows => rows?.iter().map(parse_row).collect(),
    }
}

fn parse_row(row: &Row) -> Result<StoredSchemaMap, Failure> {
    let names = |column: &str| -> Result<Vec<String>, Error> {
        let names: Option<Vec<String>> = row.try_get(column)?;
        Ok(names.unwrap_or_default())
    };
    let stream: String = row.try_get("stream")?;
    let (sources, targets) = (names("source_schemas")?, names("target_schemas")?);
    let map = SchemaMap::from_pairs(sources.into_iter().zip(targets)).map_err(|error| {
        let message = format!("the stored schema map of stream \"{stream}\" is invalid: {error}");
        Failure::definite(StopKind::Internal, message)
    })?;
    Ok(StoredSchemaMap {
        stream,
        map,
        announced: names("announced_schemas")?,
    })
}

/// The stream's map, or `None` if the subscriber does not have the stream.
pub async fn read(client: &Client, stream: &str) -> Result<Option<SchemaMap>, Failure> {
    let mut all = list(client).await?.into_iter();
    Ok(all.find(|one| one.stream == stream).map(|one| one.map))
}

/// The targets of the other streams, each with the name of its stream. Those of a stream that a
/// cutover has removed count until its teardown.
pub async fn read_foreign_targets(
    client: &Client,
    stream: &str,
) -> Result<BTreeMap<String, String>, Failure> {
    let mut owners = super::ended_streams::read_targets(client).await?;
    owners.retain(|_, owner| owner != stream);
    for other in list(client).await? {
        if other.stream != stream {
            let targets = other.map.pairs().map(|(_, target)| target.to_owned());
            owners.extend(targets.map(|target| (target, other.stream.clone())));
        }
    }
    Ok(owners)
}

/// A PL/pgSQL statement that runs `statement` if one of `schemas` is another stream's target. It
/// needs no schema.
pub fn build_if_foreign_target(stream: &str, schemas: &[String], statement: &str) -> String {
    let schemas = Vec::from_iter(schemas.iter().map(|schema| literal(schema))).join(", ");
    format!(
        "IF to_regclass('walbraid.streams') IS NULL THEN\n    NULL;\n\
         ELSIF EXISTS (SELECT FROM walbraid.streams s WHERE stream <> {}\n        \
         AND to_jsonb(s) -> 'target_schemas' ?| ARRAY[{schemas}]::text[]) THEN\n    \
         {statement}\nEND IF;",
        literal(stream)
    )
}

/// The claims of the other streams, as far as a stream with the map `own` can conflict with them.
/// Only a target conflicts with their tables, so an empty map reads no inventory.
pub async fn read_other_claims(
    client: &Client,
    stream: &str,
    own: &SchemaMap,
) -> Result<BTreeMap<String, SchemaClaim>, Failure> {
    let mut others = list(client).await?;
    others.retain(|other| other.stream != stream);
    let reads_inventories = !own.is_empty() && may_read(client, "inventories").await? == Some(true);
    let mut claims = BTreeMap::new();
    for other in others {
        let mut published = BTreeSet::from_iter(other.announced);
        if reads_inventories && let Some(baseline) = Baseline::load(client, &other.stream).await? {
            published = list_written_schemas(baseline);
        }
        let map = other.map;
        claims.insert(other.stream, SchemaClaim { map, published });
    }
    Ok(claims)
}

fn list_written_schemas(baseline: Baseline) -> BTreeSet<String> {
    let (mut inventory, excluded) = (baseline.inventory, baseline.excluded);
    inventory.members.retain(|one| !excluded.contains(&one.oid));
    let tables = inventory.list_targets();
    tables.map(|table| table.schema.clone()).collect()
}

/// Fails if the stream was announced with another map, or if its claim conflicts with another's.
/// The lock keeps other announcements waiting until the transaction ends.
pub(super) async fn lock_and_check(
    client: &Client,
    stream: &str,
    claim: &SchemaClaim,
) -> Result<(), Failure> {
    let lock = "LOCK TABLE walbraid.streams IN SHARE UPDATE EXCLUSIVE MODE";
    client.batch_execute(lock).await?;
    refuse_changed(client, stream, &claim.map).await?;
    let others = read_other_claims(client, stream, &claim.map).await?;
    let mut others = others.iter();
    let conflict = others.find_map(|(name, other)| claim.find_conflict(name, other));
    conflict.map_or(Ok(()), |stop| Err(Failure::Definite(stop)))
}

/// Stores the claim of a stream that this transaction has announced.
pub(super) async fn record(
    client: &Client,
    stream: &str,
    claim: &SchemaClaim,
) -> Result<(), Failure> {
    if claim.map.is_empty() && claim.published.is_empty() {
        return Ok(());
    }
    let update = "UPDATE walbraid.streams
                  SET source_schemas = $2, target_schemas = $3, announced_schemas = $4
                  WHERE stream = $1";
    let (sources, targets): (Vec<&str>, Vec<&str>) = claim.map.pairs().unzip();
    let published = Vec::from_iter(&claim.published);
    client
        .execute(update, &[&stream, &sources, &targets, &published])
        .await?;
    Ok(())
}

/// The refusal of `configured`, if the stream was set up with another map.
pub async fn find_change(
    client: &Client,
    stream: &str,
    configured: &SchemaMap,
) -> Result<Option<Stop>, Failure> {
    let stored = read(client, stream).await?;
    Ok(stored.and_then(|stored| describe_change(stream, &stored, configured)))
}

/// Fails if the stream was set up with another map, or if a configured map cannot be checked.
pub async fn refuse_changed(
    client: &Client,
    stream: &str,
    configured: &SchemaMap,
) -> Result<(), Failure> {
    if !configured.is_empty() && may_read(client, "streams").await? == Some(false) {
        let message = "the subscriber's role may not read table walbraid.streams";
        let stop = Stop::new(StopKind::MissingRight, message)
            .detail(
                "\"subscriber.schemas\" must be checked against the maps that are stored there.",
            )
            .hint(
                "Run the subscriber's script from \"walbraid init\". Another role than the \
                 stream's needs USAGE on schema walbraid, and SELECT on that table.",
            );
        return Err(Failure::Definite(stop));
    }
    let change = find_change(client, stream, configured).await?;
    change.map_or(Ok(()), |stop| Err(Failure::Definite(stop)))
}

/// The refusal of `configured`, unless it equals `stored`.
pub fn describe_change(stream: &str, stored: &SchemaMap, configured: &SchemaMap) -> Option<Stop> {
    if stored == configured {
        return None;
    }
    let describe = |map: &SchemaMap| match map.is_empty() {
        true => "no schema map".to_owned(),
        false => format!("the schema map {map}"),
    };
    let message = format!(
        "stream \"{stream}\" was set up with {}, but the configuration has {}",
        describe(stored),
        describe(configured)
    );
    let restore = match stored.is_empty() {
        true => "Remove \"subscriber.schemas\"",
        false => "Restore the previous value of \"subscriber.schemas\"",
    };
    let stop = Stop::new(StopKind::Usage, message)
        .detail("The stream's changes would go to other tables than its earlier rows.");
    Some(stop.hint(format!(
        "{restore}. {SECOND_STREAM_HINT} To change this stream's map, run \"walbraid teardown\" \
         and set it up again."
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &str) -> SchemaMap {
        SchemaMap::parse(&Vec::from_iter(entries.split_whitespace())).unwrap()
    }

    fn claim((entries, published): (&str, &str)) -> SchemaClaim {
        SchemaClaim {
            map: map(entries),
            published: published.split_whitespace().map(str::to_owned).collect(),
        }
    }

    #[test]
    fn a_target_belongs_to_one_stream() {
        let (taken, foreign) = (Some("maps to schema \"a\""), Some("\"a\" is published"));
        for (own, other, expected) in [
            (("", "public"), ("", "public"), None),
            (("public=a", "a"), ("public=b", "b"), None),
            (("public=a", "a"), ("", "public"), None),
            (("public=a", "a audit"), ("public=b", "b audit"), None),
            (("a=b", "b"), ("public=a", "a"), None),
            (("public=a", ""), ("app=a", ""), taken),
            (("public=a", "a"), ("", "a"), taken),
            (("", "a public"), ("public=a", ""), foreign),
            (("public=b", "a b"), ("public=a", "a"), foreign),
        ] {
            let (own, other) = (claim(own), claim(other));
            let found = own.find_conflict("other", &other).map(|stop| stop.message);
            assert_eq!(found.is_some(), expected.is_some(), "{own:?} {other:?}");
            let message = found.unwrap_or_default();
            assert!(message.contains(expected.unwrap_or_default()), "{message}");
            let reverse = other.find_conflict("own", &own);
            assert_eq!(reverse.is_some(), expected.is_some(), "{own:?} {other:?}");
        }
    }

    #[test]
    fn only_the_stored_map_is_accepted() {
        for (stored, configured, remedy) in [
            ("", "", None),
            ("a=b c=d", "c=d a=b", None),
            ("", "a=b", Some("Remove")),
            ("a=b", "", Some("Restore")),
            ("a=b", "a=c", Some("Restore")),
            ("a=b", "a=B", Some("Restore")),
            ("a=b", "a=b c=d", Some("Restore")),
        ] {
            let stop = describe_change("shop", &map(stored), &map(configured));
            let hint = stop.and_then(|stop| stop.hint);
            let verb = hint.as_deref().and_then(|hint| hint.split(' ').next());
            assert_eq!(verb, remedy, "{stored} -> {configured}");
        }
    }
}
