//! Parses libpq's two connection string formats into parameter-value pairs.
//!
//! Only the syntax is checked here, and `connect_options` validates the values. An error names the
//! parameter or the position but never a value, which could be a misplaced password.

use crate::error::Error;

/// Parameters and their values, in the order given.
pub(crate) type ConninfoPairs = Vec<(String, String)>;

/// Parses a URL or `name=value` pairs.
pub(crate) fn parse(text: &str) -> Result<ConninfoPairs, Error> {
    match strip_scheme(text) {
        Some(rest) => parse_url(rest),
        None => parse_pairs(text),
    }
}

fn strip_scheme(text: &str) -> Option<&str> {
    text.strip_prefix("postgresql://")
        .or_else(|| text.strip_prefix("postgres://"))
}

/// Parses `name = value` pairs. Values may be quoted, and a backslash escapes the next character.
fn parse_pairs(text: &str) -> Result<ConninfoPairs, Error> {
    let mut settings = ConninfoPairs::new();
    let mut rest = text.char_indices().peekable();
    loop {
        while rest.next_if(|(_, c)| c.is_whitespace()).is_some() {}
        let Some(&(at, _)) = rest.peek() else {
            return Ok(settings);
        };
        let mut name = String::new();
        while let Some((_, c)) = rest.next_if(|(_, c)| *c != '=' && !c.is_whitespace()) {
            name.push(c);
        }
        while rest.next_if(|(_, c)| c.is_whitespace()).is_some() {}
        if name.is_empty() || rest.next_if(|(_, c)| *c == '=').is_none() {
            return Err(Error::configuration(format!(
                "missing \"=\" after the word at character {} of the connection string",
                text[..at].chars().count() + 1
            )));
        }
        while rest.next_if(|(_, c)| c.is_whitespace()).is_some() {}
        let value = pair_value(&mut rest, &name)?;
        settings.push((name, value));
    }
}

fn pair_value(
    rest: &mut std::iter::Peekable<std::str::CharIndices<'_>>,
    name: &str,
) -> Result<String, Error> {
    let quoted = rest.next_if(|(_, c)| *c == '\'').is_some();
    let mut value = String::new();
    loop {
        match rest.next_if(|(_, c)| quoted || !c.is_whitespace()) {
            Some((_, '\'')) if quoted => return Ok(value),
            Some((_, '\\')) => match rest.next() {
                Some((_, c)) => value.push(c),
                None if quoted => {}
                None => return Ok(value),
            },
            Some((_, c)) => value.push(c),
            None if quoted => {
                return Err(Error::configuration(format!(
                    "unterminated quoted string for connection parameter \"{name}\""
                )));
            }
            None => return Ok(value),
        }
    }
}

/// `[user[:password]@][host[:port][,…]][/dbname][?name=value[&…]]`, all of it percent-encoded.
fn parse_url(rest: &str) -> Result<ConninfoPairs, Error> {
    let mut settings = ConninfoPairs::new();
    // As in libpq, a password may contain "?" but not "/".
    let rest = match rest.find(['@', '/']) {
        Some(at) if rest[at..].starts_with('@') => {
            let (user, password) = match rest[..at].split_once(':') {
                Some((user, password)) => (user, password),
                None => (&rest[..at], ""),
            };
            push_decoded(&mut settings, "user", user)?;
            push_decoded(&mut settings, "password", password)?;
            &rest[at + 1..]
        }
        _ => rest,
    };
    let (rest, query) = match rest.split_once('?') {
        Some((rest, query)) => (rest, Some(query)),
        None => (rest, None),
    };
    // This "@" probably comes from an unencoded password, part of which would then appear in
    // messages as a host name.
    if rest.contains('@') {
        return Err(Error::Configuration {
            message: "unexpected \"@\" in the host or database of the connection string".to_owned(),
            hint: Some("Write @ in a user name or a password as %40, and / as %2F.".to_owned()),
        });
    }
    let (hosts, database) = match rest.split_once('/') {
        Some((hosts, database)) => (hosts, Some(database)),
        None => (rest, None),
    };
    url_hosts(&mut settings, hosts)?;
    if let Some(database) = database {
        push_decoded(&mut settings, "dbname", database)?;
    }
    for pair in query
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty())
    {
        let Some((name, value)) = pair.split_once('=') else {
            return Err(Error::configuration(
                "missing \"=\" in the query part of the connection string",
            ));
        };
        let name = decode(name, "a parameter's name")?;
        let value = decode(value, &name)?;
        // JDBC URLs use `ssl=true`.
        match (name.as_str(), value.as_str()) {
            ("ssl", "true") => settings.push(("sslmode".to_owned(), "require".to_owned())),
            _ => settings.push((name, value)),
        }
    }
    Ok(settings)
}

