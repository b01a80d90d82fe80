//! Kafka Connect schemas, and the frame that announces one in a key or value.
//!
//! An encoder writes a schema's text, from `avro` or `json`. Both texts have the same members in
//! the same order as the Java converters write them, because a registry identifies a schema by its
//! text, and Kafka partitions by a key's bytes.

mod avro;
mod json;
pub(crate) mod members;
pub(crate) mod parsed;

use std::ops::Range;

use crate::settings::{BinaryMode, EventFormat, EventSettings};
use crate::writer::{ValuePresence, ValueSyntax, ValueWriter};

/// The type of a [`ConnectSchema`].
#[derive(Clone, Debug)]
pub(crate) enum ConnectType {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float,
    Double,
    String,
    Bytes,
    Array(Box<ConnectSchema>),
    Struct(Vec<(String, ConnectSchema)>),
}

/// A schema of Kafka Connect.
#[derive(Clone, Debug)]
pub(crate) struct ConnectSchema {
    pub(crate) base: ConnectType,
    pub(crate) is_optional: bool,
    pub(crate) name: Option<String>,
    pub(crate) version: Option<i64>,
    pub(crate) doc: Option<&'static str>,
    pub(crate) parameters: Vec<(&'static str, String)>,
    /// The default, as JSON in the syntax of the format's schemas.
    pub(crate) default: Option<Vec<u8>>,
}

/// The name of Kafka Connect's decimal type.
pub(crate) const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
/// The parameter of [`DECIMAL`] that holds the precision.
pub(crate) const PRECISION: &str = "connect.decimal.precision";

/// The text before the schema in a key or value of `JsonConverter`.
pub(crate) const JSON_HEAD: &str = r#"{"schema":"#;
/// The text between that schema and the payload.
pub(crate) const JSON_MIDDLE: &str = r#","payload":"#;

impl ConnectType {
    pub(crate) fn of_binary(mode: BinaryMode) -> Self {
        match mode {
            BinaryMode::Bytes => Self::Bytes,
            _ => Self::String,
        }
    }

    pub(crate) fn required(self) -> ConnectSchema {
        ConnectSchema {
            base: self,
            is_optional: false,
            name: None,
            version: None,
            doc: None,
            parameters: Vec::new(),
            default: None,
        }
    }

    pub(crate) fn optional(self) -> ConnectSchema {
        self.required().into_optional()
    }

    /// A required schema in version 1 of a logical type.
    pub(crate) fn named(self, name: &str) -> ConnectSchema {
        ConnectSchema {
            name: Some(name.to_owned()),
            version: Some(1),
            ..self.required()
        }
    }

    pub(crate) fn of_fields<const N: usize>(fields: [(&str, ConnectSchema); N]) -> Self {
        Self::Struct(
            fields
                .map(|(name, schema)| (name.to_owned(), schema))
                .into(),
        )
    }
}

impl ConnectSchema {
    pub(crate) fn into_optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    pub(crate) fn with_doc(self, doc: &'static str) -> Self {
        Self {
            doc: Some(doc),
            ..self
        }
    }

    pub(crate) fn with_parameter(mut self, name: &'static str, value: impl ToString) -> Self {
        self.parameters.push((name, value.to_string()));
        self
    }

    pub(crate) fn presence(&self) -> ValuePresence {
        match (self.is_optional, &self.default) {
            (false, _) => ValuePresence::Required,
            (true, None) => ValuePresence::Optional,
            (true, Some(_)) => ValuePresence::OptionalWithDefault,
        }
    }

    fn write_parameters(&self, writer: &mut ValueWriter<'_>) {
        writer.begin_struct();
        for (name, value) in &self.parameters {
            writer.begin_field(name).write_string(value.as_bytes());
        }
        writer.end_struct();
    }
}

/// The bytes around each key or each value of a topic.
#[derive(Debug)]
pub(crate) enum RecordFrame {
    /// A zero byte and the registry's id for `schema` precede the data.
    Avro { schema: Box<str>, id: u32 },
    /// An object holds the schema and then the payload. `head` is its text up to the payload.
    Json { head: Box<str> },
    /// The JSON payload stands alone. The schema is only compared with later ones.
    Bare { schema: Box<str> },
}

/// The kind of a [`RecordFrame`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameKind {
    Avro,
    Json,
    Bare,
}

