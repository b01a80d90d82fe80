//! Converts values to and from text with their type's output and input functions.
//!
//! `value::text` and `text::type` do that only while nobody has created a cast between the two
//! types. A user's cast may change the value, or fail.

use crate::table::relation::Column;

const XML_OID: u32 = 142;

/// Types whose cast to text is built in, so that it cannot be replaced: bool, "char", name, text,
/// xml, cidr, inet, bpchar and varchar.
const BUILTIN_TO_TEXT: [u32; 9] = [16, 18, 19, 25, 142, 650, 869, 1042, 1043];

/// The same for the cast from text: "char", name, text, xml, bpchar and varchar.
const BUILTIN_FROM_TEXT: [u32; 6] = [18, 19, 25, 142, 1042, 1043];

/// For common types: the name of the input and output function without `in` or `out`, and the
/// further arguments of the input function. A direct call is cheaper than the general form.
fn io_functions(type_oid: u32) -> Option<(&'static str, &'static str)> {
    const NO_MODIFIER: &str = ", 0, -1";
    Some(match type_oid {
        16 => ("bool", ""),
        17 => ("bytea", ""),
        20 => ("int8", ""),
        21 => ("int2", ""),
        23 => ("int4", ""),
        114 => ("json_", ""),
        700 => ("float4", ""),
        701 => ("float8", ""),
        1082 => ("date_", ""),
        1114 => ("timestamp_", NO_MODIFIER),
        1184 => ("timestamptz_", NO_MODIFIER),
        1700 => ("numeric_", NO_MODIFIER),
        2950 => ("uuid_", ""),
        3802 => ("jsonb_", ""),
        _ => return None,
    })
}

/// The text of `value`, an expression of the column's type, in the collation "C".
pub(crate) fn to_text(column: &Column, value: &str) -> String {
    let text = match io_functions(column.type_oid) {
        _ if BUILTIN_TO_TEXT.contains(&column.type_oid) => format!("{value}::pg_catalog.text"),
        Some((prefix, _)) => format!("pg_catalog.textin(pg_catalog.{prefix}out({value}))"),
        None => output_text(value),
    };
    format!("{text} COLLATE pg_catalog.\"C\"")
}

/// Like [`to_text`], for comparison with a value that the publisher sent. The output function of
/// xml omits a plain XML declaration, but its cast to text keeps it.
pub(crate) fn to_published_text(column: &Column, value: &str) -> String {
    if column.type_oid == XML_OID {
        return format!("{} COLLATE pg_catalog.\"C\"", output_text(value));
    }
    to_text(column, value)
}

/// IS NOT NULL would be false for a composite value with a NULL field.
fn output_text(value: &str) -> String {
    format!("CASE WHEN {value} IS DISTINCT FROM NULL THEN pg_catalog.concat({value}) END")
}

/// The value that the expression `text` stands for. `type_sql` is the column's type, with or
/// without its modifier.
pub(crate) fn from_text(column: &Column, type_sql: &str, text: &str) -> String {
    if BUILTIN_FROM_TEXT.contains(&column.type_oid) {
        return format!("({text}::{type_sql})");
    }
    if let Some((prefix, more)) = io_functions(column.type_oid) {
        return format!("(pg_catalog.{prefix}in(pg_catalog.textout({text}){more})::{type_sql})");
    }
    // `jsonb_to_record` passes a string to the input function, but not for a domain over json. In
    // an array, every scalar goes through its input function.
    let (text, brackets, subscript) = match column.array_oid {
        Some(_) => (format!("pg_catalog.concat(ARRAY[{text}])"), "[]", "[1]"),
        None => (text.to_owned(), "", ""),
    };
    format!(
        "(SELECT parsed.value{subscript} FROM pg_catalog.jsonb_to_record(\
         pg_catalog.jsonb_build_object('value', {text})) AS parsed (value {type_sql}{brackets}))"
    )
}

/// The column's type without a length, to which an explicit cast would silently cut a value.
pub(crate) fn type_without_length(column: &Column) -> &str {
    match column.type_oid {
        1042 => "bpchar",
        1014 => "bpchar[]",
        1043 => "varchar",
        1015 => "varchar[]",
        1560 => "\"bit\"",
        1561 => "\"bit\"[]",
        1562 => "varbit",
        1563 => "varbit[]",
        _ => &column.type_sql,
    }
}
