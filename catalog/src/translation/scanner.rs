//! Replaces the schema qualifiers in the SQL that PostgreSQL prints.
//!
//! PostgreSQL prints a column with at most its table's alias, so `a.b` is either that or an object
//! in schema `a`. Outside queries there are no aliases. In a query, the neighboring tokens decide.

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote::{identifier, readable};

use super::TranslationDoubt;
use super::members::{ExtensionMembers, NameClasses, NameMembership};
use super::tokens::{SqlToken, TokenKind, measure_escaped, remove_escapes, split_tokens};
use crate::name::split_name;

/// The keywords that can stand between the tables of a FROM list. Any other one ends the list.
const FROM_KEYWORDS: [&str; 20] = [
    "AS",
    "CROSS",
    "FROM",
    "FULL",
    "INNER",
    "INTO",
    "JOIN",
    "JSON_TABLE",
    "LATERAL",
    "LEFT",
    "ON",
    "ONLY",
    "ORDINALITY",
    "REPEATABLE",
    "RIGHT",
    "ROWS",
    "TABLESAMPLE",
    "USING",
    "WITH",
    "XMLTABLE",
];

/// The aliases that a query uses without declaring them.
const IMPLICIT_ALIASES: [&str; 3] = ["excluded", "new", "old"];

/// The grammar of a text.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum TextForm {
    /// The name of a schema alone.
    Schema,
    /// Names of these classes.
    Names(NameClasses),
    /// A name of these classes, which argument types can follow.
    Signature(NameClasses),
    /// An expression or definition without aliases. A routine's parsed body is a query.
    Expression,
    /// A text in which columns can have their table's alias.
    Query,
}

impl TextForm {
    pub(super) const TYPES: Self = Self::Names(NameClasses::TYPE);
    pub(super) const OWN_NAME: Self = Self::Signature(NameClasses::NONE);

    /// The form of a constant of this type, if its text names an object.
    fn of_constant(type_name: &str) -> Option<Self> {
        Some(Self::Signature(match type_name {
            "regnamespace" => return Some(Self::Schema),
            "regclass" => NameClasses::RELATION,
            "regtype" => NameClasses::TYPE,
            "regproc" | "regprocedure" => NameClasses::ROUTINE,
            "regoper" | "regoperator" => NameClasses::OPERATOR,
            "regcollation" => NameClasses::COLLATION,
            "regconfig" => NameClasses::CONFIGURATION,
            "regdictionary" => NameClasses::DICTIONARY,
            _ => return None,
        }))
    }
}

/// The state within one pair of parentheses.
#[derive(Clone, Copy, Default)]
struct NestingLevel {
    /// A statement has begun, so FROM is not that of a function such as EXTRACT.
    has_statement: bool,
    is_in_from_list: bool,
    /// The parentheses are those of an SQL/JSON function, in which a type follows RETURNING.
    is_json: bool,
}

/// The place of one token in the grammar.
struct TokenCursor<'a> {
    tokens: &'a [SqlToken<'a>],
    place: usize,
    form: TextForm,
    level: NestingLevel,
    outer_levels: Vec<NestingLevel>,
    /// The token is where a table of a FROM list or a statement's target can begin.
    expects_relation: bool,
    has_seen_name: bool,
}

