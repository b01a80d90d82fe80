//! Converts one value of a column to the value of its field. This is the export's innermost loop.

use walbraid_schemas::Value;
use walbraid_schemas::text::number::{write_float4, write_float8};

use crate::field_type::{ArrayType, FieldType, MONEY_SCALE};
use crate::float_text::push_key_float;
use crate::parse::array::{ArrayReader, push_hstore_json};
use crate::parse::binary::{push_bits, push_hex, read_srid};
use crate::parse::decimal::{DecimalText, strip_currency};
use crate::parse::{ValueProblem, parse_number, temporal};
use crate::settings::DecimalMode;
use crate::writer::{RowPart, ValuePresence, ValueSyntax, ValueWriter, format_hex, push_integer};

/// Reusable buffers. Their content has no meaning between calls.
#[derive(Debug, Default)]
pub(crate) struct ScratchBuffers {
    /// A converted value, before it is written with its length or its escapes.
    pub(crate) converted: Vec<u8>,
    /// An unescaped element of an array.
    pub(crate) element: Vec<u8>,
    /// An unescaped key or value of an `hstore`, which can itself be an element.
    pub(crate) hstore: Vec<u8>,
    /// The number of placeholders written since the buffer was cleared.
    pub(crate) placeholders: u64,
}

/// Writes a value that was sent, and is not NULL.
pub(crate) fn write_value(
    field_type: &FieldType,
    part: RowPart,
    value: Value<'_>,
    writer: &mut ValueWriter<'_>,
    scratch: &mut ScratchBuffers,
) -> Result<(), ValueProblem> {
    match (field_type, value) {
        (_, Value::Text(text)) => write_text(field_type, text.as_bytes(), writer, scratch)?,
        (FieldType::Int, Value::Int(value)) => writer.write_int(value),
        (FieldType::Bool, Value::Bool(value)) => writer.write_bool(value),
        (FieldType::Float, Value::Float4(value)) => writer.write_float(value),
        (FieldType::Double, Value::Float8(value)) => writer.write_double(value),
        (FieldType::Bytea(mode), Value::Bytes(bytes)) => writer.write_binary(bytes, *mode),
        (FieldType::Text, _) => {
            scratch.converted.clear();
            push_text_form(value, part, &mut scratch.converted)?;
            writer.write_string(&scratch.converted);
        }
        _ => return Err(ValueProblem::Malformed),
    }
    Ok(())
}

/// Writes a value that is given in PostgreSQL's text form.
pub(crate) fn write_text(
    field_type: &FieldType,
    text: &[u8],
    writer: &mut ValueWriter<'_>,
    scratch: &mut ScratchBuffers,
) -> Result<(), ValueProblem> {
    let converted = &mut scratch.converted;
    converted.clear();
    match field_type {
        FieldType::Text => writer.write_string(text),
        FieldType::TextBytes(mode) => writer.write_binary(text, *mode),
        FieldType::Bool | FieldType::Bit => writer.write_bool(match text {
            b"t" | b"1" => true,
            b"f" | b"0" => false,
            _ => return Err(ValueProblem::OutOfRange),
        }),
        FieldType::Int => writer.write_int(parse_number(text)?),
        FieldType::Float => writer.write_float(parse_number(text)?),
        FieldType::Double => writer.write_double(parse_number(text)?),
        FieldType::Bytea(mode) => {
            push_hex(
                text.strip_prefix(b"\\x").ok_or(ValueProblem::Malformed)?,
                converted,
            )?;
            writer.write_binary(converted, *mode);
        }
        FieldType::Bits => {
            push_bits(text, converted)?;
            writer.write_bytes(converted);
        }
        FieldType::Numeric(mode, scale) => write_decimal(text, *mode, *scale, writer, converted)?,
        FieldType::Money(mode) => {
            let mut digits = [0; 32];
            let number = strip_currency(text, &mut digits)?;
            write_decimal(number, *mode, Some(MONEY_SCALE), writer, converted)?;
        }
        FieldType::Date => writer.write_int(temporal::parse_date(text)?),
        FieldType::Time(unit) => {
            writer.write_int(unit.convert_microseconds(temporal::parse_time(text)?)?);
        }
        FieldType::Timestamp(unit) => {
            writer.write_int(unit.convert_microseconds(temporal::parse_timestamp(text)?)?);
        }
        FieldType::Interval => writer.write_int(temporal::parse_interval(text)?),
        FieldType::IsoDate => writer.write_string(temporal::format_date(text, converted)?),
        FieldType::IsoTime => writer.write_string(temporal::format_time(text, converted)?),
        FieldType::IsoTimestamp => {
            writer.write_string(temporal::format_timestamp(text, converted)?);
        }
        FieldType::IsoInterval => writer.write_string(temporal::format_interval(text)?.as_bytes()),
        FieldType::ZonedTime => {
            temporal::push_zoned_time(text, converted)?;
            writer.write_string(converted);
        }
        FieldType::ZonedTimestamp(precision) => {
            temporal::push_zoned_timestamp(text, *precision, converted)?;
            writer.write_string(converted);
        }
        FieldType::Hstore => {
            push_hstore_json(text, &mut scratch.hstore, converted)?;
            writer.write_string(converted);
        }
        FieldType::Point => write_point(text, writer, converted)?,
        FieldType::Geometry => {
            push_hex(text, converted)?;
            writer.begin_struct();
            writer.begin_field("wkb").write_bytes(converted);
            writer
                .begin_field("srid")
                .write_optional_int(read_srid(converted)?.map(i64::from));
            writer.end_struct();
        }
        FieldType::Vector(element) => {
            let [b'[', list @ .., b']'] = text else {
                return Err(ValueProblem::Malformed);
            };
            let mut array = writer.begin_array();
            for number in list
                .split(|byte| *byte == b',')
                .filter(|_| !list.is_empty())
            {
                write_text(element, number, writer.begin_item(&mut array), scratch)?;
            }
            writer.end_array(array);
        }
        FieldType::Array(array) => {
            let mut buffer = std::mem::take(&mut scratch.element);
            write_array(array, text, writer, &mut buffer, scratch)?;
            scratch.element = buffer;
        }
    }
    Ok(())
}

