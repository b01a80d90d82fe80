//! The tokenizers of PostgreSQL's text forms read back what is written, and survive any bytes.

use walbraid_schemas::text::escape::{
    ElementToken, take_element, take_quoted, unescape_copy_field,
};
use walbraid_schemas::text::input::{split_array, split_composite, split_range};
use walbraid_schemas::text::temporal::{DAY_US, SECOND_US, TemporalCursor};
use walbraid_schemas::text::{parse_float4, parse_float8};

use crate::random::{Random, for_seeds};

const CASES: u64 = 3000;

fn draw_string(random: &mut Random) -> String {
    let pieces = [
        "a", "ü", "NULL", "\"", "\\", ",", "{", "}", ")", " ", "\t", "\n", "\r", "\x08", "\x0b",
        "\x0c",
    ];
    (0..random.below(8))
        .map(|_| pieces[random.index(pieces.len())])
        .collect()
}

/// Quotes a value as in a range, or else as in an array.
fn quote(value: &str, doubles_quotes: bool) -> String {
    let escaped = if doubles_quotes { "\"\"" } else { "\\\"" };
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', escaped))
}

/// A time below `hours_max`, as PostgreSQL writes it and in microseconds.
fn draw_time(random: &mut Random, hours_max: u64) -> (String, i64) {
    let seconds = random.below(hours_max * 3600) as i64;
    let unit_us = 10_i64.pow(random.below(7) as u32);
    let fraction_us = random.below(1_000_000) as i64 / unit_us * unit_us;
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    let fraction = format!(".{fraction_us:06}");
    let fraction = fraction.trim_end_matches(['0', '.']);
    (
        format!("{hour:02}:{minute:02}:{second:02}{fraction}"),
        seconds * SECOND_US + fraction_us,
    )
}

#[test]
fn quoted_elements_and_copy_fields_read_back() {
    for_seeds(CASES, |random, _| {
        let (value, mut buffer) = (draw_string(random), b"stale".to_vec());
        let is_comma = |byte: &u8| *byte == b',';
        for doubles_quotes in [false, true] {
            let text = format!("{},NULL,", quote(&value, doubles_quotes));
            let mut rest = text.as_bytes();
            for expected in [
                ElementToken::Quoted(value.as_bytes()),
                ElementToken::Bare(b"NULL"),
            ] {
                let token = take_element(&mut rest, is_comma, doubles_quotes, &mut buffer);
                assert_eq!(token, Some(expected), "{text}");
                rest = rest.strip_prefix(b",").unwrap();
            }
            assert!(rest.is_empty(), "{text}");
        }

        let (in_array, in_range) = (quote(&value, false), quote(&value, true));
        let expected = [value.as_str(), "1"];
        let array = format!("[0:2]={{{in_array},NULL,1}}");
        assert!(split_array(&array).take(2).eq(expected), "{array}");
        let range = format!("[{in_range},1)");
        assert!(split_range(&range).skip(1).take(2).eq(expected), "{range}");
        let row = format!("({in_range},1)");
        assert!(split_composite(&row).take(2).eq(expected), "{row}");

        let mut field = value.clone();
        for (character, letter) in "\\\x08\t\n\x0b\x0c\r".chars().zip("\\btnvfr".chars()) {
            field = field.replace(character, &format!("\\{letter}"));
        }
        let unescaped = unescape_copy_field(field.as_bytes(), &mut buffer);
        assert_eq!(unescaped, Some(value.as_bytes()), "{field}");
    });
}

#[test]
fn timestamps_and_intervals_read_back() {
    for_seeds(CASES, |random, _| {
        let year_max = 10_u64.pow(1 + random.below(6) as u32);
        let [year, month, day] = [year_max, 12, 31].map(|max| 1 + random.below(max) as i64);
        let (time, time_us) = draw_time(random, 24);
        let zones = [
            ("+00", 0),
            ("-08", -28_800),
            ("-00:30", -1800),
            ("+05:00:07", 18_007),
        ];
        let (zone, zone_seconds) = zones[random.index(zones.len())];
        let (era, number) = [("", year), (" BC", 1 - year)][random.index(2)];
        let text = format!("{year:04}-{month:02}-{day:02} {time}{zone}{era}");
        let read = TemporalCursor::parse_all(text.as_bytes(), |cursor| {
            let value = (cursor.take_timestamp()?, cursor.take_offset()?);
            Some((value, cursor.is_canonical(6), cursor.is_canonical(0)))
        });
        let value = (((number, month, day), time_us), zone_seconds * SECOND_US);
        assert_eq!(
            read,
            Some((value, true, time_us % SECOND_US == 0)),
            "{text}"
        );

        let (time, time_us) = draw_time(random, 100_000);
        let text = format!("-{year} years +{month} mons {day} days -{time}");
        let read = TemporalCursor::parse_all(text.as_bytes(), |cursor| {
            Some((cursor.take_interval(30 * DAY_US)?, cursor.is_canonical(6)))
        });
        let days = i128::from(-year * 360 + month * 30 + day);
        let length_us = days * i128::from(DAY_US) - i128::from(time_us);
        assert_eq!(read, Some((length_us, true)), "{text}");
    });
}