impl<'a> TokenCursor<'a> {
    fn new(tokens: &'a [SqlToken<'a>], form: TextForm) -> Self {
        Self {
            tokens,
            place: 0,
            form,
            level: NestingLevel {
                has_statement: true,
                ..NestingLevel::default()
            },
            outer_levels: Vec::new(),
            expects_relation: false,
            has_seen_name: false,
        }
    }

    fn token(&self, offset: isize) -> Option<&'a SqlToken<'a>> {
        self.tokens.get(self.place.checked_add_signed(offset)?)
    }

    /// The text of a neighboring token, with its quotes. It is empty beyond the ends.
    fn text(&self, offset: isize) -> &'a str {
        self.token(offset).map_or("", |token| token.text)
    }

    fn name(&self, offset: isize) -> Option<String> {
        self.token(offset)?.read_name()
    }

    fn is_definition(&self) -> bool {
        self.tokens.first().is_some_and(|one| one.text == "CREATE")
    }

    /// The qualified name that begins here. Its second part can be an operator or `*`.
    fn read_qualified(&self) -> Option<TableName> {
        if self.text(1) != "." || self.text(-1) == "." {
            return None;
        }
        let name = self.name(2).unwrap_or_else(|| self.text(2).to_owned());
        Some(TableName::new(self.name(0)?, name))
    }

    /// The classes of the qualified name that begins here, or `None` if it is a column's.
    fn classify_name(&self) -> Option<NameClasses> {
        let (before, is_call) = (self.text(-1), self.text(3) == "(");
        let follows_name = (self.token(-1)).is_some_and(|one| one.kind == TokenKind::QuotedName);
        let declared = NameClasses::TYPE.or(NameClasses::OPERATOR_CLASS);
        Some(match self.form {
            _ if before == "::" => NameClasses::TYPE,
            _ if before == "COLLATE" => NameClasses::COLLATION,
            TextForm::Names(classes) => classes,
            TextForm::Signature(classes) if !self.has_seen_name => classes,
            TextForm::Signature(_) | TextForm::Schema => NameClasses::TYPE,
            // The object that is created, or its table.
            _ if self.is_definition() && !self.has_seen_name => NameClasses::NONE,
            _ if (self.text(-2), before) == ("OPERATOR", "(") => NameClasses::OPERATOR,
            _ if self.text(2) == "*" => return None,
            _ if matches!(before, "INTO" | "REFERENCES") => NameClasses::RELATION,
            _ if follows_name || before == "AS" => declared,
            _ if before == "RETURNING" && self.level.is_json => NameClasses::TYPE,
            _ if is_call || before == "SUPPORT" => {
                NameClasses::ROUTINE.or(NameClasses::OPERATOR_CLASS)
            }
            _ if self.expects_relation => NameClasses::RELATION,
            TextForm::Expression => declared,
            TextForm::Query => return None,
        })
    }

    /// Whether the literal here is a value of a routine's `SET search_path TO`.
    fn is_in_search_path(&self) -> bool {
        let mut offset = -1;
        while self.text(offset) == "," {
            offset -= 2;
        }
        self.text(offset) == "TO" && self.name(offset - 1).as_deref() == Some("search_path")
    }

    /// Moves to the next token.
    fn advance(&mut self) {
        let (text, before) = (self.text(0), self.text(-1));
        let is_word = (self.token(0)).is_some_and(|one| one.kind == TokenKind::Word);
        if text == ";" || is_word && !FROM_KEYWORDS.contains(&text) {
            self.level.is_in_from_list = false;
        }
        let is_list_start = text == "FROM" && before != "DISTINCT" && self.level.has_statement;
        match text {
            "(" => {
                let inner = NestingLevel {
                    is_json: before.starts_with("JSON"),
                    ..NestingLevel::default()
                };
                self.outer_levels
                    .push(std::mem::replace(&mut self.level, inner));
            }
            ")" => self.level = self.outer_levels.pop().unwrap_or_default(),
            "DELETE" | "SELECT" | "UPDATE" => self.level.has_statement = true,
            "ATOMIC" | "RETURN" if self.form == TextForm::Expression && self.is_definition() => {
                self.form = TextForm::Query;
            }
            _ if is_list_start || text == "MERGE" => self.level.is_in_from_list = true,
            _ => {}
        }
        self.expects_relation = match text {
            "JOIN" | "UPDATE" | "INTO" => true,
            "," | "USING" => self.level.is_in_from_list,
            "(" | "ONLY" => self.expects_relation,
            _ => is_list_start,
        };
        self.place += 1;
    }
}

