//! Decides whether a server replays the publisher's history.

use tokio_postgres::types::PgLsn;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_wire::replication::TimelineSwitch;
use walbraid_wire::{ConnectOptions, Connection, Error, Sql};

use super::classify_error;
use crate::config::Publisher;
use crate::error::ProducerFailure;
use crate::hints::BEGIN_ANEW;
use crate::metrics::RetryCause;
use crate::source::connect::{self, ServerInstance};
use crate::source::facts::DECODABLE_END;

/// The oldest major version that decodes on a standby.
const VERSION_MIN: u32 = 16;

const CHOOSE_ANOTHER: &str =
    "Set \"publisher.standby_url\" to the same database on a physical standby of the publisher.";

/// The facts of one server that the comparison needs.
#[derive(Clone, Debug)]
pub(crate) struct ServerIdentity {
    pub instance: ServerInstance,
    pub is_in_recovery: bool,
    /// On a standby, the timeline that is being replayed.
    pub timeline: u32,
    major: u32,
    system_identifier: i64,
    database: String,
    wal_end: Lsn,
    /// `None` if it was not read. Some providers refuse TIMELINE_HISTORY.
    history: Option<Vec<TimelineSwitch>>,
}

impl ServerIdentity {
    /// SQL does not show the timeline of a standby, so that is left at 0.
    async fn read(sql: &Sql) -> Result<Self, Error> {
        let select = format!(
            "select pg_postmaster_start_time(), pg_is_in_recovery(),
                    case when pg_is_in_recovery() then 0 else ('x' || left(
                        pg_walfile_name(pg_current_wal_flush_lsn()), 8))::bit(32)::int8 end,
                    (pg_control_system()).system_identifier, current_database()::text,
                    {DECODABLE_END}"
        );
        let row = sql.query_typed_one(&select, &[]).await?;
        Ok(Self {
            instance: ServerInstance {
                started_at: row.try_get(0)?,
            },
            is_in_recovery: row.try_get(1)?,
            timeline: row.try_get::<_, i64>(2)? as u32,
            major: sql.server_version().major,
            system_identifier: row.try_get(3)?,
            database: row.try_get(4)?,
            wal_end: Lsn(row.try_get::<_, PgLsn>(5)?.into()),
            history: None,
        })
    }

    /// Completes the timeline and its history, and closes the walsender.
    async fn read_history(&mut self, mut walsender: Connection) -> Result<(), Error> {
        self.timeline = walsender.identify_system().await?.timeline;
        self.history = match walsender.timeline_history(self.timeline).await {
            Ok(history) => Some(history),
            Err(error) if error.ends_session() || error.is_transient() => return Err(error),
            Err(_) => None,
        };
        walsender.close().await
    }
}

/// Returns the standby's identity, if it follows the publisher or has become the publisher.
pub(super) async fn verify(
    publisher: &Publisher,
    primary: &Sql,
    (options, standby): (&ConnectOptions, &Sql),
) -> Result<ServerIdentity, ProducerFailure> {
    // In this order, a standby that follows the primary is never ahead of it.
    let mut found = (ServerIdentity::read(standby).await).map_err(classify_error)?;
    let mut expected = ServerIdentity::read(primary).await?;
    judge_cluster(&expected, &found)?;
    if found.is_in_recovery {
        let connected = found.instance.connect_walsender(options).await;
        let read = found.read_history(connected.map_err(classify_error)?).await;
        read.map_err(classify_error)?;
        // Two promotions from one timeline can both take the next number.
        if found.timeline > 1 && found.timeline == expected.timeline {
            let walsender = connect::connect(publisher, None).await?;
            expected.read_history(walsender).await?;
        }
    }
    judge_history(&expected, &found)?;
    Ok(found)
}

fn judge_cluster(primary: &ServerIdentity, standby: &ServerIdentity) -> Result<(), Stop> {
    let refuse = |message: String| Stop::new(StopKind::Usage, message).hint(CHOOSE_ANOTHER);
    if standby.system_identifier != primary.system_identifier {
        let message = "standby belongs to another cluster than the publisher".to_owned();
        return Err(refuse(message).detail(format!(
            "Its system identifier is {}, and the publisher's is {}.",
            standby.system_identifier, primary.system_identifier
        )));
    }
    if standby.database != primary.database {
        return Err(refuse(format!(
            "standby's database \"{}\" is not the publisher's database \"{}\"",
            standby.database, primary.database
        )));
    }
    if standby.major < VERSION_MIN {
        let message = format!(
            "standby is PostgreSQL {}, too old for \"publisher.standby_url\"",
            standby.major
        );
        return Err(Stop::new(StopKind::Usage, message)
            .detail(format!(
                "This setting requires PostgreSQL {VERSION_MIN} or newer."
            ))
            .hint("Remove the setting."));
    }
    // A server on the first timeline has never been promoted.
    if !standby.is_in_recovery && standby.timeline == 1 {
        let message = "\"publisher.standby_url\" leads to a server that is not a standby";
        return Err(refuse(message.to_owned()));
    }
    Ok(())
}

