//! Detects values that the subscriber's column would round or truncate without an error.
//!
//! The two types decide whether a column can lose anything; most columns cannot and cost nothing.
//! For the others each value decides. Types alone would raise false alarms, because the topic
//! describes a domain over `numeric(10,2)` as plain `numeric`.
//!
//! A value that the subscriber rejects is not narrowed: it stops the stream with an error.

mod decimal;
mod json;
mod limit;
mod temporal;

use walbraid_schemas::row::Value;
use walbraid_schemas::text::input::{split_array, split_composite, split_range};

use self::limit::ValueLimit;
use crate::table::value_type::ValueType;

/// How a subscriber's type can silently change the values of a publisher's type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Narrowing(NarrowingForm);

#[derive(Clone, Debug, PartialEq, Eq)]
enum NarrowingForm {
    Scalar(ValueLimit),
    Array(Box<Narrowing>),
    Range(Box<Narrowing>),
    Composite(Vec<Option<Narrowing>>),
}

impl Narrowing {
    /// `None` if `target` either preserves or rejects every value of `source`.
    pub fn between(source: &ValueType, target: &ValueType) -> Option<Self> {
        let inner = |target| {
            let source = match source {
                ValueType::Array(inner) | ValueType::Range(inner) => inner,
                _ => &ValueType::Other,
            };
            Self::between(source, target).map(Box::new)
        };
        Some(Self(match target {
            ValueType::Builtin(name, modifier) => {
                let source = match source {
                    ValueType::Builtin(name, modifier) => (name.as_str(), *modifier),
                    _ => ("", -1),
                };
                NarrowingForm::Scalar(ValueLimit::between(source, (name, *modifier))?)
            }
            ValueType::Array(element) => NarrowingForm::Array(inner(element)?),
            ValueType::Range(bound) => NarrowingForm::Range(inner(bound)?),
            ValueType::Composite(targets) => {
                let sources = match source {
                    ValueType::Composite(sources) => sources.as_slice(),
                    _ => &[],
                };
                let field = |(place, target)| {
                    Self::between(sources.get(place).unwrap_or(&ValueType::Other), target)
                };
                let fields: Vec<_> = targets.iter().enumerate().map(field).collect();
                fields
                    .iter()
                    .any(Option::is_some)
                    .then_some(NarrowingForm::Composite(fields))?
            }
            ValueType::Other => return None,
        }))
    }

    /// Whether the subscriber would store something other than `value`.
    pub fn changes(&self, value: Value<'_>) -> bool {
        match value {
            Value::Text(text) => self.changes_text(text),
            Value::Int(number) => self.changes_text(&number.to_string()),
            Value::Float4(number) => self.changes_text(&number.to_string()),
            Value::Float8(number) => self.changes_text(&number.to_string()),
            // The text form is `\x` and two digits for each byte.
            Value::Bytes(bytes) => {
                let length = 2 + 2 * bytes.len();
                matches!(self.0, NarrowingForm::Scalar(ValueLimit::Bytes(max)) if length > max)
            }
            Value::Null | Value::Unchanged | Value::NotSent | Value::Bool(_) => false,
        }
    }

    /// The gaps between elements arrive as empty strings, which no type narrows.
    fn changes_text(&self, text: &str) -> bool {
        match &self.0 {
            NarrowingForm::Scalar(limit) => limit.changes(text),
            NarrowingForm::Array(element) => {
                split_array(text).any(|text| element.changes_text(&text))
            }
            NarrowingForm::Range(bound) => split_range(text).any(|text| bound.changes_text(&text)),
            NarrowingForm::Composite(fields) => {
                split_composite(text).zip(fields).any(|(text, field)| {
                    field
                        .as_ref()
                        .is_some_and(|field| field.changes_text(&text))
                })
            }
        }
    }
}
