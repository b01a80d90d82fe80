//! The inherited objects and settings that setup refuses, and the script that repairs them.

use walbraid_schemas::sql::quote::{identifier, literal};
use walbraid_schemas::{Stop, StopKind};

use super::collations::ChangedCollation;
use crate::servers::publisher::inheritance;
use crate::servers::script::do_block;
use crate::text::{count_of, printable};

/// The error names this many leftovers. The script has all.
const DESCRIBED_MAX: usize = 20;

/// The clone may name absent synchronous standbys, or be closed to writes.
const SETTINGS: &str = "SET synchronous_commit = local;
SET default_transaction_read_only = off;
SET client_min_messages = warning;\n";

const DROP_SCHEMA: &str = "DROP SCHEMA walbraid CASCADE;";

/// An origin's name starts with the OID of its database.
const DROP_ORIGINS: &str = "SELECT pg_replication_origin_drop(roname)
FROM pg_replication_origin, pg_database d
WHERE datname = current_database() AND starts_with(roname, format('walbraid_%s_', d.oid));";

/// An object or a setting of the publisher that would do harm on a subscriber.
#[derive(Debug, PartialEq)]
pub(super) enum CloneLeftover {
    /// `synchronous_standby_names` is set, and no such standby is connected.
    SynchronousStandbys,
    /// `synchronized_standby_slots` names a slot that no standby uses, beside these used ones.
    AwaitedSlots {
        kept: Vec<String>,
    },
    Slot(String),
    Prepared {
        gid: String,
        database: String,
    },
    Subscription {
        name: String,
        database: String,
    },
    /// Schema `walbraid` of a publisher that is itself a subscriber.
    Schema,
    /// The capture, which this role may not remove.
    Capture {
        role: String,
    },
    Collation(ChangedCollation),
}

impl CloneLeftover {
    /// Examines the value of `synchronized_standby_slots`.
    pub(super) fn of_awaited_slots(setting: &str, used: &[String]) -> Option<Self> {
        let names = setting.split(',');
        let names = names.map(|name| name.trim().trim_matches('"').to_lowercase());
        let (kept, absent): (Vec<String>, Vec<String>) = names
            .filter(|name| !name.is_empty())
            .partition(|name| used.contains(name));
        (!absent.is_empty()).then_some(Self::AwaitedSlots { kept })
    }

    /// The database in which the repair must run, if that is not `own`.
    fn find_other_database(&self, own: &str) -> Option<&str> {
        match self {
            Self::Prepared { database, .. } | Self::Subscription { database, .. } => {
                Some(database.as_str()).filter(|name| *name != own)
            }
            _ => None,
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::SynchronousStandbys => {
                "Every commit would wait for a standby that is not connected".to_owned()
            }
            Self::AwaitedSlots { .. } => {
                "A stream from this server would wait for a standby that is not connected".into()
            }
            Self::Slot(name) => format!("Replication slot \"{name}\" retains WAL"),
            Self::Prepared { gid, .. } => format!(
                "Prepared transaction \"{gid}\" holds its locks; the publisher decides its outcome"
            ),
            Self::Subscription { name, .. } => {
                format!("Subscription \"{name}\" competes with the publisher's for its slot")
            }
            Self::Schema => "Schema \"walbraid\" belongs to streams into the publisher".to_owned(),
            Self::Capture { role } => format!(
                "The DDL capture (schema \"walbraid_ddl\") holds the publisher's signing key, and \
                 role \"{role}\" may not remove it"
            ),
            Self::Collation(collation) => collation.describe(),
        }
    }

    fn write_repair(&self) -> String {
        let configure = |name: &str, value: &str| {
            let value = literal(value);
            format!("ALTER SYSTEM SET {name} = {value}; SELECT pg_reload_conf();")
        };
        match self {
            Self::SynchronousStandbys => configure("synchronous_standby_names", ""),
            Self::AwaitedSlots { kept } => {
                configure("synchronized_standby_slots", &kept.join(", "))
            }
            Self::Slot(name) => format!("SELECT pg_drop_replication_slot({});", literal(name)),
            Self::Prepared { gid, .. } => format!("ROLLBACK PREPARED {};", literal(gid)),
            // A later DROP SUBSCRIPTION would otherwise drop the slot that the publisher reads.
            Self::Subscription { name, .. } => format!(
                "ALTER SUBSCRIPTION {0} DISABLE; ALTER SUBSCRIPTION {0} SET (slot_name = NONE);",
                identifier(name)
            ),
            Self::Schema => format!("{DROP_SCHEMA}\n{DROP_ORIGINS}"),
            Self::Capture { role } => inheritance::create_removal(role, None, ""),
            Self::Collation(collation) => collation.write_repair(),
        }
    }
}

