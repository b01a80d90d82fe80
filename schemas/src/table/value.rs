//! A column's value, which `row` encodes and `text` prints.

#[cfg(doc)]
use crate::table::Carrier;

/// A column's value in a row.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value<'a> {
    /// SQL's NULL.
    Null,
    /// A toasted value that the UPDATE did not change; its bytes are not in the log.
    Unchanged,
    /// The tuple does not have this column. Not NULL.
    NotSent,
    /// [`Carrier::Bool`].
    Bool(bool),
    /// [`Carrier::Int2`], [`Carrier::Int4`], [`Carrier::Int8`].
    Int(i64),
    /// [`Carrier::Float4`].
    Float4(f32),
    /// [`Carrier::Float8`].
    Float8(f64),
    /// [`Carrier::Text`], and PostgreSQL's text form for [`Carrier::Other`].
    Text(&'a str),
    /// [`Carrier::Bytea`].
    Bytes(&'a [u8]),
}
