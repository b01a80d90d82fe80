//! Compares the encoding and the locale of the two databases.
//!
//! Replication works between any two. But an application that moves to the subscriber would sort
//! and compare its text differently, and only CREATE DATABASE can choose these properties.

use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};

use crate::servers::session::Session;

const SUBJECT: &str = "subscriber: locale";

/// PostgreSQL 15 added the provider and 16 the rules. 17 renamed the column of the locale.
const LOCALE: &str = "
SELECT datname::text, pg_encoding_to_char(encoding)::text, datcollate::text, datctype::text,
    CASE j ->> 'datlocprovider' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END,
    coalesce(j ->> 'datlocale', j ->> 'daticulocale', ''), coalesce(j ->> 'daticurules', ''),
    {version}
FROM pg_database d, to_jsonb(d) j WHERE datname = current_database()";

struct DatabaseLocale {
    major: u32,
    name: String,
    encoding: String,
    collate: String,
    ctype: String,
    provider: String,
    /// The locale of provider `icu` or `builtin`.
    locale: String,
    rules: String,
    collation_version: Option<String>,
}

impl DatabaseLocale {
    async fn read(server: &Session) -> Result<Self, Stop> {
        let major = server.server_version().major;
        // A clone inherits the recorded version, whatever its library is.
        let version = match major {
            ..15 => "NULL::text",
            _ => "pg_database_collation_actual_version(d.oid)",
        };
        let select = LOCALE.replace("{version}", version);
        let row = server.fetch_one(&select, &[]).await?;
        Ok(Self {
            major,
            name: row.get(0),
            encoding: row.get(1),
            collate: row.get(2),
            ctype: row.get(3),
            provider: row.get(4),
            locale: row.get(5),
            rules: row.get(6),
            collation_version: row.get(7),
        })
    }

    /// The builtin provider's locale C is that of libc.
    fn uses_libc(&self) -> bool {
        let is_c = |name: &String| normalize(name) == "c";
        let names = [&self.locale, &self.collate, &self.ctype];
        self.provider == "libc" || self.provider == "builtin" && names.into_iter().all(is_c)
    }

    /// The properties, in a form that is the same for equivalent databases.
    fn identify(&self) -> impl PartialEq {
        let provider = (&*self.provider, normalize(&self.locale), &*self.rules);
        let categories = [normalize(&self.collate), normalize(&self.ctype)];
        let provider = (!self.uses_libc()).then_some(provider);
        (self.encoding.as_str(), categories, provider)
    }

    /// The first major version that can create such a database.
    fn find_first_major(&self) -> u32 {
        match self.provider.as_str() {
            _ if self.uses_libc() => 0,
            "builtin" => 17,
            _ if self.rules.is_empty() => 15,
            _ => 16,
        }
    }

    /// The options of CREATE DATABASE in that version. The provider is always named if it can be,
    /// because `template0` may have another.
    fn format_options(&self, major: u32) -> String {
        let mut options = vec![
            ("ENCODING", self.encoding.as_str()),
            ("LC_COLLATE", self.collate.as_str()),
            ("LC_CTYPE", self.ctype.as_str()),
        ];
        if self.uses_libc() {
            options.extend((major >= 15).then_some(("LOCALE_PROVIDER", "libc")));
        } else {
            let option = match self.provider.as_str() {
                "icu" => "ICU_LOCALE",
                _ => "BUILTIN_LOCALE",
            };
            options.push(("LOCALE_PROVIDER", self.provider.as_str()));
            options.push((option, self.locale.as_str()));
            options.extend((!self.rules.is_empty()).then_some(("ICU_RULES", &*self.rules)));
        }
        let format = |(option, value): (&str, &str)| format!("{option} {}", quote::literal(value));
        Vec::from_iter(options.into_iter().map(format)).join(" ")
    }
}

/// Removes the differences between spellings of a locale. Its character set follows from the
/// encoding, and only tells C from C.UTF-8.
fn normalize(name: &str) -> String {
    let name = name.to_lowercase().replace('-', "_");
    let (name, modifier) = name.split_at(name.find('@').unwrap_or(name.len()));
    let (language, character_set) = name.split_once('.').unwrap_or((name, ""));
    match language {
        "c" | "posix" => format!("c{}", character_set.replace('_', "")),
        "" | "root" => format!("und{modifier}"),
        _ => format!("{language}{modifier}"),
    }
}

/// The encodings and locales of both databases.
pub(crate) struct LocaleComparison {
    source: DatabaseLocale,
    target: DatabaseLocale,
}

impl LocaleComparison {
    pub(crate) async fn read(publisher: &Session, subscriber: &Session) -> Result<Self, Stop> {
        Ok(Self {
            source: DatabaseLocale::read(publisher).await?,
            target: DatabaseLocale::read(subscriber).await?,
        })
    }

    /// `None` if the databases are equivalent.
    pub(crate) fn to_warning(&self) -> Option<Finding> {
        let Self { source, target } = self;
        if source.identify() == target.identify() {
            return None;
        }
        let (property, consequence) = match source.encoding == target.encoding {
            true => ("locale", "can sort and compare differently"),
            false => ("encoding", "can sort differently, or be refused"),
        };
        let message = format!(
            "the subscriber's database has another {property} than the publisher's: {}",
            target.format_options(target.major)
        );
        let (major, first) = (target.major, source.find_first_major());
        let options = source.format_options(major);
        let hint = match major >= first {
            true => format!(
                "If the application will move there, set the stream up in a new database: CREATE \
                 DATABASE {} TEMPLATE template0 {options};",
                quote::identifier(&target.name)
            ),
            false => format!("The publisher's {options} needs PostgreSQL {first} or later."),
        };
        let detail = format!("Text {consequence} there. ALTER DATABASE cannot change that.");
        Some(Finding::warning(SUBJECT, message, hint).detail(detail))
    }