fn judge_history(
    primary: &ServerIdentity,
    standby: &ServerIdentity,
) -> Result<(), ProducerFailure> {
    let diverged = |message: &str, remedy: &str| {
        let stop = Stop::new(StopKind::Timeline, message)
            .detail("Its WAL and its rows can differ from the publisher's, so it is not read.")
            .hint(format!(
                "{remedy} If the stream's slot is on the replaced standby, drop it there with \
                 pg_drop_replication_slot. {BEGIN_ANEW}"
            ));
        Err(ProducerFailure::Definite(stop))
    };
    if !standby.is_in_recovery {
        if standby.instance == primary.instance {
            return Ok(());
        }
        return diverged(
            "standby has been promoted, and is not the server that \"publisher.url\" leads to",
            "After a failover, make \"publisher.url\" lead to it. Otherwise, replace the standby.",
        );
    }
    if standby.timeline != primary.timeline {
        let message = format!(
            "standby is on timeline {}, and the publisher is on timeline {}",
            standby.timeline, primary.timeline
        );
        let stop = Stop::new(StopKind::ServerUnreachable, message).hint(
            "After a failover, this ends when the standby follows the new primary. If it lasts, \
             check the standby's log, and that \"publisher.url\" leads to its primary.",
        );
        return Err(ProducerFailure::Transient(RetryCause::Publisher, stop));
    }
    let histories = primary.history.as_ref().zip(standby.history.as_ref());
    if standby.wal_end > primary.wal_end || histories.is_some_and(|(one, other)| one != other) {
        return diverged(
            "standby has replayed WAL that the publisher does not have",
            "Make \"publisher.url\" lead to the standby's primary, or replace the standby.",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    fn fork_at(lsn: u64) -> Option<Vec<TimelineSwitch>> {
        Some(vec![TimelineSwitch {
            timeline: 1,
            switch_lsn: Lsn(lsn),
        }])
    }

    /// The kind of the error, and whether it is temporary.
    fn judge(change: impl FnOnce(&mut ServerIdentity)) -> Option<(StopKind, bool)> {
        let primary = ServerIdentity {
            instance: ServerInstance {
                started_at: SystemTime::UNIX_EPOCH,
            },
            is_in_recovery: false,
            timeline: 2,
            major: 16,
            system_identifier: 7,
            database: "shop".to_owned(),
            wal_end: Lsn(900),
            history: fork_at(100),
        };
        let mut standby = primary.clone();
        standby.is_in_recovery = true;
        standby.instance.started_at += Duration::from_secs(1);
        change(&mut standby);
        let judged = judge_cluster(&primary, &standby).map_err(ProducerFailure::from);
        let failure = judged.and(judge_history(&primary, &standby)).err()?;
        let is_temporary = failure.as_definite().is_none();
        Some((Stop::from(failure).kind, is_temporary))
    }

    #[test]
    fn only_a_server_with_the_publishers_history_is_read() {
        let usage = Some((StopKind::Usage, false));
        let diverged = Some((StopKind::Timeline, false));
        let waits = Some((StopKind::ServerUnreachable, true));
        assert_eq!(judge(|_| {}), None);
        assert_eq!(judge(|one| one.wal_end = Lsn(200)), None);
        assert_eq!(judge(|one| one.history = None), None);
        assert_eq!(judge(|one| one.system_identifier = 8), usage);
        assert_eq!(judge(|one| one.database.clear()), usage);
        assert_eq!(judge(|one| one.major = 15), usage);
        assert_eq!(judge(|one| one.timeline = 1), waits);
        assert_eq!(judge(|one| one.timeline = 3), waits);
        assert_eq!(judge(|one| one.history = fork_at(200)), diverged);
        assert_eq!(judge(|one| one.wal_end = Lsn(901)), diverged);
        assert_eq!(judge(|one| one.is_in_recovery = false), diverged);
        let become_publisher = |one: &mut ServerIdentity| {
            one.is_in_recovery = false;
            one.instance.started_at = SystemTime::UNIX_EPOCH;
        };
        assert_eq!(judge(become_publisher), None);
        let never_promoted = |one: &mut ServerIdentity| {
            become_publisher(one);
            one.timeline = 1;
        };
        assert_eq!(judge(never_promoted), usage);
    }
}
