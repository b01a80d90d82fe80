//! How transactions are distributed over the lanes, and how the lanes depend on each other.

use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use walbraid_apply::engine::Engine;
use walbraid_apply::worker::Peers;
use walbraid_reader::error::Failure;

use super::Explained;

/// Transactions that depended on other lanes for one reason.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct CrossLaneWait {
    /// `schema.table`, if one table causes it.
    pub table: Option<String>,
    /// The kind of dependency.
    pub cause: String,
    /// Transactions with this dependency, whether or not they had to wait.
    pub transactions: u64,
    /// How often it left a lane with nothing to apply.
    pub waits: u64,
    /// The total length of those waits.
    pub waited_ms: u64,
}

/// Transactions that went to a lane because of their first row in a table.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Routed {
    /// The lane.
    pub lane: u32,
    /// `schema.table`.
    pub table: String,
    /// Their number.
    pub transactions: u64,
}

/// A table that is slow to apply.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct SlowTable {
    /// `schema.table`, of the subscriber.
    pub table: String,
    /// The average time for a change, in its slowest kind of statement.
    pub change_us: u64,
    /// The likely cause.
    pub cause: String,
    /// Advice on making the table faster.
    pub remedy: String,
}

/// One engine's counts about lanes.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct LaneCounts {
    /// Dependencies on other lanes.
    pub waits: Vec<CrossLaneWait>,
    /// The tables that selected each of the engine's lanes.
    pub routed: Vec<Routed>,
    /// The tables that are slow to apply, the slowest first.
    #[serde(default)]
    pub slow_tables: Vec<SlowTable>,
}

/// A lane's part of the stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LaneShare {
    /// The lane.
    pub lane: u32,
    /// The lowest lane of its engine. That lane has the engine's counts.
    pub engine: u32,
    /// Transactions applied since setup.
    pub transactions: u64,
    /// Empty unless `lane` is `engine`.
    pub counts: LaneCounts,
}

/// The value of `walbraid.explained.tally`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Statistics {
    #[serde(flatten)]
    explained: Explained,
    lanes: LaneCounts,
}

impl Statistics {
    /// Reads the engine's counts, and the workers' slow tables.
    pub fn of(engine: &Engine, workers: &Peers) -> Self {
        let slow_tables = workers.list_slow_tables().into_iter().map(|one| SlowTable {
            table: one.table,
            change_us: one.change_us,
            cause: one.cause.unwrap_or("other").to_owned(),
            remedy: one.remedy,
        });
        let waits = engine
            .lane_waits()
            .iter()
            .map(|(reason, count)| CrossLaneWait {
                table: reason.table.as_deref().map(str::to_owned),
                cause: reason.cause.to_owned(),
                transactions: count.transactions,
                waits: count.waits,
                waited_ms: count.waited_ms,
            });
        let routed = engine.routed().iter().map(|((lane, table), count)| Routed {
            lane: *lane,
            table: table.to_string(),
            transactions: *count,
        });
        Self {
            explained: Explained::of(engine),
            lanes: LaneCounts {
                waits: waits.collect(),
                routed: routed.collect(),
                slow_tables: slow_tables.collect(),
            },
        }
    }
}

/// Reads each lane's part of a stream, in the order of the lanes.
pub async fn read_shares(client: &Client, stream: &str) -> Result<Vec<LaneShare>, Failure> {
    let sql = "SELECT l.lane, coalesce(l.bundle, l.lane), \
                      l.transactions_applied, e.tally ->> 'lanes' \
               FROM walbraid.lanes l LEFT JOIN walbraid.explained e ON e.lane_id = l.id \
               WHERE l.stream = $1 ORDER BY l.lane";
    let mut shares = Vec::new();
    for row in client.query(sql, &[&stream]).await? {
        let (lane, engine): (i32, i32) = (row.try_get(0)?, row.try_get(1)?);
        let counts = row
            .try_get::<_, Option<&str>>(3)?
            .filter(|_| lane == engine);
        let counts = counts.and_then(|text| serde_json::from_str(text).ok());
        shares.push(LaneShare {
            lane: lane.unsigned_abs(),
            engine: engine.unsigned_abs(),
            transactions: row.try_get::<_, i64>(2)?.unsigned_abs(),
            counts: counts.unwrap_or_default(),
        });
    }
    Ok(shares)
}