impl From<&EventSettings> for FrameKind {
    fn from(settings: &EventSettings) -> Self {
        match settings.format {
            EventFormat::Avro => Self::Avro,
            EventFormat::Json if settings.is_bare_json() => Self::Bare,
            EventFormat::Json => Self::Json,
        }
    }
}

impl RecordFrame {
    pub(crate) fn new(schema: &ConnectSchema, kind: FrameKind) -> Self {
        let mut text = Vec::new();
        let mut writer = ValueWriter {
            syntax: ValueSyntax::Json,
            out: &mut text,
        };
        match kind {
            FrameKind::Avro => avro::write_schema(schema, &mut writer),
            FrameKind::Json | FrameKind::Bare => json::write_schema(schema, None, &mut writer),
        }
        Self::of_text(&String::from_utf8_lossy(&text), kind)
    }

    /// The frame of a schema's text. An Avro frame still needs its id.
    pub(crate) fn of_text(schema: &str, kind: FrameKind) -> Self {
        match kind {
            FrameKind::Avro => Self::Avro {
                schema: schema.into(),
                id: 0,
            },
            FrameKind::Json => Self::Json {
                head: format!("{JSON_HEAD}{schema}{JSON_MIDDLE}").into(),
            },
            FrameKind::Bare => Self::Bare {
                schema: schema.into(),
            },
        }
    }

    pub(crate) fn schema_text(&self) -> &str {
        match self {
            Self::Avro { schema, .. } | Self::Bare { schema } => schema,
            Self::Json { head } => &head[JSON_HEAD.len()..head.len() - JSON_MIDDLE.len()],
        }
    }

    pub(crate) fn avro_schema(&self) -> Option<&str> {
        match self {
            Self::Avro { schema, .. } => Some(schema),
            Self::Json { .. } | Self::Bare { .. } => None,
        }
    }

    pub(crate) fn set_schema_id(&mut self, schema_id: u32) {
        if let Self::Avro { id, .. } = self {
            *id = schema_id;
        }
    }

    /// Appends the frame around what `write_payload` writes, and returns the place of the whole.
    pub(crate) fn write_record<E>(
        &self,
        out: &mut Vec<u8>,
        write_payload: impl FnOnce(&mut ValueWriter<'_>) -> Result<(), E>,
    ) -> Result<Range<usize>, E> {
        let start = out.len();
        match self {
            Self::Avro { id, .. } => {
                out.push(0);
                out.extend_from_slice(&id.to_be_bytes());
                write_payload(&mut ValueWriter {
                    syntax: ValueSyntax::Avro,
                    out,
                })?;
            }
            Self::Json { head } => {
                out.extend_from_slice(head.as_bytes());
                write_payload(&mut ValueWriter {
                    syntax: ValueSyntax::Json,
                    out,
                })?;
                out.push(b'}');
            }
            Self::Bare { .. } => write_payload(&mut ValueWriter {
                syntax: ValueSyntax::Json,
                out,
            })?,
        }
        Ok(start..out.len())
    }
}

/// The bytes of Confluent's framing before an Avro datum.
pub(crate) const AVRO_HEAD_BYTES: usize = 5;

/// Removes the length from a framed value of the schema `bytes`, as Confluent's framing does.
pub(crate) fn remove_length(framed: &mut Vec<u8>) {
    let datum = framed[AVRO_HEAD_BYTES..].iter();
    let last = AVRO_HEAD_BYTES + datum.take_while(|byte| **byte >= 0x80).count();
    framed.drain(AVRO_HEAD_BYTES..=last);
}
