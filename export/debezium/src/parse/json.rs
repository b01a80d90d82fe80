//! Reads JSON into a tree that keeps the order of members and the text of every value.

use std::borrow::Cow;

use serde::de::IgnoredAny;

/// A document that is nested more deeply is not read.
const DEPTH_MAX: usize = 64;

/// A JSON value with its text.
#[derive(Debug)]
pub(crate) struct JsonNode<'a> {
    pub(crate) text: &'a str,
    pub(crate) kind: JsonKind<'a>,
}

#[derive(Debug)]
pub(crate) enum JsonKind<'a> {
    Null,
    Bool(bool),
    Number,
    String(Cow<'a, str>),
    Array(Vec<JsonNode<'a>>),
    Object(Vec<(Cow<'a, str>, JsonNode<'a>)>),
}

impl<'a> JsonNode<'a> {
    pub(crate) fn parse(mut text: &'a str) -> Option<Self> {
        // The functions below rely on valid syntax.
        serde_json::from_str::<IgnoredAny>(text).ok()?;
        take_node(&mut text, DEPTH_MAX)
    }

    /// The last member of this name, as in `jsonb`, unless it is null.
    pub(crate) fn find_member(&self, name: &str) -> Option<&Self> {
        let JsonKind::Object(members) = &self.kind else {
            return None;
        };
        let (_, found) = members.iter().rfind(|(own, _)| own == name)?;
        (!matches!(found.kind, JsonKind::Null)).then_some(found)
    }

    /// A string's content, or any other value's text.
    pub(crate) fn as_text(&self) -> &str {
        match &self.kind {
            JsonKind::String(content) => content,
            _ => self.text,
        }
    }
}

fn take_node<'a>(rest: &mut &'a str, depth: usize) -> Option<JsonNode<'a>> {
    let start = skip_separators(rest);
    let kind = match start.bytes().next()? {
        b'"' => JsonKind::String(take_string(rest)?),
        b'[' => {
            let mut items = Vec::new();
            *rest = &start[1..];
            while !take_end(rest, ']') {
                items.push(take_node(rest, depth.checked_sub(1)?)?);
            }
            JsonKind::Array(items)
        }
        b'{' => {
            let mut members = Vec::new();
            *rest = &start[1..];
            while !take_end(rest, '}') {
                members.push((take_string(rest)?, take_node(rest, depth.checked_sub(1)?)?));
            }
            JsonKind::Object(members)
        }
        first => {
            *rest =
                start.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "+-.".contains(c));
            match first {
                b'n' => JsonKind::Null,
                b't' | b'f' => JsonKind::Bool(first == b't'),
                _ => JsonKind::Number,
            }
        }
    };
    let text = &start[..start.len() - rest.len()];
    Some(JsonNode { text, kind })
}

fn skip_separators<'a>(rest: &mut &'a str) -> &'a str {
    *rest = rest.trim_start_matches([' ', '\t', '\n', '\r', ',', ':']);
    rest
}

fn take_end(rest: &mut &str, end: char) -> bool {
    let after = skip_separators(rest).strip_prefix(end);
    after.inspect(|after| *rest = after).is_some()
}

fn take_string<'a>(rest: &mut &'a str) -> Option<Cow<'a, str>> {
    let content = rest.strip_prefix('"')?;
    let (plain, after) = content.split_at(content.find(['"', '\\'])?);
    if let Some(after) = after.strip_prefix('"') {
        *rest = after;
        return Some(plain.into());
    }
    let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
    let unescaped = strings.next()?.ok()?;
    *rest = &rest[strings.byte_offset()..];
    Some(unescaped.into())
}
