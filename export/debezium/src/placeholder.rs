//! The value that stands for a large one that an UPDATE left unchanged, and so did not send.

use md5::{Digest, Md5};

use crate::field_type::{ArrayPlaceholder, FieldType};
use crate::parse::ValueProblem;
use crate::settings::{BinaryMode, DecimalMode};
use crate::writer::{ValueWriter, format_hex, push_json_string};

/// Writes `text` in the form that Debezium has for the field's type.
pub(crate) fn write_placeholder(
    text: &str,
    field_type: &FieldType,
    writer: &mut ValueWriter<'_>,
) -> Result<(), ValueProblem> {
    let bytes = text.as_bytes();
    match field_type {
        FieldType::Bytea(BinaryMode::Bytes) | FieldType::TextBytes(BinaryMode::Bytes) => {
            writer.write_bytes(bytes);
        }
        FieldType::Text
        | FieldType::Numeric(DecimalMode::String, _)
        | FieldType::Bytea(_)
        | FieldType::TextBytes(_) => writer.write_string(bytes),
        FieldType::Hstore => {
            let mut quoted = Vec::new();
            push_json_string(&mut quoted, bytes);
            writer.write_string(&[b"{", &quoted[..], b":", &quoted[..], b"}"].concat());
        }
        FieldType::Array(array_type) => {
            let placeholder = array_type.placeholder.ok_or(ValueProblem::NoPlaceholder)?;
            let mut array = writer.begin_array();
            let is_numbers = placeholder == ArrayPlaceholder::Numbers;
            for &byte in if is_numbers { bytes } else { &[0] } {
                writer
                    .begin_item(&mut array)
                    .mark_present(array_type.presence);
                match placeholder {
                    ArrayPlaceholder::Element => {
                        write_placeholder(text, &array_type.element, writer)?;
                    }
                    ArrayPlaceholder::Numbers => writer.write_int(byte.cast_signed().into()),
                    ArrayPlaceholder::Uuid => writer.write_string(derive_uuid(bytes).as_bytes()),
                }
            }
            writer.end_array(array);
        }
        _ => return Err(ValueProblem::NoPlaceholder),
    }
    Ok(())
}

/// The version 3 UUID of a name without a namespace.
fn derive_uuid(name: &[u8]) -> String {
    let mut hash = Md5::digest(name);
    (hash[6], hash[8]) = (hash[6] & 0x0f | 0x30, hash[8] & 0x3f | 0x80);
    let groups = [0..4, 4..6, 6..8, 8..10, 10..16];
    groups.map(|group| format_hex(&hash[group])).join("-")
}