/// Translates the texts of one object, and collects what it finds in them.
pub(super) struct QualifierScanner<'a> {
    map: &'a SchemaMap,
    members: &'a ExtensionMembers,
    /// The object's name on the publisher. A policy uses its table's name as an alias.
    object: &'a str,
    /// Why the translation is uncertain.
    pub(super) doubt: Option<TranslationDoubt>,
    /// The first mapped schema that a string still names.
    pub(super) former_schema: Option<String>,
}

impl<'a> QualifierScanner<'a> {
    pub(super) fn new(map: &'a SchemaMap, members: &'a ExtensionMembers, object: &'a str) -> Self {
        Self {
            map,
            members,
            object,
            doubt: None,
            former_schema: None,
        }
    }

    /// Returns `sql` with other qualifiers, which are always quoted. All other bytes stay.
    pub(super) fn translate(&mut self, sql: &str, form: TextForm) -> String {
        let tokens = split_tokens(sql);
        let mut cursor = TokenCursor::new(&tokens, form);
        let (mut translated, mut copied) = (String::with_capacity(sql.len()), 0);
        for token in &tokens {
            let replacement = match token.kind {
                TokenKind::Word | TokenKind::QuotedName => self.translate_name(&mut cursor),
                TokenKind::Literal => self.translate_literal(token, &cursor),
                TokenKind::Body => {
                    self.find_former_schema(token.text);
                    None
                }
                TokenKind::Symbol => None,
            };
            if let Some(replacement) = replacement {
                translated.extend([&sql[copied..token.start], replacement.as_str()]);
                copied = token.start + token.text.len();
            }
            cursor.advance();
        }
        translated + &sql[copied..]
    }

    /// Translates each string of a JSON array. The spacing stays, because facts are compared.
    pub(super) fn translate_json(&mut self, json: &str, form: TextForm) -> String {
        replace_elements(json, "[], ", |element| {
            let sql: String = serde_json::from_str(element).ok()?;
            let translated = self.translate(&sql, form);
            (translated != sql).then(|| serde_json::json!(translated).to_string())
        })
    }

    fn translate_array(&mut self, array: &str, form: TextForm) -> String {
        replace_elements(array, "{},", |element| {
            let name = match element.strip_prefix('"') {
                Some(quoted) => remove_escapes(quoted.strip_suffix('"')?, None),
                None => element.to_owned(),
            };
            let translated = self.translate(&name, form);
            let escaped = translated.replace('\\', "\\\\").replace('"', "\\\"");
            (translated != name).then(|| format!("\"{escaped}\""))
        })
    }

    fn translate_name(&mut self, cursor: &mut TokenCursor<'_>) -> Option<String> {
        if cursor.form == TextForm::Schema || (cursor.text(-2), cursor.text(-1)) == ("IN", "SCHEMA")
        {
            return self.rename_schema(&cursor.name(0)?);
        }
        let name = cursor.read_qualified()?;
        let classes = cursor.classify_name();
        cursor.has_seen_name = true;
        if self.map.to_subscriber(&name.schema) == Some(name.schema.as_str()) {
            return None;
        }
        let Some(classes) = classes else {
            if cursor.text(2) != "*" {
                self.check_alias(name.schema, cursor.tokens);
            }
            return None;
        };
        match self.members.find(&name, classes) {
            NameMembership::Yes => return None,
            NameMembership::Ambiguous => {
                let name = readable(&name.schema, &name.name);
                self.note_doubt(TranslationDoubt::AmbiguousMember(name));
            }
            NameMembership::No => {}
        }
        self.rename_schema(&name.schema)
    }

