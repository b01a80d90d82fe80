//! Splits an encoded struct into its fields, without converting their values.
//!
//! The input comes from a topic, so every function returns `None` for bytes that it cannot read.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value as Json, json};

/// Limits the work for a schema that multiplies its named types.
const TYPE_NODES_MAX: usize = 100_000;
const TYPE_DEPTH_MAX: usize = 16;

/// One field of an event that is in a topic.
pub(crate) struct EarlierField<'a> {
    pub(crate) name: Cow<'a, str>,
    /// The value's bytes, in Avro without the branch of its union. `None` stands for null.
    pub(crate) value: Option<&'a [u8]>,
}

/// A type of an Avro or JSON schema. Equal types give the same meaning to the same bytes.
#[derive(Debug, PartialEq)]
pub(crate) struct StoredType {
    layout: ValueLayout,
    /// The logical type, its scale and its mask.
    meaning: Json,
    nodes: usize,
    depth: usize,
}

#[derive(Debug, PartialEq)]
enum ValueLayout {
    /// An integer of any width.
    Integer,
    /// A boolean or a float, which takes this many bytes in Avro.
    Fixed(usize),
    Text,
    Bytes,
    Array(StoredMember),
    Struct(Vec<StoredMember>),
}

/// A struct's field, or an array's element.
#[derive(Debug, PartialEq)]
struct StoredMember {
    name: String,
    /// The branch of null, if the member is an Avro union.
    null_branch: Option<i64>,
    value: Arc<StoredType>,
}

/// The Avro records that a schema has defined so far, by their name without a namespace.
type NamedTypes = HashMap<String, Arc<StoredType>>;

impl StoredType {
    /// Reads a schema in either format.
    pub(crate) fn parse(text: &[u8]) -> Option<Arc<Self>> {
        parse_type(&serde_json::from_slice(text).ok()?, &mut NamedTypes::new())
    }

    /// The type of a struct's field.
    pub(crate) fn find_field(&self, name: &str) -> Option<&Self> {
        let ValueLayout::Struct(fields) = &self.layout else {
            return None;
        };
        Some(&fields.iter().find(|one| one.name == name)?.value)
    }

    /// Whether a JSON object has exactly the fields of this struct.
    pub(crate) fn describes_json(&self, object: &[u8]) -> bool {
        let ValueLayout::Struct(members) = &self.layout else {
            return false;
        };
        let fields = split_json(object).unwrap_or_default();
        let names = fields.iter().map(|field| &*field.name);
        names.eq(members.iter().map(|member| &*member.name))
    }

    /// The fields of a struct in Avro, which must take all bytes.
    pub(crate) fn split_avro<'a>(&'a self, mut bytes: &'a [u8]) -> Option<Vec<EarlierField<'a>>> {
        let ValueLayout::Struct(members) = &self.layout else {
            return None;
        };
        let mut fields = Vec::with_capacity(members.len());
        for member in members {
            fields.push(member.read_avro(&mut bytes)?);
        }
        bytes.is_empty().then_some(fields)
    }

    fn skip_avro(&self, bytes: &mut &[u8]) -> Option<()> {
        match &self.layout {
            ValueLayout::Integer => _ = read_long(bytes)?,
            ValueLayout::Fixed(length) => *bytes = bytes.get(*length..)?,
            ValueLayout::Text | ValueLayout::Bytes => {
                let length = usize::try_from(read_long(bytes)?).ok()?;
                *bytes = bytes.get(length..)?;
            }
            ValueLayout::Array(element) => {
                while let count @ 1.. = usize::try_from(read_long(bytes)?).ok()? {
                    for _ in 0..count {
                        let before = bytes.len();
                        element.read_avro(bytes)?;
                        (bytes.len() < before).then_some(())?;
                    }
                }
            }
            ValueLayout::Struct(members) => {
                for member in members {
                    member.read_avro(bytes)?;
                }
            }
        }
        Some(())
    }
}