    /// The error of a migration's `setup`; `None` if the databases are equivalent.
    pub(crate) fn to_refusal(&self) -> Option<Stop> {
        let warning = self.to_warning()?;
        let (message, detail, hint) = warning.parts();
        let remedy = if self.target.major >= self.source.find_first_major() {
            format!(
                "On the subscriber, rename or drop database {name}, and run: CREATE DATABASE \
                 {name} TEMPLATE template0 {}; Then run init's SQL for the subscriber there, and \
                 repeat the command.",
                self.source.format_options(self.target.major),
                name = quote::identifier(&self.target.name)
            )
        } else {
            hint.unwrap_or_default().to_owned()
        };
        let detail = detail.unwrap_or_default();
        let stop = Stop::new(StopKind::SubscriberShape, message)
            .detail(format!(
                "{detail} The cutover would refuse it, so nothing was created."
            ))
            .hint(format!(
                "{remedy} If you want the difference, add --accept schema:locale."
            ));
        Some(stop)
    }

    /// A note, if the same locale comes from different versions of its library.
    pub(crate) fn describe_versions(&self) -> Option<String> {
        let source = self.source.collation_version.as_ref()?;
        let target = self.target.collation_version.as_ref()?;
        (source != target).then(|| {
            format!(
                "the collation has version {source} on the publisher and {target} on the \
                 subscriber, so some text can sort differently"
            )
        })
    }
}

/// The warning of `check`, if there is one.
pub(crate) async fn check(publisher: &Session, subscriber: &Session) -> Option<Finding> {
    match LocaleComparison::read(publisher, subscriber).await {
        Ok(comparison) => comparison.to_warning(),
        Err(cause) => {
            let message = format!("not checked: {}", cause.message);
            Some(Finding::warning(SUBJECT, message, ""))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads "ENCODING LC_COLLATE LC_CTYPE [PROVIDER LOCALE [RULES]]".
    fn parse_locale(major: u32, text: &str) -> DatabaseLocale {
        let word = |index: usize| text.split(' ').nth(index).map(str::to_owned);
        DatabaseLocale {
            major,
            name: "Shop".to_owned(),
            encoding: word(0).unwrap(),
            collate: word(1).unwrap(),
            ctype: word(2).unwrap(),
            provider: word(3).unwrap_or_else(|| "libc".to_owned()),
            locale: word(4).unwrap_or_default(),
            rules: word(5).unwrap_or_default(),
            collation_version: None,
        }
    }

    fn compare(source: &str, major: u32, target: &str) -> LocaleComparison {
        LocaleComparison {
            source: parse_locale(18, source),
            target: parse_locale(major, target),
        }
    }

    #[test]
    fn spellings_of_one_locale_are_equal() {
        for (source, target, is_equal) in [
            ("UTF8 en_US.utf8 C", "UTF8 en_US.UTF-8 POSIX", true),
            ("UTF8 C.utf8 C", "UTF8 C.UTF-8 C", true),
            ("UTF8 C C icu en_US", "UTF8 C C icu en-US", true),
            ("UTF8 C C builtin C", "UTF8 C C", true),
            ("UTF8 C C", "LATIN1 C C", false),
            ("UTF8 C C", "UTF8 C.UTF-8 C", false),
            ("UTF8 C C", "UTF8 C en_US.utf8", false),
            ("UTF8 sr_RS.utf8@latin C", "UTF8 sr_RS.utf8 C", false),
            ("UTF8 C C", "UTF8 C C icu en-US", false),
            ("UTF8 C C", "UTF8 C C builtin C.UTF-8", false),
            ("UTF8 C C icu de", "UTF8 C C icu sv", false),
            ("UTF8 C C icu de &a<b", "UTF8 C C icu de", false),
        ] {
            let warning = compare(source, 18, target).to_warning();
            assert_eq!(warning.is_none(), is_equal, "{source} | {target}");
        }
    }

    #[test]
    fn the_statement_has_the_subscribers_syntax() {
        for (source, major, end) in [
            (
                "UTF8 C C",
                14,
                "DATABASE \"Shop\" TEMPLATE template0 ENCODING 'UTF8' LC_COLLATE 'C' LC_CTYPE 'C';",
            ),
            ("UTF8 C C", 15, "LC_CTYPE 'C' LOCALE_PROVIDER 'libc';"),
            ("UTF8 C C builtin C", 14, "LC_CTYPE 'C';"),
            ("UTF8 C C icu de", 14, "needs PostgreSQL 15 or later."),
            ("UTF8 C C icu de &a<'b'", 15, "PostgreSQL 16 or later."),
            (
                "UTF8 C C icu de &a<'b'",
                16,
                "'icu' ICU_LOCALE 'de' ICU_RULES '&a<''b''';",
            ),
            ("UTF8 C C builtin C.UTF-8", 16, "PostgreSQL 17 or later."),
            ("UTF8 C C builtin C.UTF-8", 17, "BUILTIN_LOCALE 'C.UTF-8';"),
        ] {
            let warning = compare(source, major, "LATIN1 C C").to_warning().unwrap();
            let hint = warning.parts().2.unwrap();
            assert!(hint.ends_with(end), "{hint}");
        }
    }

    #[test]
    fn another_collation_version_is_only_a_note() {
        let mut comparison = compare("UTF8 de_DE de_DE", 18, "UTF8 de_DE de_DE");
        comparison.source.collation_version = Some("2.27".to_owned());
        assert_eq!(comparison.describe_versions(), None);
        comparison.target.collation_version = Some("2.41".to_owned());
        assert!(comparison.describe_versions().unwrap().contains("2.41"));
        assert_eq!(comparison.to_warning(), None);
    }
}
