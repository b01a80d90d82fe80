//! What a worker reports when a unit did not go through, and the stop it becomes if it is a fact.
//!
//! A stop names stream, transaction, LSN, relation and constraint beside the server's own words.
//! No row values: the server's DETAIL is left out where it quotes rows or keys, and so is the value
//! that a data exception quotes in the message itself.

use walbraid_schemas::error::{FailedTransaction, Stop, StopKind};

use crate::change::binding::BuildError;
use crate::change::missing::Missing;
use crate::text::quote;
use crate::transaction::unit::Transaction;

/// Where in a unit something happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// Which transaction of the unit.
    pub transaction: usize,
    /// Which change of that transaction, counted over all its pieces from 0.
    pub change: usize,
}

/// An ErrorResponse of the subscriber, in its own words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerFailure {
    /// Five characters.
    pub sqlstate: String,
    /// Primary message.
    pub message: String,
    /// DETAIL.
    pub detail: Option<String>,
    /// HINT.
    pub hint: Option<String>,
    /// Schema of the relation it is about.
    pub schema: Option<String>,
    /// The relation.
    pub table: Option<String>,
    /// The column.
    pub column: Option<String>,
    /// The constraint.
    pub constraint: Option<String>,
    /// The role that lacks a right, where it is one.
    pub role: Option<String>,
}

/// Why a unit did not go through.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The subscriber refused something.
    Server {
        /// What the server said.
        error: ServerFailure,
        /// The change whose statement failed; none for BEGIN, COMMIT and the like.
        place: Option<Place>,
        /// Relation of that statement, quoted.
        relation: Option<String>,
    },
    /// A row was not found, and the policy says that this is an error.
    Missing {
        /// Which row of which relation.
        missing: Missing,
        /// The change.
        place: Place,
    },
    /// A statement for many rows did not go through: what one for each row meets is not known yet.
    Batch {
        /// What the server said; none if it found fewer rows than it was given.
        error: Option<ServerFailure>,
        /// The relation, quoted.
        relation: String,
    },
    /// No statement could be made of a change.
    Build {
        /// Why.
        error: BuildError,
        /// The change.
        place: Place,
    },
}

impl Failure {
    /// The relation whose unique index or exclusion constraint has refused a row, if one has.
    pub(crate) fn find_collision(&self) -> Option<&str> {
        let relation = match self {
            Self::Server { relation, .. } => relation.as_deref()?,
            Self::Batch { relation, .. } => relation,
            Self::Missing { .. } | Self::Build { .. } => return None,
        };
        // `unique_violation` and `exclusion_violation`.
        matches!(self.sqlstate()?, "23505" | "23P01").then_some(relation)
    }

    /// The primary message, for a line in the log.
    pub fn message(&self) -> String {
        match self {
            Self::Server {
                error, relation, ..
            } => error.words_about(relation.as_deref()),
            Self::Missing { missing, .. } => missing.error_message(),
            Self::Batch { error, relation } => match error {
                Some(error) => error.words_about(Some(relation)),
                None => format!("a batch on relation {relation} found too few or too many rows"),
            },
            Self::Build { error, .. } => error.to_string(),
        }
    }

    /// The SQLSTATE, if the subscriber reported the failure.
    pub fn sqlstate(&self) -> Option<&str> {
        match self {
            Self::Server { error, .. } => Some(&error.sqlstate),
            Self::Batch { error, .. } => error.as_ref().map(|error| error.sqlstate.as_str()),
            Self::Missing { .. } | Self::Build { .. } => None,
        }
    }

    /// The stop that the failure of this transaction is.
    pub fn stop(&self, kind: StopKind, stream: &str, transaction: &Transaction) -> Stop {
        locate(self.describe(kind), stream, transaction)
    }

    /// The stop, without the transaction.
    pub(crate) fn describe(&self, kind: StopKind) -> Stop {
        match self {
            Self::Server {
                error, relation, ..
            } => error.stop(kind, relation.as_deref()),
            Self::Missing { missing, .. } => {
                let stop = Stop::new(kind, missing.error_message()).detail(missing.detail());
                stop.hint("Insert the row on the subscriber, or set on_missing to \"skip\".")
            }
            Self::Batch { error, relation } => match error {
                Some(error) => error.stop(kind, Some(relation)),
                None => Stop::new(kind, self.message()),
            },
            Self::Build { error, .. } => error.stop(),
        }
    }
}

