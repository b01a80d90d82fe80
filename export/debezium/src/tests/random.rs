//! Seeded random tests. `WALBRAID_SEED` reruns one seed.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::parse::decimal::DecimalText;
use crate::parse::temporal::parse_date;

fn seed_generator() -> StdRng {
    let seed = std::env::var("WALBRAID_SEED")
        .map_or_else(|_| rand::random(), |text| text.parse().unwrap());
    eprintln!("WALBRAID_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

/// Replaces, inserts or removes a few characters, with pieces that mean something to a parser.
fn mutate(text: &str, generator: &mut StdRng) -> String {
    let pieces = [
        "",
        "0",
        "9999999999",
        "-",
        "+",
        ".",
        ":",
        ",",
        " ",
        "\"",
        "\\",
        "{",
        "}",
        "[",
        "NULL",
        " BC",
        "=>",
        "ü",
        "\t",
    ];
    let mut parts: Vec<String> = text.chars().map(String::from).collect();
    for _ in 0..generator.random_range(0..4) {
        let (place, piece) = (
            generator.random_range(0..=parts.len()),
            pieces.choose(generator).unwrap(),
        );
        match generator.random_range(0..5) {
            0 => parts.truncate(place),
            1 | 2 if place < parts.len() => parts[place] = piece.to_string(),
            _ => parts.insert(place, piece.to_string()),
        }
    }
    parts.concat()
}

#[test]
fn any_text_is_refused_or_gives_one_readable_event_in_both_formats() {
    let mut generator = seed_generator();
    for (type_name, modifier, text) in [
        ("text", -1, "a\\b"),
        ("numeric", -1, "-12.50"),
        ("numeric", numeric_modifier(10, 2), "12.50"),
        ("numeric", numeric_modifier(10, -2), "1200"),
        ("money", -1, "-$1,234.50"),
        ("varbit", -1, "0101"),
        ("date", -1, "2024-02-29"),
        ("time", -1, "01:02:03.45"),
        ("timetz", -1, "01:02:03.45+05:30"),
        ("timestamp", -1, "2024-02-29 01:02:03.4"),
        ("timestamptz", -1, "2024-02-29 01:02:03.4+00"),
        ("interval", -1, "1 year -2 mons 3 days -04:05:06.5"),
        ("_text", -1, r#"[1:3]={a,"b\"",NULL}"#),
        ("_bytea", -1, r#"{"\\x00ff"}"#),
        ("point", -1, "(1.5,-2)"),
        ("public.vector", -1, "[1,2.5]"),
        ("public.geometry", -1, "0107000020E610000000000000"),
        ("public.hstore", -1, r#""a"=>NULL, "b"=>"c""#),
        ("public._hstore", -1, r#"{"\"a\"=>\"b\""}"#),
    ] {
        let case = TableCase::of_type(type_name, modifier);
        assert!(case.convert(text).is_ok(), "{type_name}");
        let (mut encoder, mut out) = (case.build().unwrap(), EventBuffer::default());
        for round in 0..3000 {
            let text = mutate(text, &mut generator);
            // Decoding is slow, so most rounds only look for panics.
            let result = if round % 200 == 0 {
                case.convert(&text).map(drop)
            } else {
                out.clear();
                let line = format!("1\t{text}");
                drop(encoder.encode(
                    RowChange::Read {
                        line: line.as_bytes(),
                    },
                    &example_source(),
                    None,
                    &mut out,
                ));
                encoder.encode(
                    RowChange::Insert {
                        new: &case.encode_row(&["1", &text]),
                    },
                    &example_source(),
                    None,
                    &mut out,
                )
            };
            assert!(
                matches!(result, Ok(()) | Err(EncodeError::Refused(_))),
                "{type_name} {text}"
            );
        }
    }
}

#[test]
fn unscaled_decimals_are_the_shortest_twos_complement() {
    let (mut generator, mut bytes) = (seed_generator(), Vec::new());
    for _ in 0..20_000 {
        let number = generator.random::<i128>() >> generator.random_range(0..128);
        let scale = generator.random_range(1..40);
        let digits = format!("{:0>40}", number.unsigned_abs());
        let (whole, fraction) = digits.split_at(40 - scale);
        let text = format!("{}{whole}.{fraction}", if number < 0 { "-" } else { "" });
        DecimalText::parse(text.as_bytes())
            .unwrap()
            .write_unscaled(scale as i32, &mut bytes)
            .unwrap();
        let sign_bits = number.leading_zeros().max(number.leading_ones()) as usize;
        assert_eq!(bytes, number.to_be_bytes()[(sign_bits - 1) / 8..], "{text}");
    }
}

#[test]
fn each_month_starts_where_the_one_before_ends() {
    let mut expected = parse_date(b"0500-01-01 BC").unwrap();
    for year in -499_i32..2500 {
        let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        let (shown, era) = if year > 0 {
            (year, "")
        } else {
            (1 - year, " BC")
        };
        let lengths = [
            31,
            28 + i64::from(is_leap),
            31,
            30,
            31,
            30,
            31,
            31,
            30,
            31,
            30,
            31,
        ];
        for (month, length) in (1..).zip(lengths) {
            let text = format!("{shown:04}-{month:02}-01{era}");
            assert_eq!(parse_date(text.as_bytes()), Ok(expected), "{text}");
            expected += length;
        }
    }
    assert_eq!(parse_date(b"1970-01-01"), Ok(0));
}
