//! Reads the facts that an export needs from the publisher's catalog.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use walbraid_schemas::table::facts::{QUERY, TableFacts};
use walbraid_schemas::{Table, xid};
use walbraid_wire::{Error, Sql};

use crate::config::Publisher;
use crate::source::connect;

/// A commit is decoded before it becomes visible. With synchronous replication, it can also wait
/// for this producer, so the wait has a limit.
const VISIBILITY_WAIT: Duration = Duration::from_secs(1);
const VISIBILITY_POLL: Duration = Duration::from_millis(2);

/// How many tables are read together, and how many results are kept.
const READ_TABLES_MAX: usize = 128;
const RECENT_TABLES_MAX: usize = 4_096;
/// How long a result is used. Transaction ids cannot wrap around in that time.
const RECENT_TIME: Duration = Duration::from_secs(60);

/// A prepared transaction has no process, and stays invisible until its commit.
const VISIBILITY: &str = "select exists (select from pg_locks where locktype = 'transactionid' \
    and transactionid::text = $1 and mode = 'ExclusiveLock' and pid is not null) as is_running, \
    pg_snapshot_xmin(pg_current_snapshot())::xid::text::oid as oldest_xid";

/// Keeps one session, and its recent results, which serve all transactions that had ended by then.
#[derive(Default)]
pub(crate) struct TableFactsReader {
    session: Option<Sql>,
    /// By OID.
    recent: HashMap<u32, RecentFacts>,
}

struct RecentFacts {
    facts: TableFacts,
    /// Every older transaction had ended when the facts were read.
    oldest_xid: u32,
    read_at: Instant,
}

impl RecentFacts {
    fn covers(&self, xid: u32) -> bool {
        xid::precedes(xid, self.oldest_xid) && self.read_at.elapsed() < RECENT_TIME
    }
}

impl TableFactsReader {
    /// The facts of a table, as of transaction `xid` or later. A query also reads those of the
    /// `upcoming` tables.
    pub(crate) async fn read(
        &mut self,
        publisher: &Publisher,
        (oid, table): (u32, &Table),
        xid: u32,
        upcoming: &[u32],
    ) -> Result<TableFacts, Error> {
        if !self.recent.get(&oid).is_some_and(|one| one.covers(xid)) {
            let oids = self.choose_tables(oid, upcoming);
            let read = self.query(publisher, &oids, xid).await?;
            self.recent.extend(read);
        }
        let found = self.recent.get(&oid).map(|one| &one.facts);
        Ok(keep_published(found, oid, table))
    }

    /// Like [`Self::read`], if the table exists and no query is needed.
    pub(crate) fn find_recent(&self, oid: u32, table: &Table, xid: u32) -> Option<TableFacts> {
        let recent = self
            .recent
            .get(&oid)
            .filter(|one| one.facts.is_known && one.covers(xid))?;
        Some(keep_published(Some(&recent.facts), oid, table))
    }

    /// The session that reads the facts.
    pub(crate) async fn open_session(&mut self, publisher: &Publisher) -> Result<&Sql, Error> {
        let sql = match self.session.take() {
            Some(sql) if !sql.is_closed() => sql,
            _ => connect::sql(publisher).await?,
        };
        Ok(self.session.insert(sql))
    }

    /// Drops old results, and lists `oid` with the next tables that have none.
    fn choose_tables(&mut self, oid: u32, upcoming: &[u32]) -> Vec<u32> {
        let has_room = self.recent.len() < RECENT_TABLES_MAX;
        let now = Instant::now();
        self.recent
            .retain(|_, one| has_room && now < one.read_at + RECENT_TIME);
        let others = upcoming.iter().copied();
        let unread = others.filter(|other| *other != oid && !self.recent.contains_key(other));
        std::iter::once(oid)
            .chain(unread)
            .take(READ_TABLES_MAX)
            .collect()
    }

