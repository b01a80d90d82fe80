//! Replaces the former labels of an enum in a value's text with the present ones.
//!
//! A transaction that was open while a label was renamed commits after the rename, but its rows can
//! arrive with the former label.

use std::collections::HashMap;

use bytes::Bytes;
use walbraid_schemas::row::{self, Reader, Value};
use walbraid_schemas::table::Table;
use walbraid_schemas::text::escape::{ElementToken, take_element};

/// The places in a type where a former label can occur.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormerLabels {
    /// An enum, with the present label for each former one.
    Enum(HashMap<String, String>),
    /// An array, with its element type.
    Array(Box<Self>),
    /// A range or multirange, with the type of its bounds.
    Range(Box<Self>),
    /// A composite type, with those of its fields that can hold a former label.
    Composite(Vec<Option<Self>>),
}

impl FormerLabels {
    /// The value with present labels; `None` if it has no former one, or is malformed.
    pub fn replace(&self, text: &str) -> Option<String> {
        let (opening, delimiters): (&[char], &[u8]) = match self {
            Self::Enum(labels) => return labels.get(text).cloned(),
            Self::Array(_) => (&['{'], b"{},"),
            Self::Range(_) => (&['[', '('], b"[](),"),
            Self::Composite(_) => (&['('], b"(),"),
        };
        let is_array = matches!(self, Self::Array(_));
        // An array can start with its bounds, and a multirange with a brace.
        let (head, mut rest) = text.as_bytes().split_at(text.find(opening)?);
        let (mut replaced, mut buffer) = (head.to_vec(), Vec::new());
        let (mut field, mut is_inside, mut has_changed) = (0, false, false);
        while let Some((&delimiter, after)) = rest.split_first() {
            replaced.push(delimiter);
            rest = after;
            field += usize::from(delimiter == b',');
            is_inside = opening.contains(&char::from(delimiter))
                || is_inside && (is_array || delimiter == b',');
            let is_delimiter = |byte: &u8| delimiters.contains(byte);
            let element = match take_element(&mut rest, is_delimiter, !is_array, &mut buffer)? {
                ElementToken::Bare(b"") => None,
                ElementToken::Bare(b"NULL") if is_array => None,
                ElementToken::Bare(element) | ElementToken::Quoted(element) => Some(element),
            };
            let present = (element.filter(|_| is_inside))
                .and_then(|element| self.part(field)?.replace(str::from_utf8(element).ok()?));
            if let Some(present) = present {
                let escaped = present.replace('\\', "\\\\").replace('"', "\\\"");
                replaced.extend_from_slice(format!("\"{escaped}\"").as_bytes());
                has_changed = true;
            } else {
                replaced.extend_from_slice(&after[..after.len() - rest.len()]);
            }
        }
        String::from_utf8(replaced).ok().filter(|_| has_changed)
    }

    fn part(&self, field: usize) -> Option<&Self> {
        match self {
            Self::Enum(_) => None,
            Self::Array(part) | Self::Range(part) => Some(part),
            Self::Composite(fields) => fields.get(field)?.as_ref(),
        }
    }
}

/// The row with present labels in `columns`, which are given by their places in ascending order.
/// `None` if it has no former label, or is unreadable.
pub(crate) fn replace_in_row(
    table: &Table,
    columns: &[(usize, FormerLabels)],
    row: &[u8],
) -> Option<Bytes> {
    let mut values = Reader::new(table, row).enumerate();
    let replace =
        |(place, labels): &(usize, FormerLabels)| match values.find(|(at, _)| at == place)?.1 {
            Ok(Value::Text(text)) => Some((*place, labels.replace(text)?)),
            _ => None,
        };
    let texts: HashMap<usize, String> = columns.iter().filter_map(replace).collect();
    if texts.is_empty() {
        return None;
    }
    let mut replaced = Vec::with_capacity(row.len());
    for (place, value) in Reader::new(table, row).enumerate() {
        let value = texts
            .get(&place)
            .map_or(value, |text| Ok(Value::Text(text)));
        row::write(
            table.columns.get(place)?.carrier,
            value.ok()?,
            &mut replaced,
        )
        .ok()?;
    }
    Some(replaced.into())
}

#[cfg(test)]
mod tests {
    use super::FormerLabels::{Array, Composite, Enum, Range};

    #[test]
    fn only_former_labels_of_the_enum_are_replaced() {
        let pairs = [
            ("a", "b"),
            ("NULL", "n"),
            ("}", "q\""),
            ("empty", "e"),
            ("", "z"),
        ];
        let labels = Enum(pairs.map(|(from, to)| (from.into(), to.into())).into());
        let (array, range) = (Array(labels.clone().into()), Range(labels.clone().into()));
        let fields = Composite(vec![None, Some(labels.clone()), Some(array.clone())]);
        let rows = Array(fields.clone().into());
        for (kind, text, expected) in [
            (&labels, "a", Some("b")),
            (&labels, "aa", None),
            (&array, "{}", None),
            (
                &array,
                r#"{a,NULL,"NULL",c,""}"#,
                Some(r#"{"b",NULL,"n",c,"z"}"#),
            ),
            (
                &array,
                r#"[0:1][1:1]={{"}"},{a}}"#,
                Some(r#"[0:1][1:1]={{"q\""},{"b"}}"#),
            ),
            (&array, r#"{"a"#, None),
            (&range, "empty", None),
            (&range, "(,a]", Some(r#"(,"b"]"#)),
            (&range, "{[a,c),[d,}]}", Some(r#"{["b",c),[d,"q\""]}"#)),
            (&fields, "(a,,)", None),
            (
                &fields,
                r#"("a,""",a,"{a,c}")"#,
                Some(r#"("a,""","b","{\"b\",c}")"#),
            ),
            (
                &rows,
                r#"{"(a,NULL,)",NULL}"#,
                Some(r#"{"(a,\"n\",)",NULL}"#),
            ),
        ] {
            assert_eq!(kind.replace(text).as_deref(), expected, "{text}");
        }
    }
}
