//! Chunks in COPY's binary format, which both servers process faster than text.
//!
//! A chunk has whole rows, without the format's header and trailer.

use std::collections::BTreeMap;

use crate::table::{Column, Table};

/// The signature, no flags and no extension.
pub const HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
/// The end marker after the last row.
pub const TRAILER: &[u8] = b"\xff\xff";

/// The built-in types whose binary form means the same on all supported servers. OID aliases do
/// not, and PostgreSQL 16 would take an infinite `interval` for a finite one.
const PORTABLE_TYPES: [&str; 24] = [
    "bit",
    "bool",
    "bpchar",
    "bytea",
    "cidr",
    "date",
    "float4",
    "float8",
    "inet",
    "int2",
    "int4",
    "int8",
    "json",
    "jsonb",
    "macaddr",
    "numeric",
    "text",
    "time",
    "timestamp",
    "timestamptz",
    "timetz",
    "uuid",
    "varbit",
    "varchar",
];

/// The qualified type and the type modifier of each column, by its name.
pub type ColumnTypes = BTreeMap<String, (String, i32)>;

/// Whether `types` has each column of the table with the same type.
pub fn has_same_types(table: &Table, types: &ColumnTypes) -> bool {
    let is_same = |column: &Column| {
        types.get(&column.name).is_some_and(|(name, modifier)| {
            *name == column.type_name && *modifier == column.type_modifier
        })
    };
    table.columns.iter().all(is_same)
}

/// Whether a subscriber with these `types` can load binary chunks of the table. `enums` are the
/// publisher's enum types, whose binary form is the label. A subscriber lists no type of the user's
/// other than an enum.
pub fn is_possible(table: &Table, enums: &[String], types: &ColumnTypes) -> bool {
    let is_portable = |column: &Column| {
        let name = column.type_name.strip_prefix("pg_catalog.");
        name.is_some_and(|name| PORTABLE_TYPES.contains(&name.trim_start_matches('_')))
            || enums.contains(&column.type_name)
    };
    !table.columns.is_empty()
        && has_same_types(table, types)
        && table.columns.iter().all(is_portable)
}
