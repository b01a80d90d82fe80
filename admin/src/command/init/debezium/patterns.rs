//! Turns regular expressions into wildcard patterns that match exactly the same names.
//!
//! Debezium matches `schema.table.column` as one text, in which `.` and `.*` can also match the
//! dots. A pattern has one part for each name. So an expression gives one pattern for each way in
//! which it can match the dots. Names are assumed to have no dots of their own.

use std::iter::Peekable;
use std::str::Chars;

pub(super) const INEXACT: &str = "no wildcard pattern matches exactly the same names";

/// Limits on the work for one expression.
const EXPRESSION_BYTES_MAX: usize = 4_096;
const ALTERNATIVES_MAX: usize = 512;
const GROUP_DEPTH_MAX: usize = 8;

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
    let mut letters = text.chars().peekable();
    parse_group(&mut letters, 0).filter(|_| letters.next().is_none())
}

/// Reads alternatives up to a closing parenthesis or the end.
fn parse_group(letters: &mut Peekable<Chars<'_>>, depth: usize) -> Option<Alternatives> {
    let mut finished = Alternatives::new();
    let mut open = vec![Vec::new()];
    while let Some(letter) = letters.next_if(|letter| *letter != ')') {
        if letter == '|' {
            finished.append(&mut open);
            open.push(Vec::new());
            continue;
        }
        let atom = parse_atom(letter, letters, depth)?;
        let ends = repeat_atom(atom, letters)?;
        if finished.len() + open.len() * ends.len() > ALTERNATIVES_MAX {
            return None;
        }
        let extend = |start: &Vec<RegexToken>| {
            Vec::from_iter(ends.iter().map(|end| [&start[..], end].concat()))
        };
        open = open.iter().flat_map(extend).collect();
    }
    finished.append(&mut open);
    Some(finished)
}

fn parse_atom(
    first: char,
    letters: &mut Peekable<Chars<'_>>,
    depth: usize,
) -> Option<Alternatives> {
    let token = match first {
        '(' if depth < GROUP_DEPTH_MAX => {
            if letters.next_if_eq(&'?').is_some() {
                letters.next_if_eq(&':')?;
            }
            return parse_group(letters, depth + 1).filter(|_| letters.next().is_some());
        }
        '[' => {
            let class =
                String::from_iter(std::iter::from_fn(|| letters.next_if(|one| *one != ']')));
            letters.next()?;
            match class.as_str() {
                "." | "\\." => RegexToken::Literal('.'),
                "^." | "^\\." => RegexToken::One { matches_dot: false },
                _ => return None,
            }
        }
        '.' => RegexToken::One { matches_dot: true },
        '\\' => RegexToken::Literal(letters.next_if(|letter| "._-$ /:".contains(*letter))?),
        _ if first.is_alphanumeric() || "_- /:@#".contains(first) => RegexToken::Literal(first),
        _ => return None,
    };
    Some(vec![vec![token]])
}

/// Applies the quantifier that follows an atom, if there is one.
fn repeat_atom(mut atom: Alternatives, letters: &mut Peekable<Chars<'_>>) -> Option<Alternatives> {
    let Some(quantifier) = letters.next_if(|letter| "?*+".contains(*letter)) else {
        return Some(atom);
    };
    if quantifier == '?' {
        atom.push(Vec::new());
        return Some(atom);
    }
    let [tokens] = &mut atom[..] else { return None };
    let [RegexToken::One { matches_dot }] = tokens[..] else {
        return None;
    };
    if quantifier == '*' {
        tokens.clear();
    }
    tokens.push(RegexToken::Any { matches_dot });
    // A reluctant quantifier matches the same names.
    letters.next_if_eq(&'?');
    Some(atom)
}

pub(super) fn has_wildcard(pattern: &str) -> bool {
    pattern.contains(['*', '?'])
}