fn write_decimal(
    text: &[u8],
    mode: DecimalMode,
    scale: Option<i32>,
    writer: &mut ValueWriter<'_>,
    converted: &mut Vec<u8>,
) -> Result<(), ValueProblem> {
    match (mode, DecimalText::parse(text), scale) {
        (DecimalMode::Double, Err(ValueProblem::NonFiniteDecimal), _) => {
            writer.write_double(parse_number(text)?);
        }
        (DecimalMode::String, Err(ValueProblem::NonFiniteDecimal), _) => {
            writer.write_string(match text {
                b"NaN" => b"NAN",
                b"Infinity" => b"POSITIVE_INFINITY",
                _ => b"NEGATIVE_INFINITY",
            });
        }
        (_, Err(problem), _) => return Err(problem),
        (DecimalMode::Double, Ok(_), _) => {
            let nearest = Some(parse_number::<f64>(text)?).filter(|value| value.is_finite());
            writer.write_double(nearest.ok_or(ValueProblem::OutOfRange)?);
        }
        (DecimalMode::String, Ok(_), None) => writer.write_string(text),
        (DecimalMode::String, Ok(decimal), Some(scale)) => {
            decimal.push_text(scale, converted)?;
            writer.write_string(converted);
        }
        (DecimalMode::Precise, Ok(decimal), Some(scale))
            if writer.syntax == ValueSyntax::Header =>
        {
            decimal.push_text(scale, writer.out)?;
        }
        (DecimalMode::Precise, Ok(decimal), Some(scale)) => {
            decimal.write_unscaled(scale, converted)?;
            writer.write_bytes(converted);
        }
        (DecimalMode::Precise, Ok(decimal), None) => {
            let scale = decimal.minimal_scale();
            decimal.write_unscaled(scale, converted)?;
            writer.begin_struct();
            writer.begin_field("scale").write_int(scale.into());
            writer.begin_field("value").write_bytes(converted);
            writer.end_struct();
        }
    }
    Ok(())
}

fn write_point(
    text: &[u8],
    writer: &mut ValueWriter<'_>,
    wkb: &mut Vec<u8>,
) -> Result<(), ValueProblem> {
    let [b'(', pair @ .., b')'] = text else {
        return Err(ValueProblem::Malformed);
    };
    // Little-endian, and geometry type 1.
    wkb.extend_from_slice(&[1, 1, 0, 0, 0]);
    writer.begin_struct();
    let mut numbers = pair.splitn(2, |byte| *byte == b',');
    for name in ["x", "y"] {
        let coordinate: f64 = parse_number(numbers.next().unwrap_or_default())?;
        writer.begin_field(name).write_double(coordinate);
        wkb.extend_from_slice(&coordinate.to_le_bytes());
    }
    writer
        .begin_field("wkb")
        .mark_present(ValuePresence::Optional)
        .write_bytes(wkb);
    writer
        .begin_field("srid")
        .write_null(ValuePresence::Optional);
    writer.end_struct();
    Ok(())
}

fn write_array(
    array_type: &ArrayType,
    text: &[u8],
    writer: &mut ValueWriter<'_>,
    buffer: &mut Vec<u8>,
    scratch: &mut ScratchBuffers,
) -> Result<(), ValueProblem> {
    let mut reader = ArrayReader::new(text, array_type.delimiters)?;
    let mut array = writer.begin_array();
    while reader.has_more() {
        writer.begin_item(&mut array);
        match (reader.read_element(buffer)?, array_type.presence) {
            (Some(element), presence) => {
                write_text(
                    &array_type.element,
                    element,
                    writer.mark_present(presence),
                    scratch,
                )?;
            }
            (None, ValuePresence::Required) => return Err(ValueProblem::NullElement),
            (None, presence) => writer.write_null(presence),
        }
    }
    writer.end_array(array);
    Ok(())
}

/// Appends PostgreSQL's text form of a value that the topic holds in binary form.
pub(crate) fn push_text_form(
    value: Value<'_>,
    part: RowPart,
    out: &mut Vec<u8>,
) -> Result<(), ValueProblem> {
    match value {
        Value::Bool(value) => out.push(if value { b't' } else { b'f' }),
        Value::Int(value) => push_integer(out, value),
        Value::Float4(value) if part == RowPart::Key => push_key_float(value, 6, out),
        Value::Float8(value) if part == RowPart::Key => push_key_float(value, 15, out),
        Value::Float4(value) => write_float4(value, out),
        Value::Float8(value) => write_float8(value, out),
        Value::Bytes(bytes) => {
            out.extend_from_slice(b"\\x");
            out.extend_from_slice(format_hex(bytes).as_bytes());
        }
        _ => return Err(ValueProblem::Malformed),
    }
    Ok(())
}