fn url_hosts(settings: &mut ConninfoPairs, hosts: &str) -> Result<(), Error> {
    if hosts.is_empty() {
        return Ok(());
    }
    let mut names = Vec::new();
    let mut ports = Vec::new();
    for host in hosts.split(',') {
        let (name, port) = match host.strip_prefix('[') {
            Some(rest) => {
                let Some((name, after)) = rest.split_once(']') else {
                    return Err(Error::configuration(
                        "missing \"]\" after an IPv6 address in the connection string",
                    ));
                };
                match after.strip_prefix(':') {
                    Some(port) => (name, port),
                    None if after.is_empty() => (name, ""),
                    None => {
                        return Err(Error::configuration(
                            "expected \":\" or \"/\" after an IPv6 address in the connection \
                             string",
                        ));
                    }
                }
            }
            None => host.split_once(':').unwrap_or((host, "")),
        };
        names.push(decode(name, "host")?);
        ports.push(decode(port, "port")?);
    }
    settings.push(("host".to_owned(), names.join(",")));
    if ports.iter().any(|port| !port.is_empty()) {
        settings.push(("port".to_owned(), ports.join(",")));
    }
    Ok(())
}

fn push_decoded(settings: &mut ConninfoPairs, name: &str, value: &str) -> Result<(), Error> {
    if !value.is_empty() {
        settings.push((name.to_owned(), decode(value, name)?));
    }
    Ok(())
}

fn decode(text: &str, what: &str) -> Result<String, Error> {
    let refuse = || {
        Error::configuration(format!(
            "invalid percent-encoding of {what} in the connection string"
        ))
    };
    let decoded = percent_encoding::percent_decode_str(text)
        .decode_utf8()
        .map_err(|_| refuse())?;
    // libpq rejects %00 and malformed escapes. Each valid escape shortens the text by two bytes.
    let escapes = text.matches('%').count();
    if decoded.len() + 2 * escapes != text.len() || decoded.contains('\0') {
        return Err(refuse());
    }
    Ok(decoded.into_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn check(text: &str, expected: &[(&str, &str)]) {
        let settings = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let settings: Vec<_> = settings
            .iter()
            .map(|(n, v)| (n.as_str(), v.as_str()))
            .collect();
        assert_eq!(settings, expected, "{text}");
    }

    fn check_refused(text: &str, expected: &str) {
        assert_eq!(parse(text).unwrap_err().to_string(), expected, "{text}");
    }

    #[test]
    fn pairs() {
        check("", &[]);
        check("host=h port=5", &[("host", "h"), ("port", "5")]);
        check("  host = h  port=5 ", &[("host", "h"), ("port", "5")]);
        check("password='a b\\'c\\\\'", &[("password", "a b'c\\")]);
        check(
            "password=a\\ b user=u",
            &[("password", "a b"), ("user", "u")],
        );
        check("password='' user=u", &[("password", ""), ("user", "u")]);
        check("options='-c a=b'", &[("options", "-c a=b")]);
        check("user=Jürgen", &[("user", "Jürgen")]);
        check_refused(
            "host=h secret",
            "missing \"=\" after the word at character 8 of the connection string",
        );
        check_refused(
            "=x",
            "missing \"=\" after the word at character 1 of the connection string",
        );
        check_refused(
            "password='secret",
            "unterminated quoted string for connection parameter \"password\"",
        );
    }

    #[test]
    fn urls() {
        check("postgresql://", &[]);
        check("postgres://h", &[("host", "h")]);
        check(
            "postgresql://h:5433/d",
            &[("host", "h"), ("port", "5433"), ("dbname", "d")],
        );
        check(
            "postgresql://u:p%40%3A@h/d?sslmode=require&application_name=a%20b",
            &[
                ("user", "u"),
                ("password", "p@:"),
                ("host", "h"),
                ("dbname", "d"),
                ("sslmode", "require"),
                ("application_name", "a b"),
            ],
        );
        check("postgresql://u@/d", &[("user", "u"), ("dbname", "d")]);
        check(
            "postgresql:///d?host=/tmp",
            &[("dbname", "d"), ("host", "/tmp")],
        );
        check(
            "postgresql://%2Fvar%2Frun/d",
            &[("host", "/var/run"), ("dbname", "d")],
        );
        check(
            "postgresql://[::1]:5/d",
            &[("host", "::1"), ("port", "5"), ("dbname", "d")],
        );
        check("postgresql://[::1]", &[("host", "::1")]);
        check(
            "postgresql://a:1,b,[::2]:3/d",
            &[("host", "a,b,::2"), ("port", "1,,3"), ("dbname", "d")],
        );
        check(
            "postgresql://h/?ssl=true",
            &[("host", "h"), ("sslmode", "require")],
        );
        check_refused(
            "postgresql://[::1",
            "missing \"]\" after an IPv6 address in the connection string",
        );
        check_refused(
            "postgresql://u:%zz@h",
            "invalid percent-encoding of password in the connection string",
        );
        check_refused(
            "postgresql://u:%00@h",
            "invalid percent-encoding of password in the connection string",
        );
        check_refused(
            "postgresql://h?x",
            "missing \"=\" in the query part of the connection string",
        );
    }

    #[test]
    fn a_password_that_is_not_encoded_is_refused_and_not_shown() {
        for text in [
            "postgres://app:P@ssw0rd@db/shop",
            "postgres://app@tenant:secret@db/shop",
            "postgres://app:12/ssw0rd@db/shop",
        ] {
            check_refused(
                text,
                "unexpected \"@\" in the host or database of the connection string",
            );
            assert!(parse(text).unwrap_err().hint().unwrap().contains("%40"));
        }
    }
}
