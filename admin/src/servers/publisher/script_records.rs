//! Reads the records that the scripts of `init` keep in their roles' comments.

/// An SQL literal for the regular expression that finds the record in a role's comment.
pub(crate) const RECORD_PATTERN: &str = r"E'(?:^|\n)walbraid init: ([{][^\n]*[}])$'";

/// Selects each script that has run on the server: its `rolname`, its name as `script`, its
/// `recorded_scopes`, and the keys of the entries that `existed` before it.
pub(crate) fn select_scripts() -> String {
    format!(
        "SELECT rolname, s.key AS script, s.value AS recorded_scopes, kept -> 'before' AS existed
    FROM pg_roles r, LATERAL (
        SELECT substring(shobj_description(r.oid, 'pg_authid'), {RECORD_PATTERN})::jsonb) k (kept),
        jsonb_each(kept -> 'scripts') s"
    )
}
