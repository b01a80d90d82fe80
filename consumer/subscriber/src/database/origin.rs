//! Replication origins of a lane: their names, their making, and what they are for.
//!
//! An apply session holds an origin of its own, so that what it writes is marked as coming from
//! elsewhere (a publication with `origin = none` leaves it out), commits carry the publisher's
//! commit time, and the subscriber can be asked what it has flushed (`flusher`).
//!
//! The lane's *progress* is not read from origins but from `walbraid.progress`, a row that each
//! target transaction adds. Tried on 14 to 18: on 16, 17 and 18 a transaction that *aborts* after
//! `pg_replication_origin_xact_setup` moves its origin too, if it had an xid, by ROLLBACK and by
//! the end of its session alike; and between the setup and the end of COMMIT there is always room
//! for an end of the session. Progress read from such an origin would step over the transaction
//! that failed. (The server's own apply worker resets the origin before it aborts; SQL cannot.)
//!
//! Invariants:
//! - Origins are known in the whole cluster, so a name holds the database's oid, the stream, its
//!   incarnation, the lane and the worker.
//! - The cluster has few places for origins, which others need, and an origin has its place until
//!   it is dropped. An owner drops those of workers that it does not begin with, after the
//!   take-over has made the lane's progress durable; a worker that leaves drops its own, once all
//!   that it committed is flushed. Who joins later makes his anew.
//! - `setup` creates the anchor in the same commit as the stream's row. If the row exists without
//!   it, this database is a restored dump of the one that was set up, and its tables may not match
//!   its progress. That is an error, never a start from zero.
//! - The anchor is stored in the row of lane 0, and also as an origin if the role may create one
//!   (`privileges`). Either is accepted. Only the row survives `pg_upgrade`.
//! - The row holds the OIDs of the database and of its table, which a restore into the same cluster
//!   changes. In another cluster they can repeat, so there an `xmin` must match too, as it must if
//!   the system identifier is unknown. The anchor of an earlier release has no `xmin`.

pub mod privileges;

use std::time::Duration;

use tokio_postgres::Client;
use tokio_postgres::types::Type;
use uuid::Uuid;
use walbraid_reader::error::{Cause, Failure, in_time};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::sql::quote::literal;
use walbraid_schemas::{Incarnation, RECREATE_STREAM};
use walbraid_wire::Connection;

use self::privileges::OriginPrivileges;

/// How often the drop of an origin is tried that is in use, and the pause between two tries.
const DROP_TRIES: u32 = 20;
const DROP_PAUSE_MS: u64 = 20;

/// First half of the advisory lock that reserves origin 0 ("wo"); the second is a lane's row id.
const RESERVATION_CLASS: u32 = 0x776f_0000;

/// The value of `walbraid.lanes.anchor` for the anchor named `$1`.
const ROW_ANCHOR: &str = "$1::text || '_' || tableoid::text";

/// The values of `anchor_system_identifier` and `anchor_xmin`.
const SYSTEM_IDENTIFIER: &str = "walbraid.read_system_identifier()";
const VERSION_XMIN: &str = "(SELECT xmin::text::int8 FROM walbraid.version)";

/// Whether the origin with this name belongs to the stream with this incarnation.
pub fn is_of_incarnation(name: &str, incarnation: Incarnation) -> bool {
    name.contains(&format!("_{incarnation}_"))
}

/// What an origin's name is made of, but for the worker.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LaneOrigins {
    database_oid: u32,
    stream: String,
    incarnation: Uuid,
    lane: u32,
}

impl LaneOrigins {
    /// The origins of one lane of a stream in the database with this oid.
    pub fn new(database_oid: u32, stream: &str, incarnation: Uuid, lane: u32) -> Self {
        Self {
            database_oid,
            stream: stream.to_owned(),
            incarnation,
            lane,
        }
    }

    /// The name of the lane's anchor.
    pub fn anchor(&self) -> String {
        format!("{}anchor", self.prefix())
    }

    /// The name of a worker's origin.
    pub fn worker(&self, worker: u32) -> String {
        format!("{}{worker}", self.prefix())
    }

    /// The name of the origin under which table copies are loaded.
    pub fn loader(&self) -> String {
        format!("{}copy", self.prefix())
    }

    /// The name of the origin under which schema changes are applied.
    pub fn schema_changes(&self) -> String {
        format!("{}ddl", self.prefix())
    }

    /// The name of the origin under which indexes are built beside the stream.
    pub fn index_builds(&self) -> String {
        format!("{}index", self.prefix())
    }