/// Marks of a quotation in the languages that the server speaks.
const QUOTES: [char; 6] = ['"', '«', '»', '„', '“', '”'];

impl ServerFailure {
    /// The primary message without the value that it quotes. Names are quoted too, but not by data
    /// exceptions, which name types only; those about encodings quote these, and give the value as
    /// bytes.
    fn words(&self) -> String {
        let message = &self.message;
        match self.sqlstate.as_str() {
            "22P05" | "22021" if quotes_encodings_only(message) => without_bytes(message),
            state if state.starts_with("22") => without_quotation(message),
            _ => message.clone(),
        }
    }

    /// The message; the server does not say for which relation's lock it gave up waiting.
    fn words_about(&self, relation: Option<&str>) -> String {
        match relation.filter(|_| self.sqlstate == "55P03") {
            Some(relation) => format!("{} (relation {relation})", self.words()),
            None => self.words(),
        }
    }

    /// The server's HINT, but where it asks for another TRUNCATE than the one in the log, or for
    /// casts in a statement that is not the user's.
    fn remedy(&self) -> Option<&str> {
        match self.sqlstate.as_str() {
            "23503" => return Some(FOREIGN_KEY_CHECKED),
            "23514" if self.constraint.is_some() => return Some(CHECK_REFUSED),
            "42883" | "42P01" | "42704" | "3F000" => return Some(FUNCTION_NOT_FOUND),
            _ => {}
        }
        if let Some(remedy) = explain_pending_triggers(&self.sqlstate) {
            return Some(remedy);
        }
        let hint = self.hint.as_deref()?;
        let asks = |keyword| hint.contains(keyword);
        // Keywords are the same in every language.
        Some(
            match self.sqlstate == "0A000" && asks("TRUNCATE") && asks("CASCADE") {
                true => TRUNCATE_REFERENCED,
                false => hint,
            },
        )
    }

    /// Whether a type, a constraint, a partition or a missing object refused the change. Encoding
    /// errors are left out: no migration causes them.
    fn may_be_schema_difference(&self) -> bool {
        match self.sqlstate.as_str() {
            "22P05" | "22021" => false,
            "42P01" | "42703" | "42704" | "42804" | "42883" | "428C9" | "3F000" => true,
            state => state.starts_with("22") || state.starts_with("23"),
        }
    }

    /// That a numeric column is too narrow is told with its precision, and without the value.
    fn is_of_precision(&self, detail: &str) -> bool {
        self.sqlstate == "22003" && !detail.contains(QUOTES) && detail.contains("10^")
    }

    fn stop(&self, kind: StopKind, relation: Option<&str>) -> Stop {
        let mut details = Vec::new();
        if let Some(detail) = self
            .detail
            .as_ref()
            .filter(|detail| !quotes_rows(&self.sqlstate) || self.is_of_precision(detail))
        {
            details.push(detail.clone());
        }
        let relation = match (&self.schema, &self.table) {
            (Some(schema), Some(table)) => Some(quote::qualified(schema, table)),
            _ => relation.map(str::to_owned),
        };
        if let Some(role) = &self.role {
            details.push(format!("Role: {}.", quote::identifier(role)));
        }
        if let Some(relation) = &relation {
            details.push(format!("Relation: {relation}."));
        }
        if let Some(column) = &self.column {
            details.push(format!("Column: {}.", quote::identifier(column)));
        }
        if let Some(constraint) = &self.constraint {
            details.push(format!("Constraint: {}.", quote::identifier(constraint)));
        }
        details.push(format!("SQLSTATE: {}.", self.sqlstate));
        let hint = self.remedy().unwrap_or(match self.role {
            Some(_) => RIGHT_MISSING,
            None => "The transaction was not applied. Fix the cause.",
        });
        let hint = match self.may_be_schema_difference() {
            // A conflict's own remedy is the likelier one.
            true if self.sqlstate == "23505" && self.hint.is_some() => {
                format!("{hint} {MIGRATED_FIRST}")
            }
            true => format!("{MIGRATED_FIRST} {hint}"),
            false => hint.to_owned(),
        };
        let hint = match self.role.as_deref().zip(relation) {
            Some((role, relation)) if self.remedy().is_none() => format!(
                "If the role has lost its privileges on the table, run this on the subscriber: \
                 GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON {relation} TO {}; {hint}",
                quote::identifier(role)
            ),
            _ => hint,
        };
        Stop::new(kind, self.words())
            .detail(details.join(" "))
            .hint(hint)
    }
}

