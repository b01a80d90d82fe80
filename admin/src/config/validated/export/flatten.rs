//! Validates the options of flattened events.

use walbraid_debezium::{AddedField, EventFormat, EventSettings, FlatDeletes, FlattenSettings};

use super::{ConfigValidator, is_avro_name};

const DELETES: &str = "export.flatten_deletes";
const FIELDS: &str = "export.flatten_fields";
const HEADERS: &str = "export.flatten_headers";

pub(super) fn read_options(check: &mut ConfigValidator, events: &EventSettings) -> FlattenSettings {
    for key in [DELETES, FIELDS, HEADERS] {
        if check.given(key) && !events.is_flattened {
            check.refuse(
                Some(key),
                format!("\"{key}\" needs \"export.flatten\" = true"),
                None,
            );
        }
    }
    FlattenSettings {
        deletes: match check.text(DELETES).as_str() {
            "rewrite" => FlatDeletes::Rewrite,
            "drop" => FlatDeletes::Drop,
            _ => FlatDeletes::Tombstone,
        },
        fields: read_fields(check, FIELDS, events.format == EventFormat::Avro),
        headers: read_fields(check, HEADERS, false),
    }
}

fn read_fields(check: &mut ConfigValidator, key: &str, is_avro: bool) -> Vec<AddedField> {
    let mut fields: Vec<AddedField> = Vec::new();
    for item in check.list(key) {
        let hint = match AddedField::parse(&item) {
            None => "Write a field such as op, table or source.ts_ms, and optionally =NAME.",
            Some(field) if fields.iter().any(|one| one.name == field.name) => {
                "An earlier item has the same name."
            }
            Some(field) if is_avro && !is_avro_name(&field.name) => {
                "In Avro, a name consists of letters, digits and underscores."
            }
            Some(field) => {
                fields.push(field);
                continue;
            }
        };
        check.refuse(
            Some(key),
            format!("key \"{key}\" has invalid item '{item}'"),
            Some(hint),
        );
    }
    fields
}
