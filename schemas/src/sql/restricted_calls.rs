//! The SQL that finds the calls through which an expression can do more than compute a value.

/// A FROM item with the column `proname`, for the stored expressions in the text `tree`.
const RESTRICTED_CALLS: &str = r"(
    SELECT p.proname FROM regexp_matches(tree, ':(?:funcid|opfuncid) (\d+)', 'g') call
    JOIN pg_proc p ON p.oid = call[1]::oid JOIN pg_language l ON l.oid = p.prolang
    WHERE NOT (
        lanname IN ('internal', 'c') AND (provolatile = 'i' OR proname IN (
            'gen_random_uuid', 'uuid_generate_v1', 'uuid_generate_v1mc', 'uuid_generate_v4'))
        OR p.oid < 16384 AND (provolatile = 'i'
            OR proname IN ('now', 'clock_timestamp', 'statement_timestamp',
                'transaction_timestamp', 'nextval', 'random', 'uuidv4', 'uuidv7', 'timezone',
                'date_part', 'date_trunc', 'extract', 'to_char', 'concat', 'concat_ws',
                'array_to_string', 'to_tsvector', 'json_build_array', 'json_build_object',
                'jsonb_build_array', 'jsonb_build_object', 'txid_current', 'pg_current_xact_id')
            OR EXISTS (SELECT FROM pg_cast WHERE castfunc = p.oid)
            OR EXISTS (SELECT FROM pg_operator WHERE oprcode = p.oid))))";

/// Fills in `{restricted calls in tree}`.
pub fn expand_restricted_calls(template: &str) -> String {
    template.replace("{restricted calls in tree}", RESTRICTED_CALLS)
}
