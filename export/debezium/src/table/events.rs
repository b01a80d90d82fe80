//! Writes the events that one change gives.

use std::ops::Range;

use walbraid_schemas::{OldKind, Value};

use super::{TableEncoder, read_row};
use crate::buffer::{EventBuffer, EventEntry};
use crate::change::{EncodeError, EventSource, OldRow, RowChange};
use crate::convert::ScratchBuffers;
use crate::envelope::write_fine_times;
use crate::flatten::EnvelopeValues;
use crate::parse::ValueProblem;
use crate::parse::copy::convert_line;
use crate::refusal;
use crate::schema::members::EarlierField;
use crate::settings::{EnvelopeField, FlatDeletes, FlattenSettings};
use crate::transaction::EventOrder;
use crate::writer::ValuePresence::Optional;
use crate::writer::{ValueSyntax, ValueWriter};

const NEW_KEY_HEADER: &str = "__debezium.newkey";
const OLD_KEY_HEADER: &str = "__debezium.oldkey";

/// Appends the events of one change.
pub(super) struct ChangeWriter<'a> {
    pub(super) encoder: &'a TableEncoder,
    pub(super) source: &'a EventSource,
    /// The place of the last event, if events are counted.
    pub(super) order: Option<EventOrder>,
    pub(super) out: &'a mut EventBuffer,
}

type RowValues<'r> = &'r [Value<'r>];

/// The `before` or `after` of an event.
#[derive(Clone, Copy)]
pub(super) enum EventRow<'r> {
    Values(RowValues<'r>),
    /// The fields of an earlier event that fit the present schema.
    Earlier(&'r [EarlierField<'r>]),
}

impl EventRow<'_> {
    fn write_fields(
        self,
        encoder: &TableEncoder,
        writer: &mut ValueWriter<'_>,
        scratch: &mut ScratchBuffers,
    ) -> Result<(), EncodeError> {
        match self {
            Self::Values(row) => encoder
                .row
                .write_fields(&encoder.table, row, writer, scratch),
            Self::Earlier(fields) => {
                encoder.row.write_earlier_fields(fields, writer);
                Ok(())
            }
        }
    }
}

impl<'a> ChangeWriter<'a> {
    pub(super) fn write_change(&mut self, change: RowChange<'_>) -> Result<(), EncodeError> {
        let encoder = self.encoder;
        let read = |bytes| read_row(&encoder.table, bytes);
        match change {
            RowChange::Read { line } => {
                let mut row = std::mem::take(&mut self.out.copied_row);
                convert_line(
                    &encoder.table,
                    line,
                    &mut self.out.scratch.element,
                    &mut row,
                )?;
                self.write_new_row("r", read_row(&encoder.table, &row)?)?;
                self.out.copied_row = row;
                Ok(())
            }
            RowChange::Insert { new } => self.write_new_row("c", read(new)?),
            RowChange::Update { old, new } => self.write_update(old, read(new)?),
            RowChange::Delete { old } => {
                let mut texts = Vec::new();
                let old = encoder.masker.mask_row(read(&old.row)?, &mut texts);
                let key = self.write_key(&old)?;
                self.write_delete(
                    EventRow::Values(&old),
                    EventEntry {
                        key,
                        ..EventEntry::default()
                    },
                )
            }
            RowChange::Truncate if !encoder.has_truncates => Ok(()),
            RowChange::Truncate if encoder.flatten.is_some() => {
                Err(refusal::refuse_flat_truncate(&encoder.table).into())
            }
            RowChange::Truncate => self.write_event("t", None, None, EventEntry::default()),
        }
    }

    fn write_new_row(&mut self, op: &str, new: Vec<Value<'_>>) -> Result<(), EncodeError> {
        let mut texts = Vec::new();
        let new = &self.encoder.masker.mask_row(new, &mut texts);
        let key = self.write_key(new)?;
        self.write_event(
            op,
            None,
            Some(EventRow::Values(new)),
            EventEntry {
                key,
                ..EventEntry::default()
            },
        )
    }

