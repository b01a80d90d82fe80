//! Converts a row of COPY text to the encoding of a change's row.
//!
//! Copied rows then take the same path as changes, so one value gives one event in both.

use walbraid_schemas::text::escape::unescape_copy_field;
use walbraid_schemas::{Stop, StopKind, Table, row};

use crate::names::quote_table;

/// Replaces the content of `out` with the row that `line` holds.
pub(crate) fn convert_line(
    table: &Table,
    line: &[u8],
    buffer: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let refuse = |detail: String| {
        let message = format!("invalid row in the copy of table {}", quote_table(table));
        Stop::new(StopKind::Undecodable, message).detail(detail)
    };
    out.clear();
    let mut fields = line.split(|byte| *byte == b'\t');
    for column in &table.columns {
        let refuse_column = || refuse(format!("Column \"{}\" has no valid value.", column.name));
        match fields.next().ok_or_else(refuse_column)? {
            b"\\N" => row::write_null(out),
            field => unescape_copy_field(field, buffer)
                .and_then(|text| row::write_text(column.carrier, text, out).ok())
                .ok_or_else(refuse_column)?,
        }
    }
    // A row without columns is an empty line.
    if fields.next().is_some() && !line.is_empty() {
        return Err(refuse(
            "It has more values than the table has columns.".to_owned(),
        ));
    }
    Ok(())
}