    /// Reserves the lowest-numbered free origin until the session ends. All engines of a stream use
    /// the origins of lane 0, so a rebalance leaves none behind.
    pub async fn reserve(
        &self,
        connection: &mut Connection,
        lane_id: i32,
    ) -> Result<String, Failure> {
        let mut number = 0;
        loop {
            let class = RESERVATION_CLASS + number;
            let sql = format!("SELECT 1 WHERE pg_catalog.pg_try_advisory_lock({class}, {lane_id})");
            if !connection.simple_query(&sql).await?.is_empty() {
                return Ok(self.worker(number));
            }
            number += 1;
        }
    }

    fn prefix(&self) -> String {
        let Self {
            database_oid,
            stream,
            incarnation,
            lane,
        } = self;
        format!("walbraid_{database_oid}_{stream}_{incarnation}_{lane}_")
    }

    /// Makes the anchor; inside the transaction that writes the stream's row.
    pub(crate) async fn create_anchor(&self, client: &Client) -> Result<(), Failure> {
        if OriginPrivileges::read(client).await?.are_sufficient() {
            client.batch_execute(&create_sql(&self.anchor())).await?;
        }
        self.store_anchor(client).await
    }

    async fn store_anchor(&self, client: &Client) -> Result<(), Failure> {
        let sql = format!(
            "UPDATE walbraid.lanes SET anchor = {ROW_ANCHOR},
                 anchor_system_identifier = {SYSTEM_IDENTIFIER}, anchor_xmin = {VERSION_XMIN}
             WHERE stream = $2 AND lane = $3::int8"
        );
        let lane = i64::from(self.lane);
        client
            .execute(&sql, &[&self.anchor(), &self.stream, &lane])
            .await?;
        Ok(())
    }

    /// Fails unless the anchor is there.
    pub async fn require_anchor(&self, client: &Client) -> Result<(), Failure> {
        let sql = format!(
            "SELECT EXISTS (SELECT FROM pg_catalog.pg_replication_origin WHERE roname = $1)
                 OR EXISTS (
                     SELECT FROM walbraid.lanes WHERE anchor = {ROW_ANCHOR}
                         AND (anchor_system_identifier = {SYSTEM_IDENTIFIER}
                              OR anchor_xmin = {VERSION_XMIN} OR anchor_xmin IS NULL))"
        );
        let row = client
            .query_typed_one(&sql, &[(&self.to_first_lane().anchor(), Type::TEXT)])
            .await?;
        if row.try_get(0)? {
            Ok(())
        } else {
            Err(Failure::Definite(self.lost()))
        }
    }

    /// Brings the stored anchor up to date, once [`Self::require_anchor`] has passed.
    ///
    /// `pg_upgrade` loses the origin and time of every commit. After one, this fails if the stream
    /// `needs_commit_history`.
    pub async fn renew_anchor(
        &self,
        client: &Client,
        needs_commit_history: bool,
    ) -> Result<(), Failure> {
        let sql = format!(
            "SELECT (anchor_system_identifier <> {SYSTEM_IDENTIFIER}) IS TRUE,
                 (anchor, anchor_system_identifier, anchor_xmin)
                     IS DISTINCT FROM ({ROW_ANCHOR}, {SYSTEM_IDENTIFIER}, {VERSION_XMIN})
             FROM walbraid.lanes WHERE stream = $2 AND lane = 0"
        );
        let (first, stream) = (self.to_first_lane(), self.stream.as_str());
        let anchor = first.anchor();
        let found = client
            .query_typed_opt(&sql, &[(&anchor, Type::TEXT), (&stream, Type::TEXT)])
            .await?;
        let row = found.ok_or(Failure::Fenced)?;
        let (is_upgraded, is_outdated): (bool, bool) = (row.try_get(0)?, row.try_get(1)?);
        if is_upgraded && needs_commit_history {
            return Err(Failure::Definite(self.describe_lost_history()));
        }
        if is_outdated {
            first.store_anchor(client).await?;
        }
        if is_upgraded {
            tracing::info!(
                event = "subscriber_upgraded",
                stream,
                "the subscriber was upgraded; the stream continues from its position"
            );
        }
        Ok(())
    }

    /// The anchor of lane 0 identifies the database for all lanes.
    fn to_first_lane(&self) -> Self {
        Self {
            lane: 0,
            ..self.clone()
        }
    }

    /// Drops every origin of the lane; inside the transaction that removes the stream's row.
    /// If the role may not drop them, they are left with a warning.
    pub async fn drop_all(&self, client: &Client) -> Result<u64, Failure> {
        let may_drop = "SELECT pg_catalog.has_function_privilege(\
                            'pg_catalog.pg_replication_origin_drop(text)', 'EXECUTE')";
        if !client
            .query_one(may_drop, &[])
            .await?
            .try_get::<_, bool>(0)?
        {
            for origin in self.names(client).await? {
                tracing::warn!(
                    event = "origin_not_dropped",
                    origin,
                    "this role may not drop the replication origin; call \
                     pg_replication_origin_drop as a superuser"
                );
            }
            return Ok(0);
        }
        let sql = "SELECT pg_catalog.pg_replication_origin_drop(roname) \
                   FROM pg_catalog.pg_replication_origin \
                   WHERE pg_catalog.starts_with(roname, $1)";
        Ok(client
            .query_typed(sql, &[(&self.prefix(), Type::TEXT)])
            .await?
            .len() as u64)
    }

