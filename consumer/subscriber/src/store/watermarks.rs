//! Reads and writes `walbraid.watermarks`, where lanes in dependency order publish their progress.
//!
//! A watermark is written after the commits that it reports, and a dependent transaction commits
//! after reading it. A crash therefore loses none of the three without losing those that follow.

use tokio_postgres::Statement;
use tokio_postgres::types::{PgLsn, ToSql};
use uuid::Uuid;
use walbraid_apply::engine::Watermark;
use walbraid_reader::error::Failure;
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::store::streams::Stream;

/// The table has few live rows and many dead ones, so only the index is reliably fast.
const PLANNER: &str = "SET enable_seqscan = off; SET enable_bitmapscan = off;
SET enable_sort = off; SET plan_cache_mode = force_generic_plan";

const REGISTER: &str = "
WITH owned AS (
    SELECT epoch FROM walbraid.lanes WHERE stream = $1 AND lane = $2 AND owner = $3
), replaced AS (
    DELETE FROM walbraid.watermarks_writer
    WHERE stream = $1 AND lane = $2 AND epoch < (SELECT epoch FROM owned)
), added AS (
    INSERT INTO walbraid.watermarks_writer (stream, lane, epoch, incarnation, lanes)
    SELECT $1, $2, epoch, $4, $5 FROM owned ON CONFLICT DO NOTHING
)
SELECT epoch FROM owned";

const PUBLISH: &str = "
UPDATE walbraid.watermarks_writer
SET step = step + 1, applied_lsn = $5, reached_lsn = $6, timeline = $7, waiting = $8
WHERE stream = $1 AND lane = $2 AND epoch = $3 AND step = $4";

const READ: &str = "
SELECT w.lanes, w.applied_lsn, w.reached_lsn, w.timeline, w.waiting
FROM unnest($3::int4[]) wanted (lane), LATERAL (
    SELECT * FROM walbraid.watermarks_writer
    WHERE stream = $1 AND lane = wanted.lane ORDER BY epoch DESC, step DESC LIMIT 1
) w
WHERE w.incarnation = $2";

/// What an engine publishes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishedWatermark {
    pub watermark: Watermark,
    /// The engine recently waited for another lane.
    pub waiting: bool,
}

/// The key of an engine's row. Each write increments `step`.
#[derive(Clone, Copy, Debug)]
pub struct RowKey {
    lane: i32,
    epoch: i64,
    pub step: i64,
}

/// The watermarks of one incarnation of a stream, on a session of their own.
pub struct WatermarkTable {
    sql: Sql,
    stream: String,
    incarnation: Uuid,
    publish: Statement,
    read: Statement,
}

impl WatermarkTable {
    pub async fn prepare(sql: Sql, stream: &Stream) -> Result<Self, Failure> {
        sql.batch_execute(PLANNER).await?;
        Ok(Self {
            publish: sql.prepare(PUBLISH).await?,
            read: sql.prepare(READ).await?,
            sql,
            stream: stream.name.clone(),
            incarnation: Uuid::from_bytes(stream.incarnation.0),
        })
    }

    pub fn is_of(&self, stream: &Stream) -> bool {
        self.incarnation.into_bytes() == stream.incarnation.0
    }

    /// Creates the row for a set of lanes, given as bits, in place of an earlier epoch's row.
    pub async fn register(&self, lanes: u64, owner: Uuid) -> Result<RowKey, Failure> {
        let (lane, lanes) = (lanes.trailing_zeros().cast_signed(), lanes.cast_signed());
        let values: [&(dyn ToSql + Sync); 5] =
            [&self.stream, &lane, &owner, &self.incarnation, &lanes];
        let row = self.sql.query_opt(REGISTER, &values).await?;
        let epoch = row.ok_or(Failure::Fenced)?.try_get(0)?;
        Ok(RowKey {
            lane,
            epoch,
            step: 0,
        })
    }

    /// Writes a row. Does nothing if a later epoch has replaced it.
    pub async fn publish(&self, key: RowKey, row: PublishedWatermark) -> Result<(), Failure> {
        let applied = PgLsn::from(row.watermark.applied.0);
        let reached = PgLsn::from(row.watermark.reached.0);
        let timeline = i64::from(row.watermark.timeline);
        let values: [&(dyn ToSql + Sync); 8] = [
            &self.stream,
            &key.lane,
            &key.epoch,
            &key.step,
            &applied,
            &reached,
            &timeline,
            &row.waiting,
        ];
        self.sql.execute(&self.publish, &values).await?;
        Ok(())
    }

    /// Reads the rows of these lanes, each with the set of lanes that it describes.
    pub async fn read(&self, lanes: &[i32]) -> Result<Vec<(u64, PublishedWatermark)>, Failure> {
        let mut found = Vec::with_capacity(lanes.len());
        if lanes.is_empty() {
            return Ok(found);
        }
        let values: [&(dyn ToSql + Sync); 3] = [&self.stream, &self.incarnation, &lanes];
        for row in self.sql.query(&self.read, &values).await? {
            let lsn = |column| {
                row.try_get::<usize, PgLsn>(column)
                    .map(|lsn| Lsn(lsn.into()))
            };
            let timeline = row.try_get::<_, i64>(3)?.try_into().unwrap_or_default();
            let published = PublishedWatermark {
                watermark: Watermark::new(lsn(1)?, lsn(2)?, timeline),
                waiting: row.try_get(4)?,
            };
            found.push((row.try_get::<_, i64>(0)?.cast_unsigned(), published));
        }
        Ok(found)
    }
}
