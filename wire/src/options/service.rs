//! The connection service file: `[name]` sections of `parameter=value` lines.
//!
//! As in libpq, the specified file is searched first, or else the one in the home directory, and
//! then the system-wide file. Errors name the file and the line, never a value.

use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::options::conninfo::ConninfoPairs;
use crate::options::environment::Environment;

/// The directory of the system-wide file in Debian's libpq. `PGSYSCONFDIR` overrides it.
const SYSTEM_DIRECTORY: &str = "/etc/postgresql-common";

/// The parameters of the service, in file order.
pub(crate) fn look_up(
    name: &str,
    file: Option<&str>,
    environment: &Environment,
) -> Result<ConninfoPairs, Error> {
    let own = match file {
        Some(file) => Some(PathBuf::from(file)),
        // The default file is optional.
        None => environment
            .home_file(".pg_service.conf")
            .filter(|own| own.exists()),
    };
    let directory = environment.variable("PGSYSCONFDIR");
    let system = Path::new(directory.unwrap_or(SYSTEM_DIRECTORY)).join("pg_service.conf");
    for path in own
        .into_iter()
        .chain(Some(system).filter(|path| path.exists()))
    {
        let text = std::fs::read_to_string(&path).map_err(|error| {
            let path = path.display();
            Error::configuration(format!("could not read service file \"{path}\": {error}"))
        })?;
        let found = find(&text, name).map_err(|line| {
            let path = path.display();
            Error::configuration(format!(
                "syntax error in service file \"{path}\", line {line}"
            ))
        })?;
        if let Some(settings) = found {
            return Ok(settings);
        }
    }
    Err(Error::configuration(format!(
        "definition of service \"{name}\" not found"
    )))
}

/// Returns the first service of this name, if any. An error is the number of its malformed line.
fn find(text: &str, name: &str) -> Result<Option<ConninfoPairs>, usize> {
    let mut found: Option<ConninfoPairs> = None;
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(section) = line.strip_prefix('[') {
            if found.is_some() {
                break;
            }
            let is_wanted = section
                .strip_prefix(name)
                .is_some_and(|rest| rest.starts_with(']'));
            found = is_wanted.then(ConninfoPairs::new);
        } else if let Some(settings) = &mut found {
            match line.split_once('=') {
                // A service cannot name another one.
                Some((key, value)) if !key.starts_with("service") => {
                    settings.push((key.to_owned(), value.to_owned()));
                }
                _ => return Err(number),
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_read_line_by_line() {
        let text = "# ours\n[shopping]\nhost=no\n\n[shop]\n  host=db  \npassword=a=b c\n#port=1\n\
                    host=second\n[other]\nnonsense\n[shop]\nhost=third\n";
        let check = |name: &str, expected: Result<Option<&[(&str, &str)]>, usize>| {
            let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            let expected = expected.map(|found| Some(found?.iter().map(pair).collect()));
            assert_eq!(find(text, name), expected, "{name}");
        };
        let shop = [("host", "db"), ("password", "a=b c"), ("host", "second")];
        check("shop", Ok(Some(&shop)));
        check("shopping", Ok(Some(&[("host", "no")])));
        check("other", Err(11));
        check("sho", Ok(None));
    }
}
