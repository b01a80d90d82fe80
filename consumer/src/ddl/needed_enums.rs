//! Keeps an outdated description of an enum from undoing later changes to it.
//!
//! A command describes the enums that it needs as they were when it ran. Another transaction can
//! add or rename their labels, and commit first.

use walbraid_catalog::parse_labels;
use walbraid_reader::error::Failure;
use walbraid_schemas::StopKind;
use walbraid_schemas::ddl::{DescriptionReason, ObjectDescription, SchemaChange};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::store::former_labels;

const LABELS: &str = "labels";

/// Whether the subscriber's labels follow from the described ones by additions, or by renames that
/// have reused a label.
fn is_outdated(described: &[String], present: &[String], has_reused_label: bool) -> bool {
    let kept = Vec::from_iter(present.iter().filter(|one| described.contains(one)));
    kept.len() == described.len() && (has_reused_label || kept.into_iter().eq(described))
}

fn is_needed_enum(object: &ObjectDescription) -> bool {
    object.kind == "enum" && object.reason == DescriptionReason::Needed
}

/// The enum's schema can be someone else's on the subscriber.
fn explain_missing_right(failure: Failure, name: &str) -> Failure {
    match failure {
        Failure::Definite(stop) if stop.kind == StopKind::MissingRight => {
            let detail = format!("The schema change needs enum {name}.");
            Failure::Definite(stop.detail(detail).hint(
                "On the subscriber, grant the apply role USAGE and CREATE on the enum's schema, or \
                 rename that schema if it has another purpose.",
            ))
        }
        other => other,
    }
}

/// Gives each outdated description the subscriber's labels.
pub(super) async fn keep_newer_labels(
    session: &Session,
    change: &mut SchemaChange,
) -> Result<(), Failure> {
    let subjects = change.subjects.iter_mut().filter(|one| one.is_needed);
    for object in Vec::from_iter(subjects.flat_map(|one| &mut one.objects)) {
        if is_needed_enum(object)
            && let Some(present) = (former_labels::find_enum(session, &object.name).await)
                .map_err(|failure| explain_missing_right(failure, &object.name))?
        {
            let described = object.facts.get(LABELS).and_then(|one| parse_labels(one));
            let described = described.unwrap_or_default();
            let labels = parse_labels(&present.labels).unwrap_or_default();
            if is_outdated(&described, &labels, present.has_reused_label) {
                object.facts.insert(LABELS.to_owned(), present.labels);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_is_outdated_only_if_the_subscriber_has_all_its_labels() {
        let split = |labels: &str| Vec::from_iter(labels.chars().map(String::from));
        for (described, present, is_reused, expected) in [
            ("abc", "ab", false, false),
            ("abc", "ba", true, false),
            ("ab", "ba", false, false),
            ("ab", "abc", false, true),
            ("ab", "cadb", false, true),
            ("", "a", false, true),
            ("ab", "ba", true, true),
            ("ab", "zab", true, true),
        ] {
            let found = is_outdated(&split(described), &split(present), is_reused);
            assert_eq!(found, expected, "{described} {present} {is_reused}");
        }
    }
}
