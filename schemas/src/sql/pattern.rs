//! Patterns that select tables and columns by name.

use std::fmt;

/// `table`, `schema.table` or `schema.table.column`.
///
/// `*` matches any number of characters and `?` one. Matching is case-sensitive. Inside double
/// quotes every character is literal, and `""` is a quote. An omitted part matches everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    text: String,
    schema: GlobPattern,
    table: GlobPattern,
    column: GlobPattern,
    /// Whether every name is given, and in double quotes.
    is_quoted: bool,
    omits_schema: bool,
}

/// Why a text is not a valid [`Pattern`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// A double quote has no partner.
    #[error("a double quote is not closed")]
    OpenQuote,
    /// Nothing stands before or after a dot.
    #[error("a name is empty")]
    EmptyName,
    /// There are more names than the setting accepts.
    #[error("it has too many dots; put a name with a dot in double quotes")]
    TooManyNames,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct GlobPattern(Vec<GlobToken>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GlobToken {
    Literal(char),
    One,
    Any,
}

impl Pattern {
    /// Parses a pattern that selects tables.
    pub fn of_tables(text: &str) -> Result<Self, PatternError> {
        Self::parse(text, 2)
    }

    /// Parses a pattern that selects columns, or all columns of tables.
    pub fn of_columns(text: &str) -> Result<Self, PatternError> {
        Self::parse(text, 3)
    }

    fn parse(text: &str, names_max: usize) -> Result<Self, PatternError> {
        let (mut names, mut name, mut quoted) = (Vec::new(), Vec::new(), false);
        let (mut characters, mut is_quoted) = (text.chars().peekable(), true);
        while let Some(character) = characters.next() {
            is_quoted &= quoted || matches!(character, '"' | '.');
            match (character, quoted) {
                ('"', true) if characters.next_if_eq(&'"').is_some() => {
                    name.push(GlobToken::Literal('"'));
                }
                ('"', _) => quoted = !quoted,
                ('.', false) => names.push(std::mem::take(&mut name)),
                ('*', false) => name.push(GlobToken::Any),
                ('?', false) => name.push(GlobToken::One),
                _ => name.push(GlobToken::Literal(character)),
            }
        }
        names.push(name);
        if quoted {
            return Err(PatternError::OpenQuote);
        }
        if names.iter().any(Vec::is_empty) {
            return Err(PatternError::EmptyName);
        }
        if names.len() > names_max {
            return Err(PatternError::TooManyNames);
        }
        is_quoted &= names.len() == names_max;
        let omits_schema = names.len() == 1;
        if omits_schema {
            names.insert(0, vec![GlobToken::Any]);
        }
        let mut names = names.into_iter();
        let mut next = || GlobPattern(names.next().unwrap_or_else(|| vec![GlobToken::Any]));
        Ok(Self {
            text: text.to_owned(),
            schema: next(),
            table: next(),
            column: next(),
            is_quoted,
            omits_schema,
        })
    }

    /// Whether the schema and table parts match.
    pub fn matches_table(&self, schema: &str, table: &str) -> bool {
        self.schema.matches(schema) && self.table.matches(table)
    }

    /// The schema and table parts as patterns for SQL's LIKE.
    pub fn to_like(&self) -> [String; 2] {
        [&self.schema, &self.table].map(GlobPattern::to_like)
    }

    /// Whether all three parts match.
    pub fn matches_column(&self, schema: &str, table: &str, column: &str) -> bool {
        self.matches_table(schema, table) && self.column.matches(column)
    }

    /// Whether the pattern would match a table, or one of its columns, if case were ignored. One
    /// with all of its names in double quotes means their case, and matches only that.
    pub fn matches_any_case(&self, schema: &str, table: &str, column: Option<&str>) -> bool {
        let is_same =
            |a: char, b: char| a == b || !self.is_quoted && a.to_lowercase().eq(b.to_lowercase());
        self.schema.matches_by(schema, is_same)
            && self.table.matches_by(table, is_same)
            && column.is_none_or(|name| self.column.matches_by(name, is_same))
    }

    /// Whether the table part has no wildcard, and the schema part has none or is omitted.
    pub fn is_table_name(&self) -> bool {
        self.table.is_literal() && (self.omits_schema || self.schema.is_literal())
    }

    /// Whether the table and column parts are given, and have no wildcard.
    pub fn names_one_column(&self) -> bool {
        self.table.is_literal() && self.column.is_literal()
    }

    /// Whether the pattern would name this column, if its table's name were corrected or its
    /// leading parts were added. Wildcards in those two names rule that out.
    pub fn resembles_column(&self, table: &str, column: &str) -> bool {
        let is_short = self.table.is_literal() && self.column.0 == [GlobToken::Any];
        self.names_one_column() && self.column.matches(column)
            || is_short && self.matches_table(table, column)
    }
}

/// Whether `text` matches `glob` as a whole, in which only `*` and `?` are special.
pub fn matches_glob(glob: &str, text: &str) -> bool {
    let token = |character| match character {
        '*' => GlobToken::Any,
        '?' => GlobToken::One,
        _ => GlobToken::Literal(character),
    };
    GlobPattern(glob.chars().map(token).collect()).matches(text)
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl GlobPattern {
    fn is_literal(&self) -> bool {
        (self.0.iter()).all(|token| matches!(token, GlobToken::Literal(_)))
    }

    fn to_like(&self) -> String {
        let mut like = String::new();
        for token in &self.0 {
            match token {
                GlobToken::Literal(special @ ('%' | '_' | '\\')) => like.extend(['\\', *special]),
                GlobToken::Literal(literal) => like.push(*literal),
                GlobToken::One => like.push('_'),
                GlobToken::Any => like.push('%'),
            }
        }
        like
    }

    fn matches(&self, name: &str) -> bool {
        self.matches_by(name, |a, b| a == b)
    }

    fn matches_by(&self, name: &str, is_same: impl Fn(char, char) -> bool) -> bool {
        // matched[n]: the first n tokens match the characters read so far.
        let mut matched = vec![true; self.0.len() + 1];
        for (place, token) in self.0.iter().enumerate() {
            matched[place + 1] = matched[place] && *token == GlobToken::Any;
        }
        for character in name.chars() {
            let mut before = std::mem::replace(&mut matched[0], false);
            for (place, token) in self.0.iter().enumerate() {
                let now = match token {
                    GlobToken::Literal(literal) => before && is_same(*literal, character),
                    GlobToken::One => before,
                    GlobToken::Any => matched[place] || matched[place + 1],
                };
                before = std::mem::replace(&mut matched[place + 1], now);
            }
        }
        matched[self.0.len()]
    }
}
