//! Compares the settings that change what an application's SQL means, or what its roles may see.
//! The publisher's other settings get a note.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::Row;
use walbraid_schemas::Stop;

use super::{RemedyStep, RoleDifference};
use crate::servers::session::Session;

/// The settings of the database, which is called `$1` on the subscriber, and of the roles `$2`. An
/// application's own setting can be a secret, so its value is not shown. A list such as
/// `search_path` is stored in SQL syntax. The database's settings `$3` are compared elsewhere.
const SETTINGS: &str = "
SELECT name,
    CASE setrole WHEN 0 THEN 'database' ELSE 'role ' || setrole::regrole END,
    CASE WHEN setrole = 0 THEN format('DATABASE %I', $1::text)
        WHEN setdatabase = 0 THEN 'ROLE ' || setrole::regrole
        ELSE format('ROLE %s IN DATABASE %I', setrole::regrole, $1::text) END,
    value,
    CASE WHEN name LIKE '%.%' THEN '(its value in pg_db_role_setting)'
        WHEN name <> 'search_path' THEN quote_literal(value)
        WHEN value = '\"\"' THEN quote_literal('') ELSE value END,
    is_listed, is_compared
FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting,
     split_part(setting, '=', 1) name, substr(setting, length(name) + 2) value,
     LATERAL (SELECT pg_get_userbyid(setrole) = ANY ($2::text[])) role (is_listed),
     LATERAL (SELECT name IN ('search_path', 'TimeZone') OR is_listed AND (name LIKE '%.%'
         OR name IN ('role', 'row_security', 'session_replication_role'))) kind (is_compared)
WHERE (d.datname = current_database() OR setdatabase = 0 AND is_listed)
    AND (is_compared OR is_listed OR setrole = 0 AND name <> 'default_transaction_read_only')
    AND NOT (setrole = 0 AND name = ANY ($3::text[]))
ORDER BY 3, 1";

pub(super) struct StoredSetting {
    pub(super) name: String,
    /// The role or the database, for a message.
    pub(super) subject: String,
    /// The same, for ALTER.
    pub(super) target: String,
    pub(super) value: String,
    /// The value for SET, or a placeholder.
    pub(super) shown: String,
    /// Whether it belongs to one of the application's roles.
    pub(super) is_listed: bool,
    /// Whether a difference is an obstacle.
    pub(super) is_compared: bool,
}

pub(super) async fn read(
    server: &Session,
    database: &str,
    roles: &[&str],
    omitted: &[String],
) -> Result<Vec<StoredSetting>, Stop> {
    let rows = server
        .fetch_all(SETTINGS, &[&database, &roles, &omitted])
        .await?;
    let convert = |row: &Row| StoredSetting {
        name: row.get(0),
        subject: row.get(1),
        target: row.get(2),
        value: row.get(3),
        shown: row.get(4),
        is_listed: row.get(5),
        is_compared: row.get(6),
    };
    Ok(rows.iter().map(convert).collect())
}

/// Returns the differences and the notes. A setting that only the subscriber's database has gets a
/// note, because it may stand for a line of the publisher's `postgresql.conf`.
pub(super) fn compare(
    wanted: &[StoredSetting],
    present: &[StoredSetting],
) -> (Vec<RoleDifference>, Vec<String>) {
    let identify = |one: &StoredSetting| (one.target.clone(), one.name.to_lowercase());
    let mut unmatched = BTreeMap::from_iter(present.iter().map(|one| (identify(one), one)));
    let (mut found, mut notes) = (Vec::new(), Vec::new());
    let mut add = |setting: &StoredSetting, problem: String, action: String| {
        found.push(RoleDifference {
            step: RemedyStep::Configure,
            name: setting.name.clone(),
            problem,
            statement: Some(format!("ALTER {} {action}", setting.target)),
        });
    };
    let mut lacking = BTreeSet::<&str>::new();
    for setting in wanted {
        let other = unmatched.remove(&identify(setting));
        if !setting.is_compared {
            lacking.extend(other.is_none().then_some(setting.name.as_str()));
        } else if other.is_none_or(|other| other.value != setting.value) {
            let problem = format!("the publisher's {} sets {}", setting.subject, setting.name);
            let action = format!("SET {} = {}", setting.name, setting.shown);
            add(setting, problem, action);
        }
    }
    for setting in unmatched.into_values().filter(|one| one.is_compared) {
        let problem = format!(
            "only the subscriber's {} sets {}",
            setting.subject, setting.name
        );
        match setting.is_listed {
            true => add(setting, problem, format!("RESET {}", setting.name)),
            false => notes.push(problem),
        }
    }
    if !lacking.is_empty() {
        notes.push(format!(
            "the subscriber lacks these settings of the publisher's database or roles, which \
             pg_db_role_setting shows: {}",
            Vec::from_iter(lacking).join(", ")
        ));
    }
    (found, notes)
}
