//! Subtransactions that were rolled back without a word.
//!
//! Owns the question which subtransactions of a complete transaction do not hold, asked of the
//! publisher where the transaction came in blocks.
//!
//! A walsender tells of a rollback only what it remembers to have sent, and it forgets a
//! subtransaction that went through its disk with more than 4,096 changes; each piece of a value
//! that is stored apart counts as one, so that a single row is enough. (Seen on 14, 17 and 18,
//! where a subscription of PostgreSQL's own keeps such a row.)
//!
//! What is still in progress is taken to hold: the transaction is prepared, or its COMMIT waits for
//! a stand-by. One that was rolled back is known as such at once. The publisher knows of each,
//! however old: the slot's `catalog_xmin` is not above any transaction that is not confirmed, and
//! the commit log is kept as far back.

use std::collections::HashSet;
use std::time::Duration;

use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{Error, Sql, SqlState};

use crate::config::Publisher;
use crate::error::{self, ProducerFailure};
use crate::metrics::RetryCause;
use crate::source::connect::{self, ServerInstance};
use crate::source::facts;

/// Those that neither hold nor are in progress, and whether that is known. The publisher wants an
/// xid with its epoch: of those that have the 32 bits, the one next to the newest xid.
const ROLLED_BACK: &str = "\
select x.xid, s.status is not null
  from (select pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())
               ::pg_catalog.text::pg_catalog.int8) n (newest)
 cross join pg_catalog.unnest($1::pg_catalog.int8[]) x (xid)
 cross join lateral pg_catalog.pg_xact_status(
       (n.newest + ((x.xid - n.newest + 2147483648) & 4294967295) - 2147483648)
       ::pg_catalog.text::pg_catalog.xid8) s (status)
 where s.status is null or s.status = 'aborted'";

/// How often a connection is asked for where all are in use.
const FREE_POLL: Duration = Duration::from_millis(500);

async fn connected(settings: &Publisher) -> Result<Sql, Error> {
    let mut told = false;
    loop {
        match connect::sql(settings).await {
            Err(error) if error.sqlstate() == Some(SqlState::TOO_MANY_CONNECTIONS) => {
                if !told {
                    tracing::warn!(
                        event = "savepoint_check_delayed",
                        "waiting for a connection to the publisher, to check which savepoints \
                         of a transaction were rolled back: {error}"
                    );
                }
                told = true;
                tokio::time::sleep(FREE_POLL).await;
            }
            connected => return connected,
        }
    }
}

/// Those of `subtransactions` that were rolled back.
///
/// During a failover the address may lead to another server, which does not know: the one that
/// answers must be `server`. Whatever keeps the publisher from answering ends
/// the claim: the next one meets it anew, and names what does not pass. Only a connection that is
/// not free is waited for: the next claim would need one as well.
pub(crate) async fn among(
    settings: &Publisher,
    server: ServerInstance,
    subtransactions: &[u32],
) -> Result<HashSet<u32>, ProducerFailure> {
    let xids: Vec<i64> = subtransactions.iter().copied().map(i64::from).collect();
    let told = error::stop;
    let asking = async {
        let sql = connected(settings).await.map_err(|error| told(&error))?;
        facts::refuse_stand_by(&sql).await?;
        let found = ServerInstance::read(&sql).await;
        if found.map_err(|error| told(&error))? != server {
            let message = "publisher's address leads to a different server than the replication \
                 connection";
            return Err(Stop::new(StopKind::ServerUnreachable, message));
        }
        let rows = sql.query(ROLLED_BACK, &[&xids]).await;
        let rows = rows.map_err(|error| told(&error.into()))?;
        let read = |row: &tokio_postgres::Row| Ok((row.try_get(0)?, row.try_get(1)?));
        let found: Result<Vec<(i64, bool)>, Error> = rows.iter().map(read).collect();
        found.map_err(|error| told(&error))
    };
    let temporary = |stop| ProducerFailure::Transient(RetryCause::Publisher, stop);
    let found = asking.await.map_err(temporary)?;
    if let Some((xid, _)) = found.iter().find(|(_, is_known)| !is_known) {
        let message = format!("publisher does not know whether subtransaction {xid} was committed");
        let stop = Stop::new(StopKind::Undecodable, message)
            .detail("Its transaction was streamed, and its rows may have been rolled back.")
            .hint(
                "Set \"publisher.streaming\" to \"off\", so that the transaction is sent at \
                 commit.",
            );
        return Err(stop.into());
    }
    let rolled_back = found.into_iter().map(|(xid, _)| xid as u32);
    Ok(rolled_back.collect())
}