    async fn query(
        &mut self,
        publisher: &Publisher,
        oids: &[u32],
        xid: u32,
    ) -> Result<HashMap<u32, RecentFacts>, Error> {
        loop {
            let (sql, is_new) = match self.session.take() {
                Some(sql) => (sql, false),
                None => (connect::sql(publisher).await?, true),
            };
            match read_after(&sql, oids, xid).await {
                Ok(facts) => {
                    self.session = Some(sql);
                    return Ok(facts);
                }
                Err(error) if is_new => return Err(error),
                // The server may have closed the idle session.
                Err(_) => {}
            }
        }
    }
}

async fn read_after(sql: &Sql, oids: &[u32], xid: u32) -> Result<HashMap<u32, RecentFacts>, Error> {
    let read_at = Instant::now();
    let xid = xid.to_string();
    let oldest_xid: u32 = loop {
        let row = sql.query_one(VISIBILITY, &[&xid]).await?;
        let is_running: bool = row.try_get("is_running")?;
        if !is_running || read_at.elapsed() >= VISIBILITY_WAIT {
            break row.try_get("oldest_xid")?;
        }
        tokio::time::sleep(VISIBILITY_POLL).await;
    };
    let mut read = HashMap::new();
    for (oid, facts) in query_facts(sql, oids).await? {
        let recent = RecentFacts {
            facts,
            oldest_xid,
            read_at,
        };
        read.insert(oid, recent);
    }
    Ok(read)
}

/// The facts of each table, given by OID and definition, without its unpublished columns.
pub(crate) async fn read_all(
    sql: &Sql,
    tables: &[(u32, &Table)],
) -> Result<Vec<TableFacts>, Error> {
    let oids = Vec::from_iter(tables.iter().map(|(oid, _)| *oid));
    let found = query_facts(sql, &oids).await?;
    let published = |(oid, table): &(u32, &Table)| keep_published(found.get(oid), *oid, table);
    Ok(tables.iter().map(published).collect())
}

async fn query_facts(sql: &Sql, oids: &[u32]) -> Result<HashMap<u32, TableFacts>, Error> {
    let mut found = HashMap::<u32, TableFacts>::new();
    for row in sql.query(QUERY, &[&oids]).await? {
        let mut facts: TableFacts = serde_json::from_str(row.try_get(1)?).unwrap_or_default();
        let generated = facts
            .columns
            .iter()
            .filter(|one| !one.generated_from.is_empty());
        facts.derivations = generated
            .map(|one| (one.name.clone(), one.generated_from.clone()))
            .collect();
        // Those versions publish no generated column.
        if sql.server_version().major < 18 {
            facts.may_publish_generated = false;
            for column in &mut facts.columns {
                column.generated_from.clear();
            }
        }
        found.insert(row.try_get(0)?, facts);
    }
    Ok(found)
}

fn keep_published(found: Option<&TableFacts>, oid: u32, table: &Table) -> TableFacts {
    let mut facts = found.cloned().unwrap_or_default();
    facts.oid = oid;
    let is_published = |name: &str| table.columns.iter().any(|column| column.name == name);
    facts.has_other_columns =
        facts.may_publish_generated && facts.columns.iter().any(|one| !is_published(&one.name));
    // A published column without facts may be a generated one that was renamed or dropped since.
    let lacks_column = table
        .columns
        .iter()
        .any(|one| facts.find_column(&one.name).is_none());
    facts
        .columns
        .retain(|one| is_published(&one.name) || lacks_column && !one.generated_from.is_empty());
    if !facts.may_publish_generated {
        facts.dropped_numbers.clear();
        facts.doubtful_numbers.clear();
    }
    facts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_facts_serve_only_transactions_that_had_ended() {
        let recent = RecentFacts {
            facts: TableFacts::default(),
            oldest_xid: 10,
            read_at: Instant::now(),
        };
        let covered = [u32::MAX, 9, 10, 11].map(|xid| recent.covers(xid));
        assert_eq!(covered, [true, true, false, false]);
    }
}
