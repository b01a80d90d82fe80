//! Tests of the findings about a schema map.

use walbraid_schemas::error::finding::Standing;

use super::*;

fn names(text: &str) -> BTreeSet<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn claim(entries: &str, published: &str) -> SchemaClaim {
    SchemaClaim {
        map: SchemaMap::parse(&Vec::from_iter(names(entries))).unwrap(),
        published: names(published),
    }
}

fn survey(own: SchemaClaim, other: SchemaClaim) -> SchemaMapSurvey {
    SchemaMapSurvey {
        claim: own,
        others: BTreeMap::from([("other".to_owned(), other)]),
        publisher_schemas: names("public audit"),
        ..SchemaMapSurvey::default()
    }
}

/// One word for each finding.
fn summarize(survey: &SchemaMapSurvey, is_ready: bool) -> String {
    let word = |finding: &Finding| match finding.standing {
        Standing::Good(_) => "good",
        Standing::Warning(_) => "warning",
        Standing::Error(_) => "error",
    };
    Vec::from_iter(survey.judge(is_ready).iter().map(word)).join(" ")
}

#[test]
fn schemas_are_judged_beside_another_stream() {
    for (own, other, before_setup, afterwards) in [
        (("", "public"), ("", "public"), "", ""),
        (("public=a", "a"), ("public=b", "b"), "", ""),
        (("pubic=a", "public"), ("", ""), "error", "warning"),
        (("public=a", "a"), ("", "a"), "error", "error"),
        (("", "a"), ("public=a", "a"), "error", "error"),
        (("public=b", "a b"), ("public=a", "a"), "error", "error"),
        (("public=a", "a audit"), ("", "audit"), "warning", "warning"),
    ] {
        let survey = survey(claim(own.0, own.1), claim(other.0, other.1));
        let found = [false, true].map(|is_ready| summarize(&survey, is_ready));
        assert_eq!(found, [before_setup, afterwards], "{own:?} {other:?}");
    }
}

#[test]
fn each_thing_that_cannot_be_mapped_is_an_error() {
    let mut survey = survey(claim("public=a", "a"), SchemaClaim::default());
    survey.reference_columns = vec!["a.t.c (regclass)".to_owned()];
    survey.extension_tables = vec![TableName::new("a", "spatial_ref_sys")];
    survey.moved_extensions = vec![MovedExtension {
        name: "citext".to_owned(),
        publisher_schema: "public".to_owned(),
        subscriber_schema: "extensions".to_owned(),
    }];
    assert_eq!(summarize(&survey, true), "error error error");
}

#[test]
fn the_nearest_unmapped_schema_is_suggested() {
    let map = claim("audit=history", "").map;
    for (source, expected) in [
        ("pubic", Some("public")),
        ("PUBLIC", Some("public")),
        ("audi", None),
        ("billing", None),
    ] {
        let hint = suggest_source(&map, source, &names("public audit"));
        assert_eq!(hint.split('"').nth(1), expected, "{source}");
    }
}
