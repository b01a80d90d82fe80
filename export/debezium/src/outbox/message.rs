//! The outbox record of a logical message, whose content is a JSON object in place of a row.

use super::expansion::{encode_text, expand_json};
use super::{OutboxRecord, RecordPart};
use crate::key::form::scalar::OutboxKey;
use crate::parse::json::{JsonKind, JsonNode};
use crate::settings::{EventSettings, OutboxPayload};

/// A content that is no JSON object gives a record without a route, with the content as its value.
pub fn route_message(content: &[u8], settings: &EventSettings) -> OutboxRecord {
    let outbox = &settings.outbox;
    let parsed = str::from_utf8(content).ok().and_then(JsonNode::parse);
    let Some(object) = parsed.filter(|node| matches!(node.kind, JsonKind::Object(_))) else {
        return OutboxRecord {
            value: RecordPart::of_raw(Some(content.to_vec())),
            ..OutboxRecord::default()
        };
    };
    let read_text = |name: &str| Some(Vec::from(object.find_member(name)?.as_text()));
    let encode = |name: &str, is_raw: bool, expands_text: bool| {
        let Some(member) = object.find_member(name).filter(|_| !is_raw) else {
            return RecordPart::of_raw(read_text(name));
        };
        let inner = expands_text
            .then(|| JsonNode::parse(member.as_text()))
            .flatten();
        let inner = inner.filter(|node| matches!(node.kind, JsonKind::Object(_)));
        expand_json(inner.as_ref().unwrap_or(member), name, settings)
            .unwrap_or_else(|| encode_text(member.as_text(), settings))
    };
    let headers = outbox.list_headers();
    OutboxRecord {
        route: read_text(&outbox.route_column),
        key: encode(&outbox.key_column, outbox.has_raw_key, false),
        key_value: (object.find_member(&outbox.key_column))
            .filter(|_| !outbox.has_raw_key)
            .and_then(OutboxKey::of_member),
        value: encode(
            &outbox.payload_column,
            outbox.payload == OutboxPayload::Raw,
            outbox.payload == OutboxPayload::Expanded,
        ),
        headers: Vec::from_iter(headers.map(|(member, name)| (name.to_owned(), read_text(member)))),
    }
}
