//! Reads events back with `apache-avro`, as a reader would with the registered schemas.
//!
//! The encoder writes Avro directly, for speed. Each schema's first event is checked here before it
//! is sent, so that a fault of the encoder stops the export instead of filling a topic.

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use walbraid_debezium::{EventBuffer, TableEncoder};
use walbraid_schemas::avro::frame;
use walbraid_schemas::{Stop, StopKind};

/// Fails unless every Avro key and value is exactly one datum of its schema.
pub(crate) fn read_back_events(encoder: &TableEncoder, events: &EventBuffer) -> Result<(), Stop> {
    for event in events.iter() {
        let framed_key = event.key.and_then(|key| frame::split(key).ok());
        let key_schema = framed_key.and_then(|(id, _)| encoder.find_key_schema(id.cast_unsigned()));
        let parts = [
            (key_schema.or(encoder.key_schema()), event.key),
            (encoder.value_schema(), event.value),
        ];
        if parts
            .iter()
            .any(|part| matches!(part, (Some(schema), Some(bytes)) if !is_datum(schema, bytes)))
        {
            // The library's error can quote a value.
            let message = format!(
                "an event for topic \"{}\" does not match its schema",
                encoder.topic()
            );
            return Err(Stop::new(StopKind::Internal, message).hint(
                "Report this with the table's definition. To continue, list its unusual columns in \
                 \"export.text_columns\".",
            ));
        }
    }
    Ok(())
}

fn is_datum(schema: &str, framed: &[u8]) -> bool {
    let (Ok(schema), Ok((_, mut datum))) = (Schema::parse_str(schema), frame::split(framed)) else {
        return false;
    };
    let reader = GenericDatumReader::builder(&schema).build();
    reader.is_ok_and(|reader| reader.read_value(&mut datum).is_ok()) && datum.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datum_must_be_complete_and_have_no_rest() {
        let check = |datum: &[u8]| is_datum("\"string\"", &[&[0, 0, 0, 0, 1], datum].concat());
        assert!(check(b"\x04ab"));
        assert!(!check(b"\x04abc") && !check(b"\x04\xff\xff") && !check(b""));
    }
}