    fn write_update<'r>(
        &mut self,
        old: Option<OldRow<'r>>,
        mut new: Vec<Value<'r>>,
    ) -> Result<(), EncodeError> {
        let encoder = self.encoder;
        if old.is_none_or(|old| old.kind == OldKind::Key) {
            // Only a change of the replica identity is visible, so the key must lie within it.
            encoder.require_key(|index| !encoder.table.columns[index].key)?;
        }
        let Some(old) = old else {
            return self.write_new_row("u", new);
        };
        let old = read_row(&encoder.table, &old.row)?;
        for (new, old) in new.iter_mut().zip(&old) {
            if *new == Value::Unchanged && !matches!(old, Value::Null | Value::NotSent) {
                *new = *old;
            }
        }
        let (mut old_texts, mut new_texts) = (Vec::new(), Vec::new());
        let old = encoder.masker.mask_row(old, &mut old_texts);
        let new = encoder.masker.mask_row(new, &mut new_texts);
        let (old_key, new_key) = (self.write_key(&old)?, self.write_key(&new)?);
        let [old_bytes, new_bytes] =
            [&old_key, &new_key].map(|key| key.clone().map(|key| &self.out.bytes[key]));
        if old_bytes == new_bytes {
            let entry = EventEntry {
                key: new_key,
                ..EventEntry::default()
            };
            return self.write_event(
                "u",
                Some(EventRow::Values(&old)),
                Some(EventRow::Values(&new)),
                entry,
            );
        }
        let header = self.write_header(NEW_KEY_HEADER, &new)?;
        self.write_delete(
            EventRow::Values(&old),
            EventEntry {
                key: old_key,
                header,
                ..EventEntry::default()
            },
        )?;
        let header = self.write_header(OLD_KEY_HEADER, &old)?;
        self.write_event(
            "c",
            None,
            Some(EventRow::Values(&new)),
            EventEntry {
                key: new_key,
                header,
                ..EventEntry::default()
            },
        )
    }

    pub(super) fn write_delete(
        &mut self,
        old: EventRow<'_>,
        mut entry: EventEntry,
    ) -> Result<(), EncodeError> {
        let encoder = self.encoder;
        self.write_event("d", Some(old), None, entry.clone())?;
        if let Some(flatten) = &encoder.flatten {
            if flatten.deletes != FlatDeletes::Rewrite {
                return Ok(());
            }
            // Debezium's tombstone has the headers of its delete, and then the operation again.
            let headers = flatten.headers.iter();
            let repeated = headers
                .clone()
                .filter(|one| one.field == EnvelopeField::Operation);
            entry.added_headers = self
                .describe_envelope("d")
                .write_headers(headers.chain(repeated), self.out);
        }
        if encoder.has_tombstones && entry.key.is_some() {
            self.out.entries.push(entry);
        }
        Ok(())
    }

    pub(super) fn write_key(
        &mut self,
        row: RowValues<'_>,
    ) -> Result<Option<Range<usize>>, EncodeError> {
        let Some(key) = &self.encoder.key else {
            return Ok(None);
        };
        self.encoder
            .require_key(|index| matches!(row[index], Value::NotSent | Value::Unchanged))?;
        let (table, scratch) = (&self.encoder.table, &mut self.out.scratch);
        let (forms, bytes) = (&self.encoder.key_forms, &mut self.out.bytes);
        if let Some(written) = forms
            .iter()
            .find_map(|form| form.write_key(row, bytes, scratch))
        {
            return Ok(Some(written));
        }
        // If no form holds the key, this finds the column and the cause.
        let write = |writer: &mut ValueWriter<'_>| key.write_key((table, row), writer, scratch);
        let written = key.frame.write_record(bytes, write)?;
        if !forms.is_empty() {
            let column = &table.columns[self.encoder.key_columns[0]];
            return Err(refusal::refuse_value(table, column, ValueProblem::OutOfRange).into());
        }
        Ok(Some(written))
    }

    fn write_header(
        &mut self,
        name: &'static str,
        row: RowValues<'_>,
    ) -> Result<Option<(&'static str, Range<usize>)>, EncodeError> {
        let Some(key) = &self.encoder.key else {
            return Ok(None);
        };
        let start = self.out.bytes.len();
        let mut writer = ValueWriter {
            syntax: ValueSyntax::Header,
            out: &mut self.out.bytes,
        };
        let scratch = &mut self.out.scratch;
        for form in &self.encoder.key_forms {
            if form.write_fields(row, &mut writer, scratch).is_some() {
                return Ok(Some((name, start..writer.out.len())));
            }
            writer.out.truncate(start);
        }
        key.row
            .write_row(&self.encoder.table, row, &mut writer, scratch)?;
        Ok(Some((name, start..self.out.bytes.len())))
    }

    /// Writes the value of an event whose key and header are in `entry`, and appends the event.
    fn write_event(
        &mut self,
        op: &str,
        before: Option<EventRow<'_>>,
        after: Option<EventRow<'_>>,
        mut entry: EventEntry,
    ) -> Result<(), EncodeError> {
        let encoder = self.encoder;
        if let Some(order) = &mut self.order {
            order.advance();
        }
        if let Some(flatten) = &encoder.flatten {
            let row = match flatten.deletes {
                _ if after.is_some() => after,
                FlatDeletes::Rewrite => before,
                FlatDeletes::Drop => return Ok(()),
                FlatDeletes::Tombstone if entry.key.is_some() => None,
                FlatDeletes::Tombstone => {
                    return Err(refusal::refuse_flat_delete(&encoder.table).into());
                }
            };
            let envelope = self.describe_envelope(op);
            entry.added_headers = envelope.write_headers(flatten.headers.iter(), self.out);
            if let Some(row) = row {
                entry.value = Some(self.write_flat_row(row, &envelope, flatten)?);
            }
        } else {
            entry.value = Some(self.write_envelope(op, before, after)?);
        }
        self.out.entries.push(entry);
        Ok(())
    }

    fn describe_envelope<'o>(&self, op: &'o str) -> EnvelopeValues<'o>
    where
        'a: 'o,
    {
        EnvelopeValues {
            op,
            table: &self.encoder.table,
            names: &self.encoder.source,
            source: self.source,
            order: self.order,
        }
    }

    fn write_flat_row(
        &mut self,
        row: EventRow<'_>,
        envelope: &EnvelopeValues<'_>,
        flatten: &FlattenSettings,
    ) -> Result<Range<usize>, EncodeError> {
        let encoder = self.encoder;
        let scratch = &mut self.out.scratch;
        let frame = &encoder.value_frame;
        frame.write_record(&mut self.out.bytes, |writer| {
            writer.begin_struct();
            row.write_fields(encoder, writer, scratch)?;
            envelope.write_fields(flatten, writer, &mut scratch.converted);
            writer.end_struct();
            Ok(())
        })
    }

    fn write_envelope(
        &mut self,
        op: &str,
        before: Option<EventRow<'_>>,
        after: Option<EventRow<'_>>,
    ) -> Result<Range<usize>, EncodeError> {
        let encoder = self.encoder;
        let source = self.source;
        let scratch = &mut self.out.scratch;
        let frame = &encoder.value_frame;
        frame.write_record(&mut self.out.bytes, |writer| {
            writer.begin_struct();
            for (name, row) in [("before", before), ("after", after)] {
                writer.begin_field(name);
                if let Some(row) = row {
                    writer.mark_present(Optional).begin_struct();
                    row.write_fields(encoder, writer, scratch)?;
                    writer.end_struct();
                } else {
                    writer.write_null(Optional);
                }
            }
            let buffer = &mut scratch.converted;
            encoder.source.write_source(
                (&encoder.table.schema, &encoder.table.name),
                source,
                writer.begin_field("source"),
                buffer,
            );
            writer.begin_field("transaction");
            match self.order {
                Some(order) => order.write_block(source, writer.mark_present(Optional), buffer),
                None => writer.write_null(Optional),
            }
            writer.begin_field("op").write_string(op.as_bytes());
            writer
                .begin_field("ts_ms")
                .write_optional_int(Some(source.now_us.div_euclid(1000)));
            write_fine_times(source.now_us, writer);
            writer.end_struct();
            Ok(())
        })
    }
}
