//! Turns regular expressions into wildcard patterns that match exactly the same names.
//!
//! Debezium matches `schema.table.column` as one text, in which `.` and `.*` can also match the
//! dots. A pattern has one part for each name. So an expression gives one pattern for each way in
//! which it can match the dots. Names are assumed to have no dots of their own.

use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{Ast, ClassSet, ClassSetItem, GroupKind, Repetition, RepetitionKind};

pub(super) const INEXACT: &str = "no wildcard pattern matches exactly the same names";

/// Limits on the work for one expression.
const EXPRESSION_BYTES_MAX: usize = 4_096;
const ALTERNATIVES_MAX: usize = 512;
const NESTING_MAX: u32 = 32;

#[derive(Clone, Copy, Debug, PartialEq)]
enum RegexToken {
    Literal(char),
    /// `.` or `[^.]`.
    One {
        matches_dot: bool,
    },
    /// The same with `*`.
    Any {
        matches_dot: bool,
    },
}

/// The sequences of which an expression matches any.
type Alternatives = Vec<Vec<RegexToken>>;

/// One wildcard pattern for each of the names that dots separate.
pub(super) type NameParts = Vec<String>;

/// The patterns of `count` names for a list of expressions that commas separate.
pub(super) fn translate_list(list: &str, count: usize) -> Result<Vec<String>, &'static str> {
    let mut patterns = Vec::new();
    for expression in super::translation::split_list(list) {
        let found = list_name_parts(expression, count).ok_or(INEXACT)?.concat();
        if found.is_empty() {
            return Err("an item matches nothing, because it has too few or too many names");
        }
        for pattern in found.iter().map(|parts| parts.join(".")) {
            if !patterns.contains(&pattern) {
                patterns.push(pattern);
            }
        }
    }
    Ok(patterns)
}

/// The patterns for the prefixes of messages, in which a dot is an ordinary character.
pub(super) fn translate_prefixes(list: &str) -> Result<Vec<String>, &'static str> {
    let write_token = |token: RegexToken| match token {
        RegexToken::Literal(letter) => Some(letter),
        RegexToken::One { matches_dot } => matches_dot.then_some('?'),
        RegexToken::Any { matches_dot } => matches_dot.then_some('*'),
    };
    let mut patterns = Vec::new();
    for expression in super::translation::split_list(list) {
        for tokens in parse_expression(expression).ok_or(INEXACT)? {
            let pattern: Option<String> = tokens.into_iter().map(write_token).collect();
            patterns.push(pattern.ok_or(INEXACT)?);
        }
    }
    Ok(patterns)
}

/// For each alternative of the expression, the ways in which it matches `count` names.
pub(super) fn list_name_parts(expression: &str, count: usize) -> Option<Vec<Vec<NameParts>>> {
    let alternatives = parse_expression(expression)?;
    alternatives
        .iter()
        .map(|tokens| place_dots(tokens, count))
        .collect()
}

fn place_dots(tokens: &[RegexToken], count: usize) -> Option<Vec<NameParts>> {
    let mut texts = vec![String::new()];
    for token in tokens {
        let choices = match *token {
            RegexToken::Literal(letter) => vec![letter.to_string()],
            RegexToken::One { matches_dot: false } => vec!["?".to_owned()],
            RegexToken::One { matches_dot: true } => vec![".".to_owned(), "?".to_owned()],
            RegexToken::Any { matches_dot: false } => vec!["*".to_owned()],
            RegexToken::Any { matches_dot: true } => (0..count)
                .map(|dots| format!("*{}", ".*".repeat(dots)))
                .collect(),
        };
        let extend =
            |text: &String| Vec::from_iter(choices.iter().map(|end| format!("{text}{end}")));
        texts = texts.iter().flat_map(extend).collect();
        texts.retain(|text| text.split('.').count() <= count);
        if texts.len() > ALTERNATIVES_MAX {
            return None;
        }
    }
    // No name is empty, so `?*` is the same as `*`.
    let simplify = |part: &str| {
        if matches!(part, "?*" | "**") {
            "*".to_owned()
        } else {
            part.to_owned()
        }
    };
    let all = texts
        .iter()
        .map(|text| NameParts::from_iter(text.split('.').map(simplify)));
    Some(
        all.filter(|parts| parts.len() == count && !parts.contains(&String::new()))
            .collect(),
    )
}

fn parse_expression(expression: &str) -> Option<Alternatives> {
    if expression.len() > EXPRESSION_BYTES_MAX {
        return None;
    }
    // Debezium matches the whole name anyway.
    let text = expression.strip_prefix('^').unwrap_or(expression);
    let text = text
        .strip_suffix('$')
        .filter(|rest| !rest.ends_with('\\'))
        .unwrap_or(text);
    let mut parser = ParserBuilder::new().nest_limit(NESTING_MAX).build();
    expand_tree(&parser.parse(text).ok()?)
}

/// `None` for anything that wildcards cannot express.
fn expand_tree(tree: &Ast) -> Option<Alternatives> {
    let token = match tree {
        Ast::Empty(_) => return Some(vec![Vec::new()]),
        Ast::Group(group) => match &group.kind {
            GroupKind::NonCapturing(flags) if !flags.items.is_empty() => return None,
            _ => return expand_tree(&group.ast),
        },
        Ast::Alternation(choice) => {
            return choice.asts.iter().try_fold(Vec::new(), |mut all, branch| {
                all.extend(expand_tree(branch)?);
                (all.len() <= ALTERNATIVES_MAX).then_some(all)
            });
        }
        Ast::Concat(sequence) => {
            return sequence.asts.iter().try_fold(vec![Vec::new()], append_tree);
        }
        Ast::Repetition(repetition) => return expand_repetition(repetition),
        Ast::Dot(_) => RegexToken::One { matches_dot: true },
        Ast::Literal(letter) if letter.c.is_alphanumeric() || "._-$ /:@#".contains(letter.c) => {
            RegexToken::Literal(letter.c)
        }
        Ast::ClassBracketed(class) => match &class.kind {
            ClassSet::Item(ClassSetItem::Literal(letter)) if letter.c == '.' && class.negated => {
                RegexToken::One { matches_dot: false }
            }
            ClassSet::Item(ClassSetItem::Literal(letter)) if letter.c == '.' => {
                RegexToken::Literal('.')
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(vec![vec![token]])
}

/// Continues each of `starts` with each alternative of `tree`.
fn append_tree(starts: Alternatives, tree: &Ast) -> Option<Alternatives> {
    let ends = expand_tree(tree)?;
    if starts.len() * ends.len() > ALTERNATIVES_MAX {
        return None;
    }
    let extend = |start: Vec<RegexToken>| ends.iter().map(move |end| [&start[..], end].concat());
    Some(starts.into_iter().flat_map(extend).collect())
}

/// A reluctant quantifier matches the same names as a greedy one.
fn expand_repetition(repetition: &Repetition) -> Option<Alternatives> {
    let mut atom = expand_tree(&repetition.ast)?;
    if repetition.op.kind == RepetitionKind::ZeroOrOne {
        atom.push(Vec::new());
        return Some(atom);
    }
    let [tokens] = &mut atom[..] else { return None };
    let [RegexToken::One { matches_dot }] = tokens[..] else {
        return None;
    };
    match repetition.op.kind {
        RepetitionKind::ZeroOrMore => tokens.clear(),
        RepetitionKind::OneOrMore => {}
        _ => return None,
    }
    tokens.push(RegexToken::Any { matches_dot });
    Some(atom)
}

pub(super) fn has_wildcard(pattern: &str) -> bool {
    pattern.contains(['*', '?'])
}
