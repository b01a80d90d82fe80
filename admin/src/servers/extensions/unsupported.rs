//! The extensions that keep a table's rows where its publication does not send them.

use walbraid_schemas::sql::quote::literal;

/// Neither the tables that such an extension manages nor its own catalog can be replicated.
#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct UnsupportedExtension {
    pub(crate) name: &'static str,
    /// The extension's term for the tables that it manages.
    pub(crate) noun: &'static str,
    /// Selects their OIDs as `id`. It is valid only where the extension exists.
    pub(crate) select: &'static str,
}

pub(crate) const UNSUPPORTED_EXTENSIONS: &[UnsupportedExtension] = &[
    UnsupportedExtension {
        name: "timescaledb",
        noun: "TimescaleDB's hypertables",
        select: "SELECT t.oid AS id FROM _timescaledb_catalog.hypertable h
            JOIN pg_namespace s ON s.nspname = h.schema_name
            JOIN pg_class t ON (t.relnamespace, t.relname) = (s.oid, h.table_name)",
    },
    UnsupportedExtension {
        name: "citus",
        noun: "Citus's distributed tables",
        select: "SELECT logicalrelid::oid AS id FROM pg_catalog.pg_dist_partition",
    },
];

pub(crate) const REMEDY: &str = "To replicate the other tables, run init with --schema for each \
    schema that has no such table. Or list them in CREATE PUBLICATION ... FOR TABLE, and pass that \
    as --publication. Move the rest with the extension's own tools.";

/// PL/pgSQL statements that fail if the variable `wanted_schemas` has a schema with such a table.
pub(crate) fn build_refusals() -> String {
    let hint = literal(REMEDY);
    let build = |UnsupportedExtension { name, noun, select }: &UnsupportedExtension| {
        let noun = literal(noun);
        format!(
            "IF EXISTS (SELECT FROM pg_extension WHERE extname = '{name}') THEN
    DECLARE refused text[] := ARRAY(
        SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        JOIN (SELECT id, 1 FROM ({select}) m
            UNION SELECT objid, 2 FROM pg_depend JOIN pg_extension e ON e.oid = refobjid
            WHERE (classid, deptype, extname) = ('pg_class'::regclass, 'e', '{name}')
        ) u (id, place) ON id = c.oid
        WHERE nspname = ANY (wanted_schemas) AND relkind IN ('r', 'p')
        ORDER BY place, 1 LIMIT 10);
    BEGIN
        IF refused <> '{{}}' THEN
            RAISE EXCEPTION 'cannot replicate % or their catalog: %', {noun},
                array_to_string(refused, ', ') USING HINT = {hint};
        END IF;
    END;
END IF;\n"
        )
    };
    UNSUPPORTED_EXTENSIONS.iter().map(build).collect()
}