impl StoredMember {
    fn read_avro<'a, 'b: 'a>(&'a self, bytes: &mut &'b [u8]) -> Option<EarlierField<'a>> {
        let name = Cow::Borrowed(self.name.as_str());
        if self.null_branch.is_some() && self.null_branch == Some(read_long(bytes)?) {
            return Some(EarlierField { name, value: None });
        }
        let start = *bytes;
        self.value.skip_avro(bytes)?;
        let value = start.get(..start.len() - bytes.len());
        Some(EarlierField { name, value })
    }
}

fn parse_type(schema: &Json, named: &mut NamedTypes) -> Option<Arc<StoredType>> {
    let kind = schema.as_str().or(schema["type"].as_str())?;
    let layout = match kind {
        "int" | "long" | "int8" | "int16" | "int32" | "int64" => ValueLayout::Integer,
        "boolean" => ValueLayout::Fixed(1),
        "float" => ValueLayout::Fixed(4),
        "double" => ValueLayout::Fixed(8),
        "string" => ValueLayout::Text,
        "bytes" => ValueLayout::Bytes,
        "array" => ValueLayout::Array(parse_member("", &schema["items"], named)?),
        "record" | "struct" => {
            let parse_field = |field: &Json| match field["field"].as_str() {
                Some(name) => parse_member(name, field, named),
                None => parse_member(field["name"].as_str()?, &field["type"], named),
            };
            let fields = schema["fields"].as_array()?.iter();
            ValueLayout::Struct(fields.map(parse_field).collect::<Option<_>>()?)
        }
        reference => return named.get(reference.rsplit('.').next()?).cloned(),
    };
    let members = match &layout {
        ValueLayout::Array(element) => std::slice::from_ref(element),
        ValueLayout::Struct(members) => members,
        _ => &[],
    };
    let nodes = 1 + members.iter().map(|one| one.value.nodes).sum::<usize>();
    let depth = 1 + members.iter().map(|one| one.value.depth).max().unwrap_or(0);
    let parameters = schema
        .get("connect.parameters")
        .unwrap_or(&schema["parameters"]);
    let meaning = json!([
        schema.get("connect.name").unwrap_or(&schema["name"]),
        parameters["scale"],
        parameters["masked"],
        parameters["truncateLength"],
    ]);
    let parsed = Arc::new(StoredType {
        layout,
        meaning,
        nodes,
        depth,
    });
    if kind == "record" {
        let name = schema["name"].as_str()?.rsplit('.').next()?;
        named.insert(name.to_owned(), Arc::clone(&parsed));
    }
    (nodes <= TYPE_NODES_MAX && depth <= TYPE_DEPTH_MAX).then_some(parsed)
}

fn parse_member(name: &str, mut schema: &Json, named: &mut NamedTypes) -> Option<StoredMember> {
    let mut null_branch = None;
    if let Some([first, second]) = schema.as_array().map(Vec::as_slice) {
        (first == "null" || second == "null").then_some(())?;
        null_branch = Some(i64::from(second == "null"));
        schema = if first == "null" { second } else { first };
    }
    Some(StoredMember {
        name: name.to_owned(),
        null_branch,
        value: parse_type(schema, named)?,
    })
}

fn read_long(bytes: &mut &[u8]) -> Option<i64> {
    let mut zigzag: u64 = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

/// The members of a JSON object without spaces, as Kafka Connect writes it.
pub(crate) fn split_json(object: &[u8]) -> Option<Vec<EarlierField<'_>>> {
    let mut rest = object.strip_prefix(b"{")?;
    let mut fields = Vec::new();
    while rest != b"}" {
        let name: String = read_json(&mut rest)?;
        let start = rest.strip_prefix(b":")?;
        rest = start;
        read_json::<IgnoredAny>(&mut rest)?;
        let value = start.get(..start.len() - rest.len());
        fields.push(EarlierField {
            name: name.into(),
            value: value.filter(|text| *text != b"null"),
        });
        rest = rest.strip_prefix(b",").unwrap_or(rest);
    }
    Some(fields)
}

fn read_json<T: DeserializeOwned>(bytes: &mut &[u8]) -> Option<T> {
    let mut values = serde_json::Deserializer::from_slice(bytes).into_iter();
    let value = values.next()?.ok()?;
    *bytes = bytes.get(values.byte_offset()..)?;
    Some(value)
}
