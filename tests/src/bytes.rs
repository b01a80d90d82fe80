//! A value as the bytes that its type's send function gives, so that -0, the last bit of a float
//! and the scale of a numeric count.
//!
//! The bytes of arrays and of composites hold OIDs, which differ between servers where a user made
//! the type: those are taken apart, element by element and field by field. A type that cannot be
//! sent is compared as text; so is xml, whose text lacks the declaration `<?xml version="1.0"?>`
//! that its bytes have: PostgreSQL itself leaves it out; and so are regclass and its like, whose
//! bytes are an OID. Beside the bytes stands the beginning of
//! the text, for a person who reads what differs.

use std::collections::HashMap;

use serde_json::Value;

use crate::session::Session;

/// A type by its OID on the server that was asked.
pub(crate) type Oid = u32;

/// Types from this OID on are made by users, or when a cluster is made.
const FIRST_OF_USERS: Oid = 12_000;
const SHOWN: usize = 60;

/// The types of one server.
pub(crate) struct Types(HashMap<Oid, Type>);

struct Type {
    /// Qualified and quoted.
    name: String,
    form: Form,
}

enum Form {
    /// By this function.
    Sent(String),
    Unsendable,
    Domain(Oid),
    Array(Oid),
    Composite(Vec<(String, Oid)>),
}

impl Types {
    /// All that a column can be of.
    pub(crate) async fn read(server: &Session) -> Self {
        let rows = server
            .rows(
                "SELECT t.oid, format('%I.%I', n.nspname, t.typname), t.typtype, t.typbasetype,
                        t.typelem, quote_ident(s.nspname) || '.' || quote_ident(p.proname),
                        (SELECT json_agg(json_build_array(quote_ident(attname), atttypid::int8)
                                         ORDER BY attnum)
                         FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
                           AND NOT attisdropped AND t.typtype = 'c')
                 FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
                 LEFT JOIN pg_proc p ON p.oid = t.typsend
                 LEFT JOIN pg_namespace s ON s.oid = p.pronamespace
                 WHERE t.typtype <> 'p' AND (t.typtype <> 'c'
                    OR n.nspname NOT IN ('pg_catalog', 'information_schema'))",
            )
            .await;
        let types = rows.into_iter().map(|row| {
            let text = |place: usize| row[place].as_deref().unwrap_or_default();
            let oid = |place: usize| text(place).parse::<Oid>().unwrap();
            let form = match (text(2), text(5)) {
                ("d", _) => Form::Domain(oid(3)),
                ("c", _) => Form::Composite(fields(text(6))),
                (_, "pg_catalog.array_send") => Form::Array(oid(4)),
                (_, "" | "pg_catalog.xml_send") => Form::Unsendable,
                (_, function) if function.starts_with("pg_catalog.reg") => Form::Unsendable,
                // What is sent as text and is none has no cast to it everywhere (refcursor).
                (_, "pg_catalog.textsend") if text(1) != "pg_catalog.text" => Form::Unsendable,
                (_, function) => Form::Sent(function.to_owned()),
            };
            let name = text(1).to_owned();
            (oid(0), Type { name, form })
        });
        Self(types.collect())
    }

    /// A query's column: the bytes of `value`, which may be of another type on this server, and the
    /// beginning of its text.
    pub(crate) fn compared(&self, oid: Oid, value: &str) -> String {
        let name = self.of(oid).name.as_str();
        let value = format!("{value}::{name}");
        let bytes = self.bytes(oid, &value, 0);
        // What 14 writes for a byte that is no ASCII is no text.
        if ["pg_catalog.\"char\"", "pg_catalog._char"].contains(&name) {
            return bytes;
        }
        // PostgreSQL 19 pads an LSN's text with zeros. Its bytes are unchanged.
        if ["pg_catalog.pg_lsn", "pg_catalog._pg_lsn"].contains(&name) {
            return bytes;
        }
        format!("{bytes} || ' ' || left(concat({value}), {SHOWN})")
    }

    fn of(&self, oid: Oid) -> &Type {
        let known = self.0.get(&oid);
        known.unwrap_or_else(|| panic!("no type has the OID {oid}"))
    }

    fn bytes(&self, oid: Oid, value: &str, depth: u32) -> String {
        match &self.of(oid).form {
            Form::Sent(function) => format!("encode({function}({value}), 'hex')"),
            // A cast of xml to text would not call its output function.
            Form::Unsendable => {
                format!("CASE WHEN {value} IS NOT NULL THEN concat({value}) END")
            }
            Form::Domain(base) => {
                let value = format!("({value})::{}", self.of(*base).name);
                self.bytes(*base, &value, depth)
            }
            Form::Array(element)
                if *element < FIRST_OF_USERS && matches!(self.of(*element).form, Form::Sent(_)) =>
            {
                format!("encode(array_send({value}), 'hex')")
            }
            Form::Array(element) => {
                let one = self.bytes(*element, &format!("e{depth}"), depth + 1);
                format!(
                    "CASE WHEN {value} IS NULL THEN NULL ELSE concat(array_dims({value}), (
                         SELECT string_agg(coalesce({one}, '~'), ',')
                         FROM (SELECT unnest({value}) AS e{depth}) u{depth})) END"
                )
            }
            Form::Composite(fields) => {
                let fields = fields.iter().map(|(name, field)| {
                    let bytes = self.bytes(*field, &format!("({value}).{name}"), depth);
                    format!(" || ',' || coalesce({bytes}, '~')")
                });
                format!("(({value})::text{})", fields.collect::<String>())
            }
        }
    }
}

fn fields(json: &str) -> Vec<(String, Oid)> {
    let fields: Vec<(String, Value)> = serde_json::from_str(json).unwrap_or_default();
    let oid = |value: Value| Oid::try_from(value.as_u64().unwrap()).unwrap();
    let fields = fields.into_iter();
    fields.map(|(name, value)| (name, oid(value))).collect()
}