    /// Drops the origins of workers that this owner of the lane does not begin with. Nobody else
    /// can take them: whoever takes the lane ends this session first. The subscriber may leave each
    /// question without an answer for `limit`.
    pub async fn drop_beyond(
        &self,
        client: &Client,
        workers: usize,
        limit: Option<Duration>,
    ) -> Result<(), Failure> {
        for name in in_time(limit, self.names(client)).await? {
            if self.number(&name).is_some_and(|number| number >= workers) {
                in_time(limit, drop_unused(client, &name)).await?;
            }
        }
        Ok(())
    }

    /// The lane's origins that exist.
    async fn names(&self, client: &Client) -> Result<Vec<String>, Failure> {
        let sql = "SELECT roname FROM pg_catalog.pg_replication_origin \
                   WHERE pg_catalog.starts_with(roname, $1)";
        let rows = client
            .query_typed(sql, &[(&self.prefix(), Type::TEXT)])
            .await?;
        rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
    }

    /// The worker whose origin has this name.
    fn number(&self, name: &str) -> Option<usize> {
        name.strip_prefix(&self.prefix())?.parse().ok()
    }

    fn lost(&self) -> Stop {
        let Self { stream, lane, .. } = self;
        Stop::new(
            StopKind::NotSetUp,
            format!("progress of stream \"{stream}\" lane {lane} is not known"),
        )
        .detail(format!(
            "This is not the database that was set up: anchor \"{}\" does not exist.",
            self.anchor()
        ))
        .hint(format!(
            "A dump and restore loses the anchor. {RECREATE_STREAM}"
        ))
    }

    fn describe_lost_history(&self) -> Stop {
        let stream = &self.stream;
        Stop::new(
            StopKind::NotSetUp,
            format!("stream \"{stream}\" cannot detect conflicts after the subscriber's upgrade"),
        )
        .detail(
            "The settings in [conflicts] need the origin and commit time of each row, and \
             pg_upgrade has lost them. The publisher's changes would overwrite the existing \
             rows, even if the subscriber's version should win.",
        )
        .hint(format!(
            "See \"walbraid help recovery upgraded-subscriber\". To accept the loss, restart the \
             consumer after running this on the subscriber: UPDATE walbraid.lanes SET \
             anchor_system_identifier = NULL WHERE stream = {}",
            literal(stream)
        ))
    }
}

/// A session that was just ended holds its origin for a moment. One that goes on being held is left
/// to the next owner.
async fn drop_unused(client: &Client, name: &str) -> Result<(), Failure> {
    let sql = "SELECT pg_catalog.pg_replication_origin_drop($1)";
    for _ in 0..DROP_TRIES {
        match client.execute(sql, &[&name]).await.map_err(Failure::from) {
            Ok(_) => break,
            Err(Failure::Transient(held)) if held.cause == Cause::OriginInUse => {
                tokio::time::sleep(Duration::from_millis(DROP_PAUSE_MS)).await;
            }
            Err(other) => return Err(other),
        }
    }
    Ok(())
}

/// Makes the origin of that name when it is not there.
pub fn create_sql(name: &str) -> String {
    let name = name.replace('\'', "''");
    format!(
        "SELECT pg_catalog.pg_replication_origin_create('{name}') \
         WHERE pg_catalog.pg_replication_origin_oid('{name}') IS NULL"
    )
}

/// The SQL that makes the session write under this origin.
pub fn take_sql(name: &str) -> String {
    let name = literal(name);
    format!("SELECT pg_catalog.pg_replication_origin_session_setup({name})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_databases_streams_incarnations_lanes_and_workers_apart() {
        let incarnation = Uuid::from_bytes([7; 16]);
        let origins = LaneOrigins::new(16384, "shop", incarnation, 0);
        assert_eq!(
            origins.worker(3),
            "walbraid_16384_shop_07070707-0707-0707-0707-070707070707_0_3"
        );
        assert_eq!(
            origins.anchor(),
            "walbraid_16384_shop_07070707-0707-0707-0707-070707070707_0_anchor"
        );
        assert_eq!(origins.number(&origins.worker(12)), Some(12));
        assert_eq!(origins.number(&origins.anchor()), None);
    }
}
