//! Changes as JSON, for the records of conflicts and skipped transactions. Values are strings in
//! PostgreSQL's text format, and a value that was not sent is left out.

use serde_json::{Map, Value as Json, json};
use walbraid_schemas::envelope::Change;
use walbraid_schemas::row::{Reader, Value};

use crate::mapping::{Mapped, Target};
use crate::resolution::VALUE_CHARS_MAX;
use walbraid_schemas::text::number;

fn text(value: Value<'_>, chars_max: usize) -> Option<Json> {
    let mut out = Vec::new();
    match value {
        Value::Unchanged | Value::NotSent => return None,
        Value::Null => return Some(Json::Null),
        Value::Bool(value) => return Some(value.to_string().into()),
        Value::Text(text) => return Some(text.chars().take(chars_max).collect::<String>().into()),
        Value::Int(value) => number::write_integer(value, &mut out),
        Value::Float4(value) => number::write_float4(value, &mut out),
        Value::Float8(value) => number::write_float8(value, &mut out),
        Value::Bytes(bytes) => number::write_hex(&bytes[..bytes.len().min(chars_max)], &mut out),
    }
    out.truncate(chars_max);
    Some(String::from_utf8_lossy(&out).into())
}

/// The wanted columns of a row, or its bytes in hexadecimal if it cannot be decoded.
fn row(mapped: &Mapped, row: &[u8], chars_max: usize, wanted: impl Fn(usize) -> bool) -> Json {
    let (table, mut object) = (mapped.table(), Map::new());
    for (place, (value, column)) in Reader::new(table, row).zip(&table.columns).enumerate() {
        let Ok(value) = value else {
            return text(Value::Bytes(row), chars_max).into();
        };
        if wanted(place)
            && let Some(text) = text(value, chars_max)
        {
            object.insert(column.name.clone(), text);
        }
    }
    object.into()
}

/// The key of an UPDATE or DELETE, and its new row, with long values shortened.
pub(crate) fn key_and_row(change: &Change, mapped: &Mapped) -> (Json, Json) {
    let (key, new) = match change {
        Change::Update { old, new, .. } => (old.as_ref().map_or(new, |old| &old.row), Some(new)),
        Change::Delete { old, .. } => (&old.row, None),
        _ => return (Json::Null, Json::Null),
    };
    let is_key = |place: usize| mapped.columns().get(place).is_some_and(|one| one.compared);
    let new = new.map(|new| row(mapped, new, VALUE_CHARS_MAX, |_| true));
    (row(mapped, key, VALUE_CHARS_MAX, is_key), new.into())
}

/// The whole change of `mapped`, in ASCII.
pub(crate) fn whole(change: &Change, mapped: &Mapped, targets: &[Target]) -> String {
    let name = |mapped: &Mapped| format!("{}.{}", mapped.table().schema, mapped.table().name);
    let full = |bytes: &[u8]| row(mapped, bytes, usize::MAX, |_| true);
    let table = name(mapped);
    let change = match change {
        Change::Insert { new, .. } => {
            json!({"operation": "insert", "table": table, "new": full(new)})
        }
        Change::Update { old, new, .. } => {
            let old = old.as_ref().map(|old| full(&old.row));
            json!({"operation": "update", "table": table, "old": old, "new": full(new)})
        }
        Change::Delete { old, .. } => {
            json!({"operation": "delete", "table": table, "old": full(&old.row)})
        }
        Change::Truncate { tables, .. } => {
            let named = |table: &u32| Some(name(targets.get(*table as usize)?.as_ref().ok()?));
            let tables: Vec<String> = tables.iter().filter_map(named).collect();
            json!({"operation": "truncate", "tables": tables})
        }
        Change::Message { .. } => Json::Null,
    };
    let mut ascii = String::new();
    for unit in change.to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => ascii.push(char::from(byte)),
            _ => ascii.push_str(&format!("\\u{unit:04x}")),
        }
    }
    ascii
}
