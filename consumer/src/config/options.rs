//! Optional consumer settings. Unlike `Config`, this type can gain fields without breaking callers.

/// Optional settings of a consumer. Start from [`Options::default`] and set fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {}