/// The first remedy for an error that a difference between the schemas can cause.
const MIGRATED_FIRST: &str = "If the publisher was migrated first, run `walbraid schema apply`.";

/// The remedy for a row that a CHECK constraint refuses.
const CHECK_REFUSED: &str = "If only the subscriber has the constraint, relax or drop it there.";

/// What helps where a table of the subscriber's own references a truncated one.
const TRUNCATE_REFERENCED: &str = "Drop the foreign key on the subscriber, or set \
     \"consumer.truncate_cascade\" to true to truncate the referencing table too.";

/// What helps where a foreign key is checked and refuses a row. The publisher's transaction may
/// have brought a child before its parent; and what the key did to a child itself is told again,
/// step by step.
const FOREIGN_KEY_CHECKED: &str = "Defer the check: ALTER TABLE … ALTER CONSTRAINT … DEFERRABLE \
     INITIALLY DEFERRED. If the referenced row is still missing on the subscriber, insert it, \
     or let the key's triggers fire in origin mode only.";

/// The remedy, if a statement failed because its table has pending trigger events. Its own
/// transaction queued them, so a retry cannot help.
pub fn explain_pending_triggers(sqlstate: &str) -> Option<&'static str> {
    (sqlstate == "55006").then_some(
        "A table with pending deferred triggers cannot be truncated or altered. Make them \
         INITIALLY IMMEDIATE, as with ALTER TABLE … ALTER CONSTRAINT. \
         You can revert that once the transaction is applied.",
    )
}

/// What helps where the role may not do what is to be done.
const RIGHT_MISSING: &str = "The transaction was not applied. Give the role the missing \
     privilege (GRANT; BYPASSRLS for row-level security). `walbraid check` prints the \
     statements for all tables.";

/// What helps where a function of the user's own names another without its schema: our statements
/// name no function that may be missing.
pub const FUNCTION_NOT_FOUND: &str = "Functions search only those schemas of the database's \
     search_path in which no untrusted role can create objects. \
     Schema-qualify the names in them, or use ALTER FUNCTION … SET search_path. If \
     the subscriber lacks the object, create it there.";

/// What stands in the place of a value.
const A_VALUE: &str = "(a value)";

fn without_quotation(message: &str) -> String {
    let quotation = message.find(QUOTES).zip(message.rfind(QUOTES));
    let Some((from, to)) = quotation.filter(|(from, to)| from < to) else {
        return message.to_owned();
    };
    let (before, rest) = message.split_at(from);
    let after = rest[to - from..].trim_start_matches(QUOTES);
    format!("{before}{A_VALUE}{after}")
}

/// How the names of PostgreSQL's encodings begin.
const ENCODINGS: [&str; 15] = [
    "SQL_ASCII",
    "UTF8",
    "LATIN",
    "WIN",
    "ISO_8859_",
    "KOI8",
    "EUC_",
    "MULE_INTERNAL",
    "SJIS",
    "SHIFT_JIS",
    "BIG5",
    "GBK",
    "GB18030",
    "UHC",
    "JOHAB",
];

fn quotes_encodings_only(message: &str) -> bool {
    let is_part = |one: char| one.is_ascii_uppercase() || one.is_ascii_digit() || one == '_';
    let is_encoding = |word: &str| {
        let known = ENCODINGS.iter().any(|start| word.starts_with(start));
        known && word.chars().all(is_part)
    };
    message.split(QUOTES).skip(1).step_by(2).all(is_encoding)
}

/// Each run of bytes like "0xe6 0x97" is a value, and so is the escape of a character.
fn without_bytes(message: &str) -> String {
    let mut words: Vec<&str> = Vec::new();
    for word in message.split(' ') {
        match is_byte(word) {
            false => words.push(word),
            true if words.last() == Some(&A_VALUE) => {}
            true => words.push(A_VALUE),
        }
    }
    words.join(" ")
}

fn is_byte(word: &str) -> bool {
    ["0x", "\\u", "\\U", "U+"].iter().any(|prefix| {
        word.strip_prefix(prefix)
            .is_some_and(|digits| digits.starts_with(|one: char| one.is_ascii_hexdigit()))
    })
}

/// True if the server's DETAIL of that error holds values of rows.
fn quotes_rows(sqlstate: &str) -> bool {
    matches!(sqlstate.get(..2), Some("21" | "22" | "23" | "44" | "P0"))
}