#[test]
fn other_spellings_of_a_timestamp_are_not_canonical() {
    for (text, expected) in [
        ("2026-01-31 12:00:00+00", Some(true)),
        ("226-01-31 12:00:00+00", Some(false)),
        ("02026-01-31 12:00:00+00", Some(false)),
        ("2026-1-31 12:00:00+00", Some(false)),
        ("2026-01-31 24:00:00+00", Some(false)),
        ("2026-01-31 12:60:00+00", Some(false)),
        ("2026-01-31 12:00:00.50+00", Some(false)),
        ("2026-01-31 12:00:00-00", Some(false)),
        ("2026-01-31 12:00:00+02:00", Some(false)),
        ("2026-01-31 12:00:00+16", Some(false)),
        ("2026-00-31 12:00:00+00", None),
        ("2026-01-31 12:00:00.1234567+00", None),
    ] {
        let read = TemporalCursor::parse_all(text.as_bytes(), |cursor| {
            cursor.take_timestamp()?;
            cursor.take_offset()?;
            Some(cursor.is_canonical(6))
        });
        assert_eq!(read, expected, "{text}");
    }
}

#[test]
fn floats_are_finite_unless_they_are_named() {
    let bits = |text: &str| parse_float8(text.as_bytes()).ok().map(f64::to_bits);
    assert_eq!(bits("NaN"), Some(f64::NAN.to_bits()));
    assert_eq!(bits("Infinity"), Some(f64::INFINITY.to_bits()));
    assert_eq!(parse_float4(b"-Infinity"), Ok(f32::NEG_INFINITY));
    assert_eq!(["inf", "nan", "1e309", ""].map(bits), [None; 4]);
    assert!(parse_float4(b"1e39").is_err());
}

#[test]
fn arbitrary_bytes_are_refused_or_give_values_in_range() {
    let samples = [
        "",
        "2024-02-29 23:59:59.999999+05:30 BC",
        "23:59:59.5-15:59:59",
        "999999999999 years -2 mons 999999999999:05:06.5",
        r#""a\"b""c\\",{(d\t)}"#,
    ];
    let meaningful = b"0123456789-+:. \"\\,{}";
    for_seeds(10 * CASES, |random, _| {
        let mut bytes = samples[random.index(samples.len())].as_bytes().to_vec();
        for _ in 0..random.below(5) {
            let place = random.index(bytes.len() + 1);
            match random.below(5) {
                0 => bytes.truncate(place),
                1 => bytes.insert(place, random.next() as u8),
                2 if place < bytes.len() => _ = bytes.remove(place),
                _ => bytes.insert(place, meaningful[random.index(meaningful.len())]),
            }
        }
        let mut buffer = Vec::new();
        for doubles_quotes in [false, true] {
            let mut rest = bytes.as_slice();
            if let Some(value) = take_quoted(&mut rest, doubles_quotes, &mut buffer) {
                assert!(value.len() + 2 + rest.len() <= bytes.len() && bytes.ends_with(rest));
            }
        }
        let field = unescape_copy_field(&bytes, &mut buffer);
        assert!(field.is_none_or(|field| field.len() <= bytes.len()));

        let text = String::from_utf8_lossy(&bytes);
        let elements = split_array(&text).chain(split_range(&text));
        for element in elements.chain(split_composite(&text)) {
            assert!(element.len() <= text.len());
        }

        TemporalCursor::parse_all(&bytes, |cursor| {
            let ((_, month, day), time_us) = cursor.take_timestamp()?;
            assert!((1..=12).contains(&month) && (1..=31).contains(&day));
            assert!((0..=DAY_US).contains(&time_us));
            cursor.take_offset()
        });
        TemporalCursor::parse_all(&bytes, |cursor| {
            assert!((0..=DAY_US).contains(&cursor.take_time_of_day()?));
            cursor.take_offset()
        });
        TemporalCursor::parse_all(&bytes, |cursor| cursor.take_interval(30 * DAY_US));
    });
}
