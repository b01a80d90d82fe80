//! Reads a connector's properties from Kafka Connect's JSON or from a Java properties file.
//!
//! An error names a place in the file, and never quotes it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde_json::Value as Json;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The values by name, without surrounding spaces.
pub(super) type ConnectorProperties = BTreeMap<String, String>;

pub(super) fn read_properties(path: &Path) -> Result<ConnectorProperties, String> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > FILE_BYTES_MAX {
        return Err("the file is larger than 1 MB".to_owned());
    }
    parse_properties(&bytes)
}

pub(super) fn parse_properties(bytes: &[u8]) -> Result<ConnectorProperties, String> {
    let text = decode_text(bytes).replace("\r\n", "\n").replace('\r', "\n");
    let text = text.trim_start_matches('\u{feff}');
    if text.trim_start().starts_with(['{', '[']) {
        parse_json(text)
    } else {
        parse_lines(text)
    }
}

/// PowerShell saves UTF-16, and Java's own encoding of properties is Latin-1.
fn decode_text(bytes: &[u8]) -> String {
    let decode_wide = |read_unit: fn([u8; 2]) -> u16| {
        let units = bytes.as_chunks().0.iter().copied().map(read_unit);
        String::from_utf16_lossy(&Vec::from_iter(units))
    };
    match (bytes, str::from_utf8(bytes)) {
        ([0xff, 0xfe, ..], _) => decode_wide(u16::from_le_bytes),
        ([0xfe, 0xff, ..], _) => decode_wide(u16::from_be_bytes),
        (_, Ok(text)) => text.to_owned(),
        (_, Err(_)) => bytes.iter().copied().map(char::from).collect(),
    }
}

fn parse_json(text: &str) -> Result<ConnectorProperties, String> {
    let document: Json =
        serde_json::from_str(text).map_err(|error| format!("it is not valid JSON: {error}"))?;
    let connectors = find_connectors(&document);
    let [connector] = connectors[..] else {
        return Err(format!(
            "it has {} objects with \"connector.class\"",
            connectors.len()
        ));
    };
    let mut properties = ConnectorProperties::new();
    for (name, value) in connector.as_object().into_iter().flatten() {
        let text = match value {
            Json::String(text) => text.trim().to_owned(),
            Json::Null => String::new(),
            Json::Bool(_) | Json::Number(_) => value.to_string(),
            Json::Array(_) | Json::Object(_) => {
                return Err("a property's value is an array or an object".to_owned());
            }
        };
        properties.insert(name.clone(), text);
    }
    Ok(properties)
}

/// Connect's requests and responses have the properties at different depths.
fn find_connectors(value: &Json) -> Vec<&Json> {
    match value {
        Json::Object(members) if members.contains_key("connector.class") => vec![value],
        Json::Object(members) => members.values().flat_map(find_connectors).collect(),
        Json::Array(items) => items.iter().flat_map(find_connectors).collect(),
        _ => Vec::new(),
    }
}

fn parse_lines(text: &str) -> Result<ConnectorProperties, String> {
    let mut properties = ConnectorProperties::new();
    let mut lines = text.lines().map(str::trim_start).zip(1..);
    while let Some((first, number)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut line = first.to_owned();
        while line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            line.pop();
            line.push_str(lines.next().map_or("", |next| next.0));
        }
        add_line(&mut properties, &line)
            .ok_or_else(|| format!("line {number} is not of the form name=value"))?;
    }
    Ok(properties)
}

/// Java takes a lone word for a name. It may be a stray password, so it is refused here.
fn add_line(properties: &mut ConnectorProperties, line: &str) -> Option<()> {
    let mut is_escaped = false;
    let end = line.trim_end().find(|letter: char| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && letter == '\\';
        !was_escaped && matches!(letter, '=' | ':' | ' ' | '\t')
    })?;
    let rest = line[end..].trim_start();
    let value = unescape(rest.strip_prefix(['=', ':']).unwrap_or(rest))?;
    properties.insert(unescape(&line[..end])?, value.trim().to_owned());
    Some(())
}

fn unescape(text: &str) -> Option<String> {
    let mut units: Vec<u16> = Vec::new();
    let mut letters = text.chars();
    while let Some(mut letter) = letters.next() {
        if letter == '\\' {
            letter = match letters.next()? {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                'u' => {
                    let digits = String::from_iter(letters.by_ref().take(4));
                    units.push(u16::from_str_radix(&digits, 16).ok()?);
                    continue;
                }
                other => other,
            };
        }
        units.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}
