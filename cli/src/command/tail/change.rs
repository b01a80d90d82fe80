//! Formats one change as a line of text or a JSON object. Control characters are escaped in both.

use std::fmt::{Display, Write};

use serde_json::json;
use walbraid_admin::operator::options::diagnosis::selects;
use walbraid_admin::text::printable;
use walbraid_reader::log::transactions::Piece;
use walbraid_schemas::ddl::SchemaChange;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Change, Stop, StopKind, Value, row};

use crate::args::{Tail, TailOperation};

/// One entry for each selected table of the change.
pub(super) fn render(piece: &Piece, change: &Change, options: &Tail) -> Result<Vec<String>, Stop> {
    let invalid = |why: &dyn Display| {
        let message = format!("cannot decode a change at {}: {why}", piece.part.commit_lsn);
        Stop::new(StopKind::Undecodable, message)
    };
    let schema_change = SchemaChange::of(&piece.part, change);
    if !options.selects_operation(classify_change(change, schema_change.is_some())) {
        return Ok(Vec::new());
    }
    if let Some(schema_change) = schema_change {
        return Ok(Vec::from_iter(super::ddl::render(&schema_change?, options)));
    }
    let one = std::slice::from_ref;
    let mut flags = Vec::new();
    let (operation, tables, old, new) = match change {
        Change::Insert { table, new } => ("insert", one(table), None, Some(new)),
        Change::Update { table, old, new } => ("update", one(table), old.as_ref(), Some(new)),
        Change::Delete { table, old } => ("delete", one(table), Some(old), None),
        Change::Truncate {
            tables,
            cascade,
            restart_identity,
        } => {
            flags.push(("cascade", cascade.to_string()));
            flags.push(("restart_identity", restart_identity.to_string()));
            ("truncate", tables.as_slice(), None, None)
        }
        Change::Message { .. } if !options.tables.is_empty() => return Ok(Vec::new()),
        Change::Message {
            prefix, content, ..
        } => {
            let content =
                literal(str::from_utf8(content).map_or(Value::Bytes(content), Value::Text));
            let fields = list(
                &[("prefix", json!(prefix).to_string()), ("content", content)],
                options,
            );
            return Ok(vec![match options.json {
                true => format!("{{\"operation\":\"message\",{fields}}}"),
                false => format!("  MESSAGE {fields}\n"),
            }]);
        }
    };
    let mut entries = Vec::new();
    for index in tables {
        let table = piece
            .tables
            .get(*index as usize)
            .ok_or_else(|| invalid(&"unknown table"))?;
        if !selects(&options.tables, table) {
            continue;
        }
        let (mut fields, mut unchanged) = (flags.clone(), Vec::new());
        for (name, bytes) in [("old", old.map(|old| &old.row)), ("new", new)] {
            let Some(bytes) = bytes else { continue };
            let values: Result<Vec<Value<'_>>, _> = row::Reader::new(table, bytes).collect();
            let mut columns = Vec::new();
            for (column, value) in table.columns.iter().zip(values.map_err(|e| invalid(&e))?) {
                match value {
                    Value::NotSent => {}
                    Value::Unchanged => unchanged.push(&column.name),
                    value => columns.push((column.name.as_str(), literal(value))),
                }
            }
            fields.push((name, format!("{{{}}}", list(&columns, options))));
        }
        if !unchanged.is_empty() {
            fields.push(("unchanged", json!(unchanged).to_string()));
        }
        let (fields, schema, name) = (list(&fields, options), &table.schema, &table.name);
        entries.push(if options.json {
            let (schema, name) = (json!(schema), json!(name));
            format!(r#"{{"operation":"{operation}","schema":{schema},"table":{name},{fields}}}"#)
        } else {
            let name = printable(&quote::readable(schema, name));
            format!("  {} {name} {fields}\n", operation.to_uppercase())
        });
    }
    Ok(entries)
}

fn classify_change(change: &Change, is_schema_change: bool) -> TailOperation {
    match change {
        _ if is_schema_change => TailOperation::Ddl,
        Change::Insert { .. } => TailOperation::Insert,
        Change::Update { .. } => TailOperation::Update,
        Change::Delete { .. } => TailOperation::Delete,
        Change::Truncate { .. } => TailOperation::Truncate,
        Change::Message { .. } => TailOperation::Message,
    }
}

/// Joins named values in their order, which a JSON map would not keep.
fn list(fields: &[(&str, String)], options: &Tail) -> String {
    let fields = fields.iter().map(|(name, value)| match options.json {
        true => format!("{}:{value}", json!(name)),
        false => printable(&format!("{name}={value}")),
    });
    Vec::from_iter(fields).join(if options.json { "," } else { ", " })
}

/// The value as JSON. What JSON cannot express is a string in PostgreSQL's text format.
fn literal(value: Value<'_>) -> String {
    let float = |text: String| match text.as_str() {
        "NaN" | "inf" | "-inf" => format!("\"{}\"", text.replace("inf", "Infinity")),
        _ => text,
    };
    match value {
        Value::Null | Value::Unchanged | Value::NotSent => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Float4(value) => float(format!("{value:?}")),
        Value::Float8(value) => float(format!("{value:?}")),
        Value::Text(text) => json!(text).to_string(),
        Value::Bytes(bytes) => {
            let mut text = "\"\\\\x".to_owned();
            for byte in bytes {
                let _ = write!(text, "{byte:02x}");
            }
            text + "\""
        }
    }
}
