//! Finds tables whose rows DDL has changed on the clone. The write counters do not show that.

use std::collections::HashMap;

use walbraid_schemas::inventory::{Inventory, Member};
use walbraid_schemas::{Stop, xid};

use crate::servers::session::Session;

const STORAGE: &str = "
SELECT oid, relfilenode, xmin::text::oid,
       ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = c.oid AND attisdropped)
FROM pg_class c WHERE oid = ANY ($1::oid[])";

/// A table's catalog rows on the clone.
struct TableStorage {
    file: u32,
    /// The transaction that last wrote its row of `pg_class`.
    xid: u32,
    dropped_columns: Vec<i16>,
}

impl TableStorage {
    /// Another file alone proves nothing, because the publisher may have replaced its own. The
    /// clone's own transactions are younger than all that it has inherited.
    fn is_altered(&self, on_publisher: &Member, inherited_xids: &[u32]) -> bool {
        let is_younger = |other: &u32| xid::precedes(*other, self.xid);
        let is_rewritten = self.file != on_publisher.oid
            && self.file != on_publisher.file
            && inherited_xids.iter().all(is_younger);
        let mut columns = on_publisher.columns.iter();
        is_rewritten || columns.any(|column| self.dropped_columns.contains(&column.number))
    }
}

/// The OIDs of the tables that may have been rewritten or truncated on the clone, or have lost a
/// column there. `present` is the publisher's inventory.
pub(super) async fn find_altered(
    clone: &Session,
    present: &Inventory,
    inherited_xids: &[u32],
) -> Result<Vec<u32>, Stop> {
    let members = present.members.iter().map(|member| (member.oid, member));
    let members: HashMap<u32, &Member> = members.collect();
    let oids = Vec::from_iter(members.keys().copied());
    let rows = clone.fetch_all(STORAGE, &[&oids]).await?;
    let altered = rows.iter().filter_map(|row| {
        let member = members.get(&row.get::<_, u32>(0))?;
        let storage = TableStorage {
            file: row.get(1),
            xid: row.get(2),
            dropped_columns: row.get(3),
        };
        storage
            .is_altered(member, inherited_xids)
            .then_some(member.oid)
    });
    Ok(altered.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rewrite_that_may_be_the_clones_own_counts() {
        let mut member = Member::default();
        (member.oid, member.file) = (7, 9);
        for (case, file, xid, inherited, expected) in [
            ("on the clone", 8, 101, &[100, 99][..], true),
            ("after a wraparound", 8, 5, &[u32::MAX], true),
            ("no commit is known", 8, 5, &[], true),
            ("on the publisher", 8, 100, &[100, 99], false),
            ("first file", 7, 101, &[], false),
            ("GRANT on the clone", 9, 101, &[100], false),
        ] {
            let storage = TableStorage {
                file,
                xid,
                dropped_columns: vec![2],
            };
            assert_eq!(storage.is_altered(&member, inherited), expected, "{case}");
        }
    }
}
