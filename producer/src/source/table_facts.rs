//! Reads the facts that an export needs from the publisher's catalog.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use walbraid_schemas::Table;
use walbraid_schemas::table::facts::{QUERY, TableFacts};
use walbraid_wire::{Error, Sql};

use crate::config::Publisher;
use crate::source::connect;

/// A commit is decoded before it becomes visible. With synchronous replication, it can also wait
/// for this producer, so the wait has a limit.
const VISIBILITY_WAIT: Duration = Duration::from_secs(1);
const VISIBILITY_POLL: Duration = Duration::from_millis(2);

/// A prepared transaction has no process, and stays invisible until its commit.
const IS_RUNNING: &str = "select exists (select from pg_locks where locktype = 'transactionid' \
    and transactionid::text = $1 and mode = 'ExclusiveLock' and pid is not null)";

/// Keeps one session, because each table's first change under a claim needs a query.
#[derive(Default)]
pub(crate) struct TableFactsReader {
    session: Option<Sql>,
}

impl TableFactsReader {
    /// The facts of a table, as of transaction `xid` or later.
    pub(crate) async fn read(
        &mut self,
        publisher: &Publisher,
        (oid, table): (u32, &Table),
        xid: u32,
    ) -> Result<TableFacts, Error> {
        loop {
            let (sql, is_new) = match self.session.take() {
                Some(sql) => (sql, false),
                None => (connect::sql(publisher).await?, true),
            };
            match read_after(&sql, (oid, table), xid).await {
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

async fn read_after(sql: &Sql, table: (u32, &Table), xid: u32) -> Result<TableFacts, Error> {
    let (deadline, xid) = (Instant::now() + VISIBILITY_WAIT, xid.to_string());
    while sql.query_one(IS_RUNNING, &[&xid]).await?.try_get(0)? && Instant::now() < deadline {
        tokio::time::sleep(VISIBILITY_POLL).await;
    }
    Ok(read_all(sql, &[table]).await?.pop().unwrap_or_default())
}

/// The facts of each table, given by OID and definition, without its unpublished columns.
pub(crate) async fn read_all(
    sql: &Sql,
    tables: &[(u32, &Table)],
) -> Result<Vec<TableFacts>, Error> {
    let oids = Vec::from_iter(tables.iter().map(|(oid, _)| *oid));
    let mut found = HashMap::<u32, TableFacts>::new();
    for row in sql.query(QUERY, &[&oids]).await? {
        let facts = serde_json::from_str(row.try_get(1)?);
        found.insert(row.try_get(0)?, facts.unwrap_or_default());
    }
    let published = |(oid, table): &(u32, &Table)| {
        let mut facts = found.get(oid).cloned().unwrap_or_default();
        facts.oid = *oid;
        let is_published = |name: &str| table.columns.iter().any(|column| column.name == name);
        facts.columns.retain(|column| is_published(&column.name));
        facts
    };
    Ok(tables.iter().map(published).collect())
}
