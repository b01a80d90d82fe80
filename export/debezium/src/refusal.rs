//! The errors with which the export refuses a table or a change.
//!
//! Each identifies the table and names a setting that avoids it. None contains a row value.

use walbraid_schemas::row::ReadError;
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::{Column, Stop, StopKind, Table};

use crate::names::quote_table;
use crate::parse::ValueProblem;

const CHOOSE_KEY: &str =
    "Set the key's columns in export.key_columns, or add the table to export.exclude_tables.";

fn refuse_column(kind: StopKind, table: &Table, column: &Column) -> Stop {
    let (name, table) = (&column.name, quote_table(table));
    Stop::new(
        kind,
        format!("cannot export column \"{name}\" of table {table}"),
    )
}

fn refuse_table(kind: StopKind, table: &Table) -> Stop {
    Stop::new(kind, format!("cannot export table {}", quote_table(table)))
}

pub(crate) fn refuse_value(table: &Table, column: &Column, problem: ValueProblem) -> Stop {
    let detail = match problem {
        ValueProblem::Malformed => "A value is not in the text form that its type should have.",
        ValueProblem::NonFiniteDecimal => {
            "A value is NaN or infinite, and precise decimals are not."
        }
        ValueProblem::OutOfRange => "A value is infinite or outside the range of Debezium's type.",
        ValueProblem::Multidimensional => {
            "An array has several dimensions, and Debezium's have one."
        }
        ValueProblem::NullElement => "An array contains NULL, and Debezium's of this type cannot.",
        ValueProblem::NoPlaceholder => {
            "An UPDATE did not send a large value that it left unchanged, and Debezium has no \
             placeholder for this type."
        }
    };
    let alternative = match problem {
        ValueProblem::NonFiniteDecimal => {
            " Alternatively, set export.decimals to \"string\" or \"double\"."
        }
        ValueProblem::NoPlaceholder => " With REPLICA IDENTITY FULL, later updates send the value.",
        _ => "",
    };
    refuse_column(StopKind::RowRefused, table, column)
        .detail(format!(
            "{detail} The column's type is {}.",
            column.type_name
        ))
        .hint(format!(
            "Add the column to export.text_columns or export.exclude_columns.{alternative}"
        ))
}

pub(crate) fn refuse_type(table: &Table, column: &Column) -> Stop {
    refuse_column(StopKind::SubscriberShape, table, column)
        .detail(format!(
            "Debezium's format has no type for {}.",
            column.type_name
        ))
        .hint(
            "Add the column to export.text_columns or export.exclude_columns, or set \
             export.unknown_types to \"text\", \"bytes\" or \"omit\". A key's column cannot be \
             left out.",
        )
}

pub(crate) fn refuse_field_name(table: &Table, column: &Column, field: &str) -> Stop {
    refuse_column(StopKind::SubscriberShape, table, column)
        .detail(format!(
            "Its name in Avro is \"{field}\", and so is that of another column."
        ))
        .hint(
            "Set export.name_adjustment to \"avro_unicode\" or export.format to \"json\", or add \
             one of the columns to export.exclude_columns.",
        )
}

pub(crate) fn refuse_topic_name(table: &Table, limit_bytes: usize) -> Stop {
    refuse_table(StopKind::Usage, table)
        .detail(format!(
            "The name of its topic would be longer than {limit_bytes} characters."
        ))
        .hint("Shorten export.topic_prefix, or add the table to export.exclude_tables.")
}

pub(crate) fn refuse_avro_schema(table: &Table, error: &apache_avro::Error) -> Stop {
    refuse_table(StopKind::SubscriberShape, table)
        .detail(format!("Its Avro schema is not valid: {error}."))
        .hint("Set export.format to \"json\", or add the table to export.exclude_tables.")
}

pub(crate) fn refuse_unknown_key(table: &Table) -> Stop {
    refuse_table(StopKind::SubscriberShape, table)
        .detail(
            "Its primary key is not known: the table was dropped before its definition was read, \
             and its replica identity is not DEFAULT.",
        )
        .hint(CHOOSE_KEY)
}

