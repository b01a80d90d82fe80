//! Limits the temporary file in which the publisher collects a batch.
//!
//! The WAL range does not bound that file, because a batch holds its values uncompressed. Batches
//! therefore run only under `temp_file_limit`, and the walsender takes over if one exceeds it.

use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::sql::quote::identifier;
use walbraid_wire::{Error, Sql};

use crate::config::Publisher;
use crate::source::{connect, facts};

/// The limit of a role that may set one, in the unit of `pg_settings`.
const FILE_KILOBYTES_MAX: u64 = 2 << 20;

/// Why a backlog stays on the walsender.
pub(super) const UNLIMITED: &str = "the role has no temp_file_limit, and may not set one";

/// An SQL condition: the role may set the limit.
fn test_privilege(major: u32) -> &'static str {
    match major {
        15.. => "has_parameter_privilege('temp_file_limit', 'set')",
        _ => "current_setting('is_superuser')::bool",
    }
}

/// Statements that lower the session's limit if they may. The last one selects whether a limit
/// is then in force.
pub(super) fn write_limit(major: u32) -> String {
    format!(
        "select set_config(name, '{FILE_KILOBYTES_MAX}', false) from pg_settings
          where name = 'temp_file_limit' and setting::int8 not between 0 and {FILE_KILOBYTES_MAX}
            and {};
         select current_setting('temp_file_limit') <> '-1'",
        test_privilege(major)
    )
}

/// Whether a session of this role has a limit or may set one.
pub(super) async fn can_limit(sql: &Sql) -> Result<bool, Error> {
    let may_set = test_privilege(sql.server_version().major);
    let select = format!("select current_setting('temp_file_limit') <> '-1' or {may_set}");
    Ok(sql.query_typed_one(&select, &[]).await?.try_get(0)?)
}

/// Reports a role that cannot catch up through SQL for lack of a limit. That is slower but safe, so
/// the finding is no warning. Other checks report a publisher that does not answer.
pub async fn file_limit_finding(publisher: &Publisher) -> Option<Finding> {
    let sql = connect::open_slot_sql(publisher).await.ok()?;
    let facts = facts::facts(&sql).await.ok()?;
    if !super::is_supported(facts.version_number) || can_limit(&sql).await.ok()? {
        return None;
    }
    let (role, database) = (identifier(&facts.role), identifier(&facts.database));
    let remedy = match facts.major() {
        15.. => format!("GRANT SET ON PARAMETER temp_file_limit TO {role}"),
        _ => format!("ALTER ROLE {role} IN DATABASE {database} SET temp_file_limit = '2GB'"),
    };
    let text = format!(
        "backlogs stay on the walsender, which is slower than SQL, because {UNLIMITED}. To change \
         that, run as a superuser: {remedy};"
    );
    Some(Finding::good("publisher: catching up", text))
}