/// A script for psql. The clone has its publisher's names, so the script recognizes the server by
/// the time at which it started.
pub(super) fn write_script(found: &[CloneLeftover], database: &str, start_time: &str) -> String {
    let guard = do_block(&format!(
        "IF pg_postmaster_start_time() <> {} OR current_database() <> {} THEN
    RAISE EXCEPTION 'this script is for another server or database, or the clone has restarted'
        USING HINT = 'Connect to the clone, or run walbraid setup --from-clone for a new script.';
END IF;",
        literal(start_time),
        literal(database)
    ));
    let mut script = format!(
        "-- Repairs what the clone has inherited. Run it there with psql, as an administrator.\n\
         \\set ON_ERROR_STOP on\n\\encoding UTF8\n{guard}{SETTINGS}"
    );
    let mut ordered = Vec::from_iter(found);
    ordered.sort_by_key(|one| one.find_other_database(database).map(str::to_owned));
    let mut connected = None;
    for leftover in ordered {
        let other = leftover.find_other_database(database);
        if let Some(name) = other.filter(|_| other != connected) {
            script.extend([write_connect(name).as_str(), SETTINGS]);
            connected = other;
        }
        script.extend([leftover.write_repair().as_str(), "\n"]);
    }
    script.trim_end().to_owned()
}

/// A line break would end psql's command, so a name that has one fails to connect instead.
fn write_connect(database: &str) -> String {
    let name = printable(database)
        .replace('\\', "\\\\")
        .replace('\'', "\\'");
    let target = identifier(&format!("dbname='{name}'"));
    format!("\\connect -reuse-previous=on {target}\n\\encoding UTF8\n")
}

/// The error. It has each short repair, because a terminal does not get the script.
pub(super) fn describe_refusal(found: &[CloneLeftover], database: &str) -> Stop {
    let describe = |one: &CloneLeftover| {
        let place = one.find_other_database(database);
        let place = place.map_or(String::new(), |name| format!(" in database \"{name}\""));
        printable(&match one {
            CloneLeftover::Capture { .. } => format!("{}.", one.describe()),
            CloneLeftover::Collation(_) => one.describe(),
            CloneLeftover::Schema => format!("{}. Run: {DROP_SCHEMA}", one.describe()),
            _ => format!("{}. Run{place}: {}", one.describe(), one.write_repair()),
        })
    };
    let mut lines = Vec::from_iter(found.iter().take(DESCRIBED_MAX).map(describe));
    if let more @ 1.. = found.len().saturating_sub(DESCRIBED_MAX) {
        lines.push(format!("The script has {more} more."));
    }
    let kind = match found {
        [CloneLeftover::Capture { .. }] => StopKind::MissingRight,
        _ => StopKind::Usage,
    };
    let repairs = count_of(found.len(), "repair");
    let message = format!("the clone needs {repairs} of what it has inherited from the publisher");
    Stop::new(kind, message).detail(lines.join("\n")).hint(
        "Nothing was changed. Save the SQL with `walbraid setup --from-clone > repair.sql`, and \
         have an administrator run it on the clone (`psql -f repair.sql`). Then repeat this \
         command.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_awaited_slots_that_a_standby_uses_are_kept() {
        let used = ["own".to_owned()];
        for (setting, kept) in [
            ("", None),
            (" \"own\" ", None),
            ("theirs", Some(vec![])),
            ("theirs, OWN", Some(used.to_vec())),
        ] {
            let expected = kept.map(|kept| CloneLeftover::AwaitedSlots { kept });
            assert_eq!(CloneLeftover::of_awaited_slots(setting, &used), expected);
        }
    }

    #[test]
    fn each_repair_runs_in_its_database_and_no_name_becomes_a_command() {
        let prepare = |gid: &str, database: &str| CloneLeftover::Prepared {
            gid: gid.to_owned(),
            database: database.to_owned(),
        };
        let found = [
            prepare("a", "it's \"x\"\n\\! ls"),
            prepare("b", "other"),
            CloneLeftover::Slot("s".to_owned()),
            prepare("c", "other"),
            prepare("d'", "app"),
        ];
        let script = write_script(&found, "app", "now");
        let (_, repairs) = script.split_once(SETTINGS).unwrap();
        let expected = r#"SELECT pg_drop_replication_slot('s');
ROLLBACK PREPARED 'd''';
\connect -reuse-previous=on "dbname='it\'s ""x""\\n\\! ls'"
ROLLBACK PREPARED 'a';
\connect -reuse-previous=on "dbname='other'"
ROLLBACK PREPARED 'b';
ROLLBACK PREPARED 'c';"#;
        let settings = format!("\\encoding UTF8\n{SETTINGS}");
        assert_eq!(repairs.replace(&settings, ""), expected);
    }

    #[test]
    fn the_error_names_each_repair_and_only_the_capture_is_a_missing_privilege() {
        let capture = || CloneLeftover::Capture { role: "w".into() };
        let slot = |number: usize| CloneLeftover::Slot(format!("s{number}"));
        let many = Vec::from_iter((0..DESCRIBED_MAX + 2).map(slot));
        for (found, kind, text) in [
            (vec![capture()], StopKind::MissingRight, "signing key"),
            (vec![slot(1), capture()], StopKind::Usage, "slot('s1');"),
            (vec![CloneLeftover::Schema], StopKind::Usage, DROP_SCHEMA),
            (many, StopKind::Usage, "2 more"),
        ] {
            let stop = describe_refusal(&found, "app");
            assert_eq!(stop.kind, kind);
            assert!(stop.detail.unwrap().contains(text), "{found:?}");
        }
    }
}