pub(crate) fn refuse_missing_key_column(table: &Table, column: &str) -> Stop {
    refuse_table(StopKind::SubscriberShape, table)
        .detail(format!(
            "Its key has the column \"{column}\", which is not published, or was added or renamed \
             after this change."
        ))
        .hint(CHOOSE_KEY)
}

pub(crate) fn refuse_key_outside_identity(table: &Table, column: &Column) -> Stop {
    refuse_column(StopKind::RowRefused, table, column)
        .detail("It belongs to the key, but an UPDATE or DELETE did not send its old value.")
        .hint(
            "Set export.key_columns to the columns of the replica identity, or add the table to \
             export.exclude_tables. With REPLICA IDENTITY FULL, later changes send every column.",
        )
}

pub(crate) fn refuse_flat_delete(table: &Table) -> Stop {
    refuse_table(StopKind::RowRefused, table)
        .detail("A flattened DELETE is a tombstone, which needs a key, and the table has none.")
        .hint("Name its key in export.key_columns, or set export.flatten_deletes = \"rewrite\".")
}

pub(crate) fn refuse_added_field(table: &Table, name: &str) -> Stop {
    refuse_table(StopKind::SubscriberShape, table)
        .detail(format!(
            "Its flattened events would have two fields \"{name}\"."
        ))
        .hint("Choose another name in export.flatten_fields, or exclude the column.")
}

pub(crate) fn refuse_flat_truncate(table: &Table) -> Stop {
    refuse_table(StopKind::RowRefused, table)
        .detail("Flattened events cannot express a TRUNCATE.")
        .hint("Turn export.truncates or export.flatten off.")
}

pub(crate) fn refuse_row(table: &Table, error: &ReadError) -> Stop {
    refuse_table(StopKind::Undecodable, table).detail(format!("A row is not valid: {error}."))
}

pub(crate) fn refuse_masked_key(table: &Table, column: &Column) -> Stop {
    refuse_column(StopKind::SubscriberShape, table, column)
        .detail("It belongs to the key, and truncated or fixed values would not tell rows apart.")
        .hint("List it in export.hash_columns instead, or choose a key in export.key_columns.")
}

pub(crate) fn refuse_unused_mask(table: &Table, pattern: &Pattern) -> Stop {
    refuse_table(StopKind::SubscriberShape, table)
        .detail(format!(
            "It has no column that matches the mask '{pattern}'. A renamed or misspelled column \
             would be exported unmasked."
        ))
        .hint(
            "Correct or remove the pattern. If the column may be absent, end the pattern with *. \
             After a rename, mask both names in that way, because older changes have the old one.",
        )
}

pub(crate) fn refuse_salt(table: &Table, cause: &str) -> Stop {
    refuse_table(StopKind::Usage, table)
        .detail(format!("Its hashed columns need the salt: {cause}."))
        .hint("Correct export.hash_salt_file, and start the exporter again.")
}

pub(crate) fn refuse_route_field(table: &Table, field: &str) -> Stop {
    refuse_table(StopKind::SubscriberShape, table)
        .detail(format!("Its key already has a field \"{field}\"."))
        .hint("Choose another export.route_key_field.")
}

pub(crate) fn refuse_outbox_column(table: &Table, column: &str, key: &str) -> Stop {
    refuse_table(StopKind::SubscriberShape, table)
        .detail(format!(
            "It is an outbox table, and has no exported column \"{column}\"."
        ))
        .hint(format!(
            "Set export.{key}, or correct export.outbox_tables."
        ))
}

pub(crate) fn refuse_partition(
    table: &Table,
    (schema, name): &(String, String),
    setting: &str,
) -> Stop {
    refuse_table(StopKind::SubscriberShape, table)
        .detail(format!(
            "It is a partition of \"{schema}.{name}\" and published under its own name, and \
             {setting} matches only the parent."
        ))
        .hint("Add a pattern that matches the names of all partitions, such as one that ends in *.")
}