/// Says in a stop which transaction of which stream it is about.
pub(crate) fn locate(stop: Stop, stream: &str, transaction: &Transaction) -> Stop {
    let end_lsn = transaction.ending.as_ref().map(|ending| ending.end_lsn);
    let end = end_lsn.map_or_else(String::new, |lsn| format!(", finished at {lsn}"));
    let message = format!(
        "stream \"{stream}\": {}{end}, cannot be applied: {}",
        transaction.name(),
        stop.message
    );
    let failed = FailedTransaction {
        xid: transaction.xid,
        commit_lsn: transaction.commit_lsn,
        end_lsn,
        is_skippable: false,
        cause: stop.message.clone(),
    };
    Stop { message, ..stop }.at_transaction(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncate_of_the_log_cannot_be_another_one() {
        let check = |sqlstate: &str, hint: &str, expected: &str| {
            let failure = ServerFailure {
                sqlstate: sqlstate.to_owned(),
                hint: Some(hint.to_owned()),
                ..ServerFailure::default()
            };
            assert_eq!(failure.remedy(), Some(expected));
        };
        let hint = "Truncate table \"own\" at the same time, or use TRUNCATE ... CASCADE.";
        check("0A000", hint, TRUNCATE_REFERENCED);
        let german = "Leeren Sie die Tabelle »own« gleichzeitig oder verwenden Sie TRUNCATE ... \
                      CASCADE.";
        check("0A000", german, TRUNCATE_REFERENCED);
        check("0A000", "Do otherwise.", "Do otherwise.");
        check("2BP01", "Use DROP ... CASCADE.", "Use DROP ... CASCADE.");
    }

    #[test]
    fn a_foreign_key_that_refuses_may_be_deferred() {
        let failure = ServerFailure {
            sqlstate: "23503".to_owned(),
            ..ServerFailure::default()
        };
        assert_eq!(failure.remedy(), Some(FOREIGN_KEY_CHECKED));
    }

    #[test]
    fn a_function_that_is_not_found_is_one_of_the_users() {
        let failure = ServerFailure {
            hint: Some("You might need to add explicit type casts.".to_owned()),
            ..ServerFailure::default()
        };
        for sqlstate in ["42883", "42P01", "42704", "3F000"] {
            let sqlstate = sqlstate.to_owned();
            let failure = ServerFailure {
                sqlstate,
                ..failure.clone()
            };
            let hint = failure.stop(StopKind::SubscriberShape, None).hint;
            assert_eq!(hint, Some(format!("{MIGRATED_FIRST} {FUNCTION_NOT_FOUND}")));
        }
    }

    #[test]
    fn a_message_says_no_value() {
        let check = |sqlstate: &str, message: &str, words: &str| {
            let (sqlstate, message) = (sqlstate.to_owned(), message.to_owned());
            let failure = ServerFailure {
                sqlstate,
                message,
                ..ServerFailure::default()
            };
            assert_eq!(failure.words(), words);
        };
        check(
            "22P02",
            "invalid input syntax for type integer: \"a \"b\" c\"",
            "invalid input syntax for type integer: (a value)",
        );
        check(
            "22003",
            "value \"99999999999\" is out of range for type integer",
            "value (a value) is out of range for type integer",
        );
        check("22P02", "ungültig: »x«", "ungültig: (a value)");
        check("22P02", "ungültig: „x“", "ungültig: (a value)");
        check(
            "22001",
            "value too long for type character(1)",
            "value too long for type character(1)",
        );
        check(
            "22P05",
            "character with byte sequence 0xe6 0x97 0xa5 in encoding \"UTF8\" has no equivalent in \
             encoding \"LATIN1\"",
            "character with byte sequence (a value) in encoding \"UTF8\" has no equivalent in \
             encoding \"LATIN1\"",
        );
        check(
            "22021",
            "invalid byte sequence for encoding \"UTF8\": 0xff 0x41",
            "invalid byte sequence for encoding \"UTF8\": (a value)",
        );
        check(
            "22021",
            "ungültige Byte-Sequenz für Kodierung »UTF8«: 0x00",
            "ungültige Byte-Sequenz für Kodierung »UTF8«: (a value)",
        );
        check("22021", "\"Ann\" is no \"UTF8\"", "(a value)");
        let unique = "duplicate key value violates unique constraint \"t_pkey\"";
        check("23505", unique, unique);
    }
}
