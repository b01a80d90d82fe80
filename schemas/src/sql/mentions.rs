//! The rule by which a routine's text names an object. PostgreSQL records no such dependency.
//!
//! A routine *mentions* an object if the object's schema and name are both among its words. The
//! rule errs towards too many objects, but it misses a name that is put together at run time.

/// The words of the row `caller` of `pg_proc`, as an array of names: those of its body and its
/// settings, and the two schemas in which an unqualified name is most likely. Each stretch between
/// double quotes counts too, so that a stray quote in a comment hides no name.
const WORDS: &str = r#"ARRAY(
    SELECT DISTINCT word::name FROM concat_ws(' ', caller.prosrc,
        array_to_string(caller.proconfig, ' ')) body, LATERAL (
        SELECT unnest(string_to_array(piece, '$') || piece)
        FROM (SELECT DISTINCT regexp_split_to_table(lower(body COLLATE "C"),
            E'[\\x01-\\x23\\x25-\\x2f\\x3a-\\x40\\x5b-\\x5e\\x60\\x7b-\\x7f]+')) p (piece)
        UNION ALL SELECT replace(piece, chr(1), '"')
        FROM string_to_table(replace(body, '""', chr(1)), '"') piece WHERE length(piece) < 64
        UNION ALL SELECT nspname::text FROM pg_namespace WHERE oid = caller.pronamespace
        UNION ALL SELECT 'public') w (word)
    WHERE caller.prosrc <> ''
        AND (SELECT lanname FROM pg_language WHERE oid = caller.prolang)
            NOT IN ('c', 'internal'))"#;

/// The objects that can be mentioned. No body can call a trigger function. The casts of `oid` keep
/// a lookup by name from using that column's index.
const OBJECTS: &str = "(
    SELECT tableoid AS class, oid AS id, pronamespace AS space, proname AS name FROM pg_proc
    WHERE oid::int8 >= 16384 AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
    UNION ALL SELECT tableoid, oid, typnamespace, typname FROM pg_type
    WHERE oid::int8 >= 16384 AND typarray <> 0
        AND (typrelid = 0 OR (SELECT relkind FROM pg_class WHERE oid = typrelid) = 'c')
    UNION ALL SELECT tableoid, oid, relnamespace, relname FROM pg_class WHERE relkind = 'S')";

/// The rows of [`OBJECTS`] that `caller` mentions.
const MENTIONS: &str = "(
    SELECT o.* FROM (SELECT {words of caller} OFFSET 0) w (words), LATERAL (
        SELECT * FROM {mentionable objects} o WHERE o.name = ANY (words) OFFSET 0) o
    WHERE o.id <> caller.oid
        AND (SELECT nspname FROM pg_namespace WHERE oid = o.space) = ANY (words) OFFSET 0)";

/// Fills in `{mentions of caller}`, `{words of caller}` and `{mentionable objects}`.
pub fn expand_mentions(template: &str) -> String {
    template
        .replace("{mentions of caller}", MENTIONS)
        .replace("{words of caller}", WORDS)
        .replace("{mentionable objects}", OBJECTS)
}
