//! The record of an unfinished cutover, in the stream's row, and its lock.
//!
//! Invariants: the phase changes only by a compare-and-set of the attempt that began it. Every
//! write is one synchronous commit. A decided switch's record goes only with the stream.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use tokio_postgres::types::{PgLsn, ToSql, Type};
use tokio_postgres::{Client, Row};
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::store::promotions::{LOCK_CLASS, try_lock};
use crate::store::streams;

/// The session of a killed command can keep the lock for a moment.
const LOCK_PATIENCE: Duration = Duration::from_secs(3);
const LOCK_POLL: Duration = Duration::from_millis(50);

/// An expression that makes the commit of its statement synchronous.
const DURABLY: &str = "set_config('synchronous_commit', 'on', true)";

/// An expression for the server's timeline, which every failover changes. NULL on a standby.
const TIMELINE: &str = "CASE WHEN NOT pg_is_in_recovery()
    THEN ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int8 END";

const READ: &str = "
SELECT r.*, EXISTS (
    SELECT FROM pg_locks
    WHERE locktype = 'advisory' AND granted AND pid <> pg_backend_pid() AND objsubid = 2
        AND classid = $2::int4::oid AND objid = hashtext($1)::oid
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
    ) AS is_running, (r.switch_timeline <> {timeline}) IS TRUE AS has_failed_over
FROM walbraid.streams r WHERE r.stream = $1 AND r.switch_phase IS NOT NULL";

/// How far a switch has come.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum SwitchPhase {
    /// The clients use the publisher. Parts of the reverse stream may exist.
    Preparing,
    /// The clients may be paused, and the publisher may be closed.
    Pausing,
    /// The same, but this attempt can no longer be decided.
    Abandoning,
    /// The point of no return has passed. The clients may still be paused.
    Decided,
    /// The clients use the subscriber.
    Resumed,
}

impl SwitchPhase {
    /// The stored name, which is also that in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Preparing => "preparing",
            Self::Pausing => "pausing",
            Self::Abandoning => "abandoning",
            Self::Decided => "decided",
            Self::Resumed => "resumed",
        }
    }

    fn parse(name: &str) -> Result<Self, Failure> {
        let known = [
            Self::Preparing,
            Self::Pausing,
            Self::Abandoning,
            Self::Decided,
            Self::Resumed,
        ];
        let found = known.into_iter().find(|phase| phase.name() == name);
        found.ok_or_else(|| {
            let message = format!("a switch is in the unknown phase \"{name}\"");
            let stop = Stop::new(StopKind::Usage, message);
            Failure::Definite(stop.hint("Use the walbraid version that began the switch."))
        })
    }

    /// Whether the clients must never return to the publisher.
    pub fn is_decided(self) -> bool {
        self >= Self::Decided
    }

    /// Whether clients may be waiting for the resume command.
    pub fn may_be_paused(self) -> bool {
        (Self::Pausing..=Self::Decided).contains(&self)
    }
}

/// The options with which a switch began.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SwitchChoices {
    /// Whether `--switch` was given. Otherwise a person moves the clients.
    pub has_commands: bool,
    /// Whether the rows are compared.
    pub verify: bool,
    /// The absolute path of the reverse stream's configuration, if `--reverse` was given.
    pub reverse_file: Option<String>,
    /// With `reverse_file`, the absolute path of the stream's own configuration, if that is a file.
    pub config_file: Option<String>,
    /// The values of `--accept`.
    pub accepted: Vec<String>,
    /// The absolute paths that `--move-export` named.
    pub export_files: Vec<String>,
}

/// One attempt to switch. A process that has lost its lock cannot change a later attempt's record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SwitchAttempt {
    stream: String,
    id: Uuid,
}

/// An unfinished switch.
#[derive(Clone, Debug)]
pub struct SwitchRecord {
    pub attempt: SwitchAttempt,
    pub phase: SwitchPhase,
    /// When the phase began, by the subscriber's clock.
    pub since: SystemTime,
    pub choices: SwitchChoices,
    /// The publisher's position up to which the stream was drained, once the switch is decided.
    pub drained_lsn: Option<Lsn>,
    /// The subscriber's position at which the reverse stream starts.
    pub reverse_start: Option<Lsn>,
    /// Whether another session has the lock.
    pub is_running: bool,
    /// Whether the subscriber has failed over since the attempt began. A later phase may be lost.
    pub has_failed_over: bool,
}