    /// Examines a source or target that qualifies what looks like a column. A target's name stays
    /// in any case, so it is enough that the query can have such an alias.
    fn check_alias(&mut self, alias: String, tokens: &[SqlToken<'_>]) {
        let declares = |tokens: &[SqlToken<'_>]| {
            tokens.iter().enumerate().any(|(place, token)| {
                tokens.get(place + 1).is_none_or(|next| next.text != ".")
                    && token.read_name().as_ref() == Some(&alias)
            })
        };
        if self.map.find_target(&alias).is_some() {
            self.note_doubt(TranslationDoubt::AliasLikeSchema(alias));
        } else if !(IMPLICIT_ALIASES.contains(&alias.as_str())
            || declares(tokens)
            || declares(&split_tokens(self.object)))
        {
            self.note_doubt(TranslationDoubt::TakenSchema(alias));
        }
    }

    fn translate_literal(
        &mut self,
        literal: &SqlToken<'_>,
        cursor: &TokenCursor<'_>,
    ) -> Option<String> {
        let read_form = |cast: isize| {
            let is_cast = cursor.text(cast) == "::" && cursor.text(cast + 2) != ".";
            TextForm::of_constant(&cursor.name(cast + 1).filter(|_| is_cast)?)
        };
        let value = literal.read_literal();
        let Some(form) = read_form(1) else {
            // As in `nextval(('public.s'::text)::regclass)`, which looks the name up at run time.
            let is_looked_up = cursor.text(3) == ")" && read_form(4).is_some();
            // A composite, or an array of a domain, can hold a `regclass`.
            let has_user_type = (cursor.text(1), cursor.text(3)) == ("::", ".");
            if is_looked_up || has_user_type {
                self.find_former_schema(&value);
            } else if self.map.find_target(&value).is_some() && cursor.is_in_search_path() {
                self.former_schema.get_or_insert(value);
            }
            return None;
        };
        let translated = match cursor.text(3) {
            "[" => self.translate_array(&value, form),
            _ => self.translate(&value, form),
        };
        (translated != value).then(|| literal.write_literal(&translated))
    }

    fn rename_schema(&mut self, schema: &str) -> Option<String> {
        if self.map.to_subscriber(schema).is_none() {
            self.note_doubt(TranslationDoubt::TakenSchema(schema.to_owned()));
        }
        let target = self.map.rename_schema(schema);
        (target != schema).then(|| identifier(&target))
    }

    /// A taken schema outranks the other doubts, because no user can create such an object.
    fn note_doubt(&mut self, doubt: TranslationDoubt) {
        if self.doubt.is_none() || matches!(doubt, TranslationDoubt::TakenSchema(_)) {
            self.doubt = Some(doubt);
        }
    }

    /// Looks for a mapped schema before a dot, in a text of any language and also in its strings.
    fn find_former_schema(&mut self, text: &str) {
        let continues = |one: char| one.is_alphanumeric() || "_.".contains(one);
        for (place, first) in text.char_indices() {
            if !text[..place].ends_with(continues)
                && let Some((schema, rest)) = split_name(&text[place..])
                && let Some(rest) = rest.strip_prefix('.')
            {
                let schema = match first {
                    '"' => schema,
                    _ => schema.to_ascii_lowercase(),
                };
                let name = split_name(rest).map(|(name, _)| name).unwrap_or_default();
                let name = TableName::new(schema, name);
                if self.map.find_target(&name.schema).is_some()
                    && self.members.find(&name, NameClasses::ANY) != NameMembership::Yes
                {
                    self.former_schema.get_or_insert(name.schema);
                }
            }
        }
    }
}

/// Passes each element of a JSON or SQL array to `replace`, with its quotes.
fn replace_elements(
    array: &str,
    delimiters: &str,
    mut replace: impl FnMut(&str) -> Option<String>,
) -> String {
    let (mut replaced, mut rest) = (String::with_capacity(array.len()), array);
    while let Some(first) = rest.chars().next() {
        let unquoted = || rest.find(|one| delimiters.contains(one));
        let length = measure_escaped(rest, '"').or_else(unquoted);
        let (element, after) = rest.split_at(length.unwrap_or(rest.len()).max(first.len_utf8()));
        replaced.push_str(replace(element).as_deref().unwrap_or(element));
        rest = after;
    }
    replaced
}
