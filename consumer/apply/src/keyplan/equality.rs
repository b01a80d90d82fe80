//! Canonical forms of values that PostgreSQL considers equal.

pub(crate) mod clock;
pub(crate) mod digest;
pub(crate) mod kind;
pub(crate) mod nested;
pub(crate) mod scalar;