/// Keeps other switches and promotions of the stream out until the session ends.
pub async fn lock(client: &Client, stream: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + LOCK_PATIENCE;
    while !try_lock(client, stream).await? {
        if Instant::now() >= deadline {
            let message = format!("another cutover or promotion of stream \"{stream}\" is running");
            let stop = Stop::new(StopKind::LaneOwnedElsewhere, message);
            return Err(Failure::Definite(stop.hint(
                "Wait for it, or stop it. If its host was lost, end its session on the subscriber \
                 with pg_terminate_backend.",
            )));
        }
        tokio::time::sleep(LOCK_POLL).await;
    }
    Ok(())
}

/// The stream's unfinished switch. `None` also if the role cannot read the schema.
pub async fn read(client: &Client, stream: &str) -> Result<Option<SwitchRecord>, Failure> {
    if streams::may_read(client, "streams").await? != Some(true) {
        return Ok(None);
    }
    let select = READ.replace("{timeline}", TIMELINE);
    let Some(row) = client.query_opt(&select, &[&stream, &LOCK_CLASS]).await? else {
        return Ok(None);
    };
    let read_lsn = |name: &str| {
        let lsn = row.try_get::<_, Option<PgLsn>>(name);
        lsn.map(|lsn| lsn.map(|lsn| Lsn(lsn.into())))
    };
    let export_files: Option<Vec<String>> = row.try_get("switch_export_files")?;
    let has_commands: Option<bool> = row.try_get("switch_has_commands")?;
    Ok(Some(SwitchRecord {
        attempt: SwitchAttempt {
            stream: stream.to_owned(),
            id: row.try_get("switch_attempt")?,
        },
        phase: SwitchPhase::parse(row.try_get("switch_phase")?)?,
        since: row.try_get("switch_since")?,
        choices: SwitchChoices {
            has_commands: has_commands.unwrap_or(true),
            verify: row.try_get("switch_verifies")?,
            reverse_file: row.try_get("switch_reverse_file")?,
            config_file: row.try_get("switch_config_file")?,
            accepted: row.try_get("switch_accepted")?,
            export_files: export_files.unwrap_or_default(),
        },
        drained_lsn: read_lsn("switch_drained_lsn")?,
        reverse_start: read_lsn("switch_reverse_start")?,
        is_running: row.try_get("is_running")?,
        has_failed_over: row.try_get("has_failed_over")?,
    }))
}

/// Records a new attempt in phase [`SwitchPhase::Preparing`]. It replaces only one in that phase.
pub async fn begin(
    client: &Client,
    stream: &str,
    choices: &SwitchChoices,
) -> Result<SwitchAttempt, Failure> {
    streams::require(client, stream).await?;
    streams::refuse_ended(client, stream).await?;
    let attempt = SwitchAttempt {
        stream: stream.to_owned(),
        id: Uuid::new_v4(),
    };
    let update = format!(
        "UPDATE walbraid.streams
         SET (switch_attempt, switch_phase, switch_since, switch_verifies, switch_reverse_file,
              switch_accepted, switch_config_file, switch_export_files, switch_has_commands,
              switch_timeline)
             = ($2, 'preparing', clock_timestamp(), $3, $4, $5, $6, $7, $8, {TIMELINE})
         WHERE stream = $1 AND coalesce(switch_phase, 'preparing') = 'preparing'
         RETURNING {DURABLY}"
    );
    let values: [&(dyn ToSql + Sync); 8] = [
        &stream,
        &attempt.id,
        &choices.verify,
        &choices.reverse_file,
        &choices.accepted,
        &choices.config_file,
        &choices.export_files,
        &choices.has_commands,
    ];
    if client.execute(&update, &values).await? == 0 {
        let message = format!("an earlier switch of stream \"{stream}\" is unfinished");
        let stop = Stop::new(StopKind::LaneOwnedElsewhere, message);
        return Err(Failure::Definite(stop.hint("Run the command again.")));
    }
    Ok(attempt)
}

impl SwitchAttempt {
    /// Changes the phase to `to` if it is `from`. Returns the phase that stands afterwards, or
    /// `None` if the record is no longer this attempt's.
    ///
    /// The row is written in either case. This waits for a change that is still in flight, and
    /// makes one durable whose wait for a standby was canceled.
    pub async fn advance(
        &self,
        client: &Client,
        from: SwitchPhase,
        to: SwitchPhase,
    ) -> Result<Option<SwitchPhase>, Failure> {
        self.compare_and_set(client, (from, to), None).await
    }

