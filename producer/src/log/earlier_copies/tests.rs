//! Which schemas a claim inherits, and how far back it reads for them.

use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::table::Identity;

use super::*;

fn describe(letter: char) -> SchemaTexts {
    let table = Table {
        schema: "s".to_owned(),
        name: letter.to_ascii_lowercase().to_string(),
        identity: Identity::Full,
        columns: Vec::new(),
    };
    write_texts(&table, Some(&TableFacts::default()))
}

/// `a` uses a table, `A` copies it, and `.` is a heartbeat with the header.
fn parse_record(letter: char) -> SchemaUse {
    let texts = describe(letter);
    let table = TableRef {
        schema_id: schema_copy::derive_id(fingerprint::of(&texts[0])),
        fingerprint: fingerprint::of(&texts[1]),
    };
    let copied = texts.iter().filter(|_| letter.is_uppercase());
    SchemaUse {
        tables: Vec::from_iter(letter.is_lowercase().then_some(table)),
        pieces: copied
            .flat_map(|text| schema_copy::headers(text, 50))
            .collect(),
        is_complete: letter == '.',
    }
}

#[test]
fn the_schemas_used_after_the_last_repeat_are_inherited() {
    for (lane, inherited, unread) in [
        (".AaA.", "", ".AaA"),
        (".AaA.Bb", "b", ".AaA"),
        (".AaA..aBb", "ab", ".Aa"),
        (".AaA.b", "", ".A"),
        ("aBb", "b", ""),
    ] {
        let mut rest = lane.to_owned();
        let mut search = EarlierCopySearch::default();
        while !search.is_done
            && let Some(letter) = rest.pop()
        {
            search.prepend(vec![parse_record(letter)]);
        }
        let mut found = search.list_found();
        found.sort();
        assert_eq!(
            found,
            Vec::from_iter(inherited.chars().map(describe)),
            "{lane}"
        );
        assert_eq!(rest, unread, "{lane}");
    }
}
