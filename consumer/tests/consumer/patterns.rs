//! Table and column patterns. These tests need no server.

use rand::prelude::*;
use walbraid_schemas::sql::pattern::{Pattern, PatternError};
use walbraid_schemas::sql::quote;
use walbraid_schemas::sql::work_table::is_work_table;

#[test]
fn wildcards_match_within_one_name() {
    for (pattern, expected) in [
        ("shop.tmp_é1", true),
        ("*.t*_?1*", true),
        ("tmp_*", true),
        ("shop.*.pri?e", true),
        ("shop.*.id", false),
        ("shop*", false),
        ("shop.tmp_?", false),
        ("Shop.*", false),
        ("shop.\"*\"", false),
    ] {
        let parsed = Pattern::of_columns(pattern).unwrap();
        assert_eq!(
            parsed.matches_column("shop", "tmp_é1", "price"),
            expected,
            "{pattern}"
        );
    }
    assert_eq!(Pattern::of_tables("a.b.c"), Err(PatternError::TooManyNames));
    assert_eq!(Pattern::of_tables("a."), Err(PatternError::EmptyName));
    assert_eq!(Pattern::of_tables("\"a"), Err(PatternError::OpenQuote));
    assert!(is_work_table("repack", "log_1") && !is_work_table("public", "log_1"));
}

#[test]
fn a_quoted_name_matches_only_itself() {
    let mut random = StdRng::seed_from_u64(1);
    let mut name = || -> String {
        let length = random.random_range(1..4);
        (0..length)
            .map(|_| *['a', 'é', '.', '"', '*', '?'].choose(&mut random).unwrap())
            .collect()
    };
    for _ in 0..5_000 {
        let (schema, table, other) = (name(), name(), name());
        let pattern = Pattern::of_tables(&quote::qualified(&schema, &table)).unwrap();
        assert!(pattern.matches_table(&schema, &table), "{pattern}");
        assert_eq!(
            pattern.matches_table(&schema, &other),
            table == other,
            "{pattern}"
        );
        if let Ok(unquoted) = Pattern::of_columns(&other) {
            assert_eq!(unquoted.to_string(), other);
        }
    }
}
