//! Where a slot that nobody reads stands in the log, asked before a producer is started.
//!
//! The same look at the same records as a producer takes when it claims the lane (`pipeline`), so
//! that `setup` and `check` say what `produce` would refuse. Nothing is written, and the slot is
//! not taken: one that is read by a producer is that producer's to judge.

use walbraid_schemas::{Lsn, Stop};

use crate::config::Config;
use crate::error::{self, Failure};
use crate::log::last_claim::{self, Before};
use crate::log::reader::LaneReader;
use crate::log::tail;
use crate::metrics::Cause;
use crate::source::connect::{self, Timelines};
use crate::source::facts;
use crate::source::slot;

/// Why a producer would refuse slot and log, if it would. Fails when one of them cannot be asked.
pub async fn look(config: &Config) -> Result<Option<Stop>, Stop> {
    let reader = LaneReader::new(&config.kafka).map_err(error::once)?;
    let looked = compare(config, &reader).await;
    reader.close().await;
    match looked {
        Ok(()) => Ok(None),
        Err(Failure::Definite(stop)) => Ok(Some(stop)),
        Err(failure) => Err(error::once(failure)),
    }
}

async fn compare(config: &Config, reader: &LaneReader) -> Result<(), Failure> {
    let failed = |error: &walbraid_wire::Error| error::publisher(error);
    let name = &config.publisher.slot;
    let sql = connect::sql(&config.publisher)
        .await
        .map_err(|error| failed(&error))?;
    let is_primary = facts::refuse_stand_by(&sql).await;
    let found = slot::inspect(&sql, name).await;
    if let Err(error) = sql.close().await {
        tracing::debug!("session of the publisher ended: {error}");
    }
    is_primary.map_err(|stop| Failure::Transient {
        cause: Cause::Publisher,
        stop,
    })?;
    let found = found.map_err(|error| failed(&error))?;
    let database = config.publisher.connect.database();
    if let Some(stop) = slot::unfit(found.as_ref(), name, database) {
        return Err(stop.into());
    }
    let standing = found.map(|slot| (slot.active_pid, slot.confirmed_flush_lsn));
    let Some((None, Some(confirmed))) = standing else {
        return Ok(());
    };
    let before = last_claim::read(reader, config).await?;
    let mut connection = connect::connect(&config.publisher, None)
        .await
        .map_err(|error| failed(&error))?;
    let asked = connect::timelines(&mut connection).await;
    if let Err(error) = connection.close().await {
        tracing::debug!("replication connection ended: {error}");
    }
    let (identity, timelines) = asked.map_err(|error| failed(&error))?;
    if let Some(stop) = before.foreign(&identity.system_identifier, name) {
        return Err(stop.into());
    }
    meets(reader, &before, (name, confirmed), &timelines).await
}

/// Fails unless the log holds the place of a slot that is confirmed so far. Without a claim, whose
/// name it would have, the slot may simply be another one.
pub(crate) async fn meets(
    reader: &LaneReader,
    before: &Before,
    (name, confirmed): (&str, Lsn),
    timelines: &Timelines,
) -> Result<(), Failure> {
    let end = reader.offsets().await?.end;
    let scan = tail::scan(reader, before.incarnation, confirmed, end).await?;
    match (
        tail::previous_end_lsn(&scan, timelines, name),
        &before.claim,
    ) {
        (Ok(_), _) => Ok(()),
        (Err(stop), None) => Err(slot::or_another(stop).into()),
        (Err(stop), Some(_)) => Err(stop.into()),
    }
}