    /// Passes the point of no return, unless the attempt was abandoned. See [`Self::advance`].
    pub async fn decide(
        &self,
        client: &Client,
        drained: Lsn,
    ) -> Result<Option<SwitchPhase>, Failure> {
        let step = (SwitchPhase::Pausing, SwitchPhase::Decided);
        self.compare_and_set(client, step, Some(drained)).await
    }

    async fn compare_and_set(
        &self,
        client: &Client,
        (from, to): (SwitchPhase, SwitchPhase),
        drained: Option<Lsn>,
    ) -> Result<Option<SwitchPhase>, Failure> {
        let assignments = "
            switch_phase = CASE switch_phase WHEN $3 THEN $4 ELSE switch_phase END,
            switch_since = CASE switch_phase WHEN $3 THEN clock_timestamp() ELSE switch_since END,
            switch_drained_lsn = coalesce(
                switch_drained_lsn, CASE switch_phase WHEN $3 THEN $5 END)";
        let (from, to) = (from.name(), to.name());
        let drained = drained.map(|lsn| PgLsn::from(lsn.0));
        let values: [TypedValue<'_>; 3] = [
            (&from, Type::TEXT),
            (&to, Type::TEXT),
            (&drained, Type::PG_LSN),
        ];
        match self.update(client, assignments, &values).await? {
            Some(row) => SwitchPhase::parse(row.try_get("switch_phase")?).map(Some),
            None => Ok(None),
        }
    }

    /// Stores the reverse stream's start unless one is stored, and returns the stored one.
    pub async fn keep_reverse_start(&self, client: &Client, lsn: Lsn) -> Result<Lsn, Failure> {
        let assignment = "switch_reverse_start = coalesce(switch_reverse_start, $3)";
        let lsn = PgLsn::from(lsn.0);
        let values: [TypedValue<'_>; 1] = [(&lsn, Type::PG_LSN)];
        let Some(row) = self.update(client, assignment, &values).await? else {
            let message = format!("the switch of stream \"{}\" has no record", self.stream);
            let stop = Stop::new(StopKind::LaneOwnedElsewhere, message);
            return Err(Failure::Definite(stop.hint("Run \"walbraid status\".")));
        };
        Ok(Lsn(row.try_get::<_, PgLsn>("switch_reverse_start")?.into()))
    }

    /// Removes the record, unless the switch is decided.
    pub async fn clear(&self, client: &Client) -> Result<(), Failure> {
        let update = format!(
            "UPDATE walbraid.streams
             SET (switch_attempt, switch_phase, switch_since, switch_verifies, switch_reverse_file,
                  switch_accepted, switch_config_file) = (NULL, NULL, NULL, NULL, NULL, NULL, NULL)
             WHERE stream = $1 AND switch_attempt = $2
                 AND switch_phase NOT IN ('decided', 'resumed')
             RETURNING {DURABLY}"
        );
        client.execute(&update, &[&self.stream, &self.id]).await?;
        Ok(())
    }

    /// Writes this attempt's row in one round trip. `values` are the parameters from `$3` on.
    async fn update(
        &self,
        client: &Client,
        assignments: &str,
        values: &[TypedValue<'_>],
    ) -> Result<Option<Row>, Failure> {
        let update = format!(
            "UPDATE walbraid.streams SET {assignments} WHERE stream = $1 AND switch_attempt = $2
             RETURNING switch_phase, switch_reverse_start, {DURABLY}"
        );
        let mut all: Vec<TypedValue<'_>> = vec![(&self.stream, Type::TEXT), (&self.id, Type::UUID)];
        all.extend_from_slice(values);
        Ok(client.query_typed_opt(&update, &all).await?)
    }
}

/// A statement's parameter.
type TypedValue<'a> = (&'a (dyn ToSql + Sync), Type);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_phase_has_a_stable_name_and_says_where_the_clients_are() {
        for (name, may_be_paused, is_decided) in [
            ("preparing", false, false),
            ("pausing", true, false),
            ("abandoning", true, false),
            ("decided", true, true),
            ("resumed", false, true),
        ] {
            let phase = SwitchPhase::parse(name).unwrap();
            let found = (phase.name(), phase.may_be_paused(), phase.is_decided());
            assert_eq!(found, (name, may_be_paused, is_decided));
        }
        assert!(SwitchPhase::parse("merged").is_err());
    }
}
