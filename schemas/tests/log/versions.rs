//! Golden bytes of every released envelope version. The golden files never change.

use bytes::Bytes;
use walbraid_schemas::StopKind;
use walbraid_schemas::envelope::{self, Version};

use crate::avro::read_as_json;

/// The datums of a version, each with the `Debug` text of the envelope it holds.
pub(crate) fn golden(version: Version) -> Vec<(Bytes, String)> {
    let (directory, number) = (env!("CARGO_MANIFEST_DIR"), version.number());
    let path = format!("{directory}/tests/golden/envelope-{number}.hex");
    let entry = |line: &str| {
        let (hex, meaning) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (
            (0..hex.len()).step_by(2).map(byte).collect(),
            meaning.to_owned(),
        )
    };
    let entries: Vec<_> = std::fs::read_to_string(path)
        .unwrap()
        .lines()
        .map(entry)
        .collect();
    assert!(!entries.is_empty());
    entries
}

#[test]
fn every_version_is_decoded_without_being_named() {
    for &version in Version::ALL {
        for (datum, meaning) in golden(version) {
            // The files list the fields of a notice's reason among its own.
            let text = format!("{:?}", version.decode(&datum).unwrap());
            let text = text.replace("reason: Reason { ", "");
            assert_eq!(text.replace(" }, remedy", ", remedy"), meaning);
            assert_eq!(envelope::decode(&datum), version.decode(&datum));
        }
    }
}

#[test]
fn the_current_version_is_written_byte_for_byte() {
    for (datum, meaning) in golden(Version::V1) {
        let mut written = Vec::new();
        envelope::encode(&envelope::decode(&datum).unwrap(), &mut written).unwrap();
        assert_eq!(written, datum, "{meaning}");
    }
}

#[test]
fn version_3_matches_its_schema_and_is_refused_by_earlier_decoders() {
    for (datum, _) in golden(Version::V3) {
        let (envelope, info) = envelope::decode_with_lanes(&datum).unwrap();
        let mut written = Vec::new();
        envelope::encode_with_delta(&envelope, info.as_ref(), &mut written).unwrap();
        assert_eq!(written, datum);
        let fields = read_as_json(Version::V3, &datum);
        assert_eq!(fields["has_inventory_delta"], true);
        assert!(Version::V1.decode(&datum).is_err() && Version::V2.decode(&datum).is_err());
    }
}

#[test]
fn a_version_is_recognised_by_its_schema_and_by_its_header() {
    for &version in Version::ALL {
        let json: serde_json::Value = serde_json::from_str(version.schema()).unwrap();
        assert_eq!(Version::of_schema(&json.to_string()), Some(version));
        // Confluent's registry returns the text as an Avro library prints it.
        let parsed = apache_avro::Schema::parse_str(version.schema()).unwrap();
        let printed = serde_json::to_string(&parsed).unwrap();
        for text in [printed, parsed.canonical_form()] {
            assert_eq!(Version::of_schema(&text), Some(version), "{text}");
        }
        let header = version.number().to_string();
        assert_eq!(Version::of_header(Some(header.as_bytes()), 7), Ok(version));
    }
    assert_eq!(Version::of_header(None, 7), Ok(Version::V1));
    let changed = envelope::SCHEMA.replace("\"Ddl\"", "\"Ddl\", \"Other\"");
    assert_eq!(Version::of_schema(&changed), None);
    for foreign in [
        "",
        "syntax = \"proto3\";",
        r#"{"type": "record", "name": "a", "size": "large", "fields": []}"#,
        r#"{"type":"record","name":"a","fields":[{"name":"b","type":"int","scale":0.5}]}"#,
    ] {
        assert_eq!(Version::of_schema(foreign), None, "{foreign}");
    }
    for (header, expected) in [(&b"99"[..], "version 99"), (b"\xff", "invalid")] {
        let stop = Version::of_header(Some(header), 7).unwrap_err();
        assert_eq!(stop.kind, StopKind::Undecodable);
        assert!(stop.message.contains(expected), "{stop}");
    }
}
