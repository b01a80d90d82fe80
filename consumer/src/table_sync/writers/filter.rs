//! Decides whether the subscriber may evaluate a row filter that has come through the topic.
//!
//! The filter runs as the apply role. It must therefore be one expression over columns, constants
//! and operators, without a subquery, and with only the functions that are listed here.

/// The words that may precede a parenthesis: keywords, types with a modifier, and functions.
const BEFORE_PARENTHESIS: &str = "all and any case else from in not or row then when \
    bit character numeric time timestamp varying \
    abs coalesce greatest hashint4 hashint8 hashtext least left length lower mod nullif right \
    starts_with substr substring upper";

/// The words that begin a subquery.
const QUERIES: [&str; 4] = ["select", "table", "values", "with"];

/// Whether `filter` is safe to evaluate.
pub fn is_plain_expression(filter: &str) -> bool {
    let (mut rest, mut depth) = (filter.trim_start(), 0_u32);
    while let Some(first) = rest.chars().next() {
        let end = |is_part: fn(char) -> bool| rest.find(|one| !is_part(one)).unwrap_or(rest.len());
        let length = match first {
            // A doubled quote reads as two tokens.
            '\'' | '"' => rest[1..].find(first).map(|at| at + 2),
            '0'..='9' => Some(end(|one| one.is_ascii_digit() || one == '.'))
                .filter(|&at| !rest[..at].ends_with('.')),
            'a'..='z' | 'A'..='Z' | '_' => {
                Some(end(|one| one.is_ascii_alphanumeric() || one == '_'))
            }
            '(' => Some(1).inspect(|_| depth += 1),
            ')' => depth.checked_sub(1).map(|outer| depth = outer).map(|()| 1),
            _ if rest.starts_with("--") || rest.starts_with("/*") => None,
            _ => "+-*/%<>=!~&|^#@?:,[]".contains(first).then_some(1),
        };
        let Some((token, after)) = length.map(|length| rest.split_at(length)) else {
            return false;
        };
        rest = after.trim_start();
        let word = token.trim_matches('"').to_ascii_lowercase();
        let is_name = first == '"' || first == '_' || first.is_ascii_alphabetic();
        let is_listed = || BEFORE_PARENTHESIS.split(' ').any(|one| one == word);
        let is_query = first != '"' && QUERIES.contains(&&*word) && !rest.starts_with("time zone");
        if is_query || is_name && rest.starts_with('(') && !is_listed() {
            return false;
        }
    }
    depth == 0 && !filter.contains(['\\', '\0'])
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: [&str; 7] = [
        "((tenant = 1))",
        "((tenant = ANY (ARRAY[1, 3]))) OR ((price > 1.5))",
        r#"((("Region")::text = 'it''s; (select'::text) AND (NOT deleted))"#,
        "(at >= '2026-01-01 00:00:00+00'::timestamp with time zone)",
        "((code)::character varying(2) IS DISTINCT FROM (lower(name)))",
        r#"("left"("table", 1) = 'é')"#,
        "((id % 4) <> '-1'::integer)",
    ];

    #[test]
    fn only_a_plain_expression_is_evaluated() {
        for filter in PLAIN {
            assert!(is_plain_expression(filter), "{filter}");
        }
        for filter in [
            "pg_sleep(1) IS NULL",
            r#""pg_sleep" (1) IS NULL"#,
            "public.lower(name) = 'a'",
            "t.method",
            "1.method",
            "(SELECT true)",
            "id IN (TABLE secrets)",
            "true) OR (true",
            "(true",
            "true; COMMIT",
            "true --",
            "true /* */",
            "name = 'open",
            r"name = E'\''",
            "name = $$a$$",
            "élower(name)",
        ] {
            assert!(!is_plain_expression(filter), "{filter}");
        }
    }

    #[test]
    fn no_splice_of_two_filters_hides_a_call() {
        let cuts = |text: &'static str| text.char_indices().map(move |(at, _)| text.split_at(at));
        for (head, _) in PLAIN.into_iter().flat_map(cuts) {
            for (_, tail) in PLAIN.into_iter().flat_map(cuts).step_by(5) {
                let filter = format!("{head} pg_sleep(1) {tail}");
                let is_quoted = head.contains(['\'', '"']);
                assert!(!is_plain_expression(&filter) || is_quoted, "{filter}");
            }
        }
    }
}
