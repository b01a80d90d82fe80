//! Tests of reading a schema map and of looking names up in it.

#![allow(clippy::unwrap_used)]

use super::*;

#[test]
fn entries_are_read_with_their_case_and_quotes() {
    let long = "n".repeat(63);
    for (entry, source, target) in [
        ("public=billing", "public", "billing"),
        (" Shop = shop-1 ", "Shop", "shop-1"),
        (r#""a.b=c"="it's ""é""""#, "a.b=c", "it's \"é\""),
        (&format!("public={long}"), "public", &long),
    ] {
        let map = SchemaMap::parse(&[entry]).unwrap();
        assert!(map.pairs().eq([(source, target)]), "{entry}");
        assert_eq!(SchemaMap::parse(&map.to_entries()), Ok(map));
    }
}

#[test]
fn invalid_maps_are_refused() {
    use SchemaMapError::*;
    for entry in [
        "", "a", "a=", "=b", "a=b=c", "a.t=b.t", "*=b", "\"a=b", "\"\"=b", "a b=c",
    ] {
        assert_eq!(SchemaMap::parse(&[entry]), Err(Malformed(entry.into())));
    }
    let long = "é".repeat(32);
    for (entries, error) in [
        (&[&*format!("a={long}")][..], TooLong(long)),
        (&["pg_catalog=a"], Reserved("pg_catalog".into())),
        (&["a=walbraid"], Reserved("walbraid".into())),
        (&["a=a"], Unchanged("a".into())),
        (&["a=b", "a=c"], RepeatedSource("a".into())),
        (&["a=c", "b=c"], RepeatedTarget("c".into())),
    ] {
        assert_eq!(SchemaMap::parse(entries), Err(error));
    }
}

#[test]
fn all_entries_apply_at_once() {
    let map = SchemaMap::parse(&["a=b", "b=c"]).unwrap();
    for (schema, on_subscriber, on_publisher) in [
        ("a", Some("b"), None),
        ("b", Some("c"), Some("a")),
        ("c", None, Some("b")),
        ("d", Some("d"), Some("d")),
    ] {
        assert_eq!(map.to_subscriber(schema), on_subscriber, "{schema}");
        assert_eq!(map.to_publisher(schema), on_publisher, "{schema}");
    }
    assert_eq!(map.translate_schema("a").unwrap(), "b");
    let refusal = map.translate_schema("c").unwrap_err();
    assert_eq!(refusal.kind, StopKind::SubscriberShape);
}

#[test]
fn every_short_entry_is_refused_or_written_back() {
    let alphabet = ['a', 'é', '"', '=', ' ', '.'];
    let mut accepted = 0;
    for mut number in 0..alphabet.len().pow(7) {
        let mut entry = String::new();
        while number > 0 {
            entry.push(alphabet[number % alphabet.len()]);
            number /= alphabet.len();
        }
        if let Some((source, target)) = entry::parse(&entry) {
            let written = entry::write(&source, &target);
            assert_eq!(entry::parse(&written), Some((source, target)), "{entry}");
            accepted += 1;
        }
    }
    assert!(accepted > 100, "{accepted}");
}
