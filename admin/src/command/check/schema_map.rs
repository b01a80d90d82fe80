//! Checks the schema map, and lists the publisher's objects that it does not fully translate.

use walbraid_catalog::CatalogObject;
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_subscriber::store::schema_maps;

use super::{has_passed, unchecked};
use crate::config::Config;
use crate::schema::schema_diff::{SchemaComparer, SchemaComparison};
use crate::schema::schema_map::SchemaMapSurvey;
use crate::servers::session::Session;

const SUBJECT: &str = CheckId::SchemaMap.subject();

/// Reports nothing if neither this stream nor another has a map.
pub(super) async fn findings(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
    is_ready: bool,
) -> Vec<Finding> {
    let map = config.schema_map();
    if map.is_empty() {
        // Other checks report a schema that cannot be read.
        let targets = schema_maps::read_foreign_targets(subscriber, &config.stream).await;
        if targets.unwrap_or_default().is_empty() {
            return Vec::new();
        }
    }
    let mut findings = match SchemaMapSurvey::read(config, publisher, subscriber).await {
        Ok(survey) => survey.judge(is_ready),
        Err(stop) => vec![CheckId::SchemaMap.report(stop)],
    };
    if map.is_empty() || findings.iter().any(|one| one.stop().is_some()) {
        return findings;
    }
    let accepted = Finding::good(SUBJECT, map.to_string());
    findings.insert(0, accepted.with_check(CheckId::SchemaMap));
    findings
}

/// Adds the objects that the map does not fully translate, if [`findings`] has accepted the map.
pub(super) async fn check_objects(
    config: &Config,
    comparison: Option<SchemaComparison>,
    findings: &mut Vec<Finding>,
) {
    let is_refusal = |one: &Finding| one.check == Some(CheckId::SchemaMap) && one.stop().is_some();
    if !has_passed(findings, CheckId::SchemaMap) || findings.iter().any(is_refusal) {
        return;
    }
    let comparison = match comparison {
        Some(comparison) => Ok(comparison),
        None => compare_schemas(config).await,
    };
    match comparison {
        Ok(found) => findings.extend(found.source.objects.values().flat_map(judge_object)),
        Err(cause) => findings.push(unchecked(SUBJECT, &cause)),
    }
}

async fn compare_schemas(config: &Config) -> Result<SchemaComparison, Stop> {
    let mut servers = SchemaComparer::open(config, "walbraid check").await?;
    servers.compare_once(config).await
}

fn judge_object(object: &CatalogObject) -> Vec<Finding> {
    let (id, mut findings) = (&object.id, Vec::new());
    if let Some(doubt) = object.translation_doubt() {
        let message = format!("walbraid does not create or change {id}");
        let summary = "objects cannot be translated";
        let finding = Finding::warning(SUBJECT, message, doubt.describe_remedy());
        findings.push(finding.grouped(SUBJECT, summary, id.to_string()));
    }
    if let Some(schema) = object.former_schema() {
        let message = format!("{id} keeps the publisher's schema name \"{schema}\"");
        let hint = "On the publisher, use a BEGIN ATOMIC body or a regclass literal, which are \
                    translated. Otherwise do not rely on the object on the subscriber.";
        let summary = "objects keep the publisher's schema name";
        let finding = Finding::warning(SUBJECT, message, hint).detail(
            "As after ALTER SCHEMA ... RENAME, a function's body, its search_path setting and a \
             name in a text value stay as they are. They fail, or use the subscriber's schema of \
             that name.",
        );
        findings.push(finding.grouped(SUBJECT, summary, id.to_string()));
    }
    findings
}
