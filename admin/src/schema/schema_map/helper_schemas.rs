//! Finds the unmapped schemas whose types and functions a stream would share with another owner.

use std::collections::BTreeMap;

use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;

use super::warn;
use crate::servers::session::Session;

const OWNERS: &str = "SELECT nspname::text, pg_get_userbyid(nspowner)::text FROM pg_namespace";

/// Those of the schemas `$1` that hold an object which one in the schemas `$2` uses. Members of
/// extensions do not count. A part of a table has its schema only in its address.
const USED_SCHEMAS: &str = "
SELECT DISTINCT nspname::text FROM (
    SELECT nspname, u.* FROM pg_namespace n
    JOIN pg_depend h ON (h.refclassid, h.refobjid) = (n.tableoid, n.oid)
    JOIN pg_depend u ON (u.refclassid, u.refobjid, u.deptype) = (h.classid, h.objid, 'n')
    WHERE nspname::text = ANY ($1::text[]) AND NOT EXISTS (
        SELECT FROM pg_depend WHERE (classid, objid, deptype) = (h.classid, h.objid, 'e'))
    OFFSET 0) u
WHERE coalesce((parse_ident((pg_identify_object(classid, objid, objsubid)).schema))[1],
               (pg_identify_object_as_address(classid, objid, objsubid)).object_names[1])
      = ANY ($2::text[])
ORDER BY 1";

/// An unmapped schema that the stream's objects use, and that has another owner on the subscriber.
pub(super) struct HelperSchema {
    name: String,
    publisher_owner: String,
    subscriber_owner: String,
}

impl HelperSchema {
    /// `sources` are the publisher's mapped schemas.
    pub(super) async fn list(
        sources: &[&str],
        (publisher, subscriber): (&Session, &Session),
    ) -> Result<Vec<Self>, Stop> {
        let (wanted, present) = (
            read_owners(publisher).await?,
            read_owners(subscriber).await?,
        );
        let differing = wanted.iter().filter_map(|(name, owner)| {
            let differs = present.get(name).is_some_and(|other| other != owner);
            (differs && !sources.contains(&name.as_str())).then_some(name)
        });
        let differing = Vec::from_iter(differing);
        let used = (publisher.fetch_all(USED_SCHEMAS, &[&differing, &sources])).await?;
        let describe = |name: String| Self {
            publisher_owner: wanted[&name].clone(),
            subscriber_owner: present[&name].clone(),
            name,
        };
        Ok(used.iter().map(|row| describe(row.get(0))).collect())
    }

    pub(super) fn to_finding(&self) -> Finding {
        let message = format!(
            "the stream uses schema \"{}\", which is not mapped, and which belongs to role \"{}\" \
             on the subscriber instead of \"{}\"",
            self.name, self.subscriber_owner, self.publisher_owner
        );
        let hint = "Before setup, give the schema its own entry in \"subscriber.schemas\". \
                    Otherwise grant this stream's owner USAGE and CREATE on it, and accept the \
                    different owners: changing them would take the objects from another stream.";
        warn(message, hint)
    }
}

async fn read_owners(server: &Session) -> Result<BTreeMap<String, String>, Stop> {
    let rows = server.fetch_all(OWNERS, &[]).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}
