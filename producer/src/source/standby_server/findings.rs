//! Checks the settings without which a standby loses its slots and cancels long copies.
//!
//! Feedback keeps the primary from removing rows that the standby needs. Only a physical slot
//! keeps that feedback in force while the standby is disconnected.

use tokio_postgres::types::Type;
use walbraid_schemas::error::finding::{CheckId, Finding};
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{Error, Sql};

use super::replay::MAY_LOG_SNAPSHOT;
use super::{LOG_SNAPSHOT_FUNCTION, OtherSlot, StandbySession, describe_error};
use crate::config::Publisher;
use crate::source::slot;

/// The subject of the finding about the standby itself, and the connection to it.
pub const SERVER_SUBJECT: &str = CheckId::StandbyConnection.subject();
const PHYSICAL_SLOT: &str = "standby: primary_slot_name";

const SETTINGS: &str = "
select current_setting('wal_level') = 'logical'
           or current_setting('server_version_num')::int4 >= 190000,
       current_setting('hot_standby_feedback')::bool,
       current_setting('wal_receiver_status_interval') <> '0',
       current_setting('primary_slot_name'), exists (select from pg_stat_wal_receiver),
       pg_is_wal_replay_paused(), nullif(current_setting('recovery_min_apply_delay'), '0')";

/// Checks the standby of `publisher.standby_url`, if there is one.
pub async fn standby_findings(primary: &Sql, publisher: &Publisher) -> Vec<Finding> {
    let Some(options) = publisher.connect.standby() else {
        return Vec::new();
    };
    let standby = match StandbySession::open(publisher, options, primary).await {
        Ok(standby) => standby,
        Err(failure) => return vec![CheckId::StandbyConnection.report(Stop::from(failure))],
    };
    let mut findings = if standby.identity.is_in_recovery {
        match StandbySettings::read(primary, &standby.sql).await {
            Ok(settings) => settings.judge(publisher.connect.slot_standby().is_some()),
            Err(error) => vec![Finding::error(SERVER_SUBJECT, describe_error(&error))],
        }
    } else {
        let message = "standby has been promoted, and is now the publisher";
        let hint = "Remove \"publisher.standby_url\" and \"publisher.slot_on_standby\". For \
                    table copies, you can then name another standby.";
        vec![Finding::warning(SERVER_SUBJECT, message, hint).detail("All reads go to the primary.")]
    };
    // Without a slot on the configured server, the other one may be the stream's only slot.
    let configured = publisher
        .connect
        .slot_standby()
        .map_or(primary, |_| &standby.sql);
    if standby.identity.is_in_recovery
        && let Ok(Some(_)) = slot::inspect(configured, &publisher.slot).await
        && let Some((message, hint)) = find_leftover_slot(primary, &standby.sql, publisher).await
    {
        findings.push(Finding::warning("standby: leftover slot", message, hint));
    }
    standby.close().await;
    findings
}

/// The message and the hint for an unread slot of the stream's name on the server that is not
/// configured to hold it. A standby's copy of the primary's slot does not count.
pub async fn find_leftover_slot(
    primary: &Sql,
    standby: &Sql,
    publisher: &Publisher,
) -> Option<(String, String)> {
    let session = publisher
        .connect
        .slot_standby()
        .map_or(standby, |_| primary);
    let other = OtherSlot::find(session, publisher).await;
    let other = other.filter(|other| !other.is_active)?;
    let (name, server, drop) = (&publisher.slot, other.server, other.drop_statement);
    Some((
        format!("leftover slot \"{name}\" retains WAL on the {server}"),
        format!("This stream does not use it. Run on the {server}: {drop}"),
    ))
}

#[derive(Clone)]
struct StandbySettings {
    can_decode: bool,
    has_feedback: bool,
    has_status_interval: bool,
    physical_slot: String,
    is_receiving: bool,
    is_paused: bool,
    delay: Option<String>,
    /// The primary has `physical_slot`, and it is not invalidated.
    is_slot_on_primary: bool,
    may_log_snapshot: bool,
    primary_role: String,
}

impl StandbySettings {
    async fn read(primary: &Sql, standby: &Sql) -> Result<Self, Error> {
        let own = standby.query_typed_one(SETTINGS, &[]).await?;
        let physical_slot: String = own.try_get(3)?;
        let select = format!(
            "select exists (select from pg_replication_slots
                             where slot_name::text = $1 and slot_type = 'physical'
                               and wal_status is distinct from 'lost'),
                    {MAY_LOG_SNAPSHOT}, current_user::text"
        );
        let upstream = primary
            .query_typed_one(&select, &[(&physical_slot, Type::TEXT)])
            .await?;
        Ok(Self {
            can_decode: own.try_get(0)?,
            has_feedback: own.try_get(1)?,
            has_status_interval: own.try_get(2)?,
            physical_slot,
            is_receiving: own.try_get(4)?,
            is_paused: own.try_get(5)?,
            delay: own.try_get(6)?,
            is_slot_on_primary: upstream.try_get(0)?,
            may_log_snapshot: upstream.try_get(1)?,
            primary_role: upstream.try_get(2)?,
        })
    }

    /// `has_slot` says that the stream's slot is on the standby.
    fn judge(&self, has_slot: bool) -> Vec<Finding> {
        let wal_level = (!self.can_decode).then(|| {
            Stop::new(StopKind::WalLevel, "standby's wal_level is not \"logical\"")
                .hint("Set wal_level = logical on the standby and restart it.")
        });
        let mut findings = vec![
            Finding::of(SERVER_SUBJECT, wal_level),
            Finding::of("standby: hot_standby_feedback", self.judge_feedback()),
            self.judge_physical_slot(has_slot),
        ];
        findings.extend(self.judge_replay(has_slot));
        if !self.may_log_snapshot {
            let role = quote::identifier(&self.primary_role);
            let message = format!("role {role} may not call pg_log_standby_snapshot()");
            let hint = format!(
                "Run on the publisher: GRANT EXECUTE ON FUNCTION {LOG_SNAPSHOT_FUNCTION} TO \
                 {role};"
            );
            let finding = Finding::warning("standby: snapshots", message, hint);
            findings.push(finding.detail("Each table copy starts 15 to 45 seconds later."));
        }
        findings
    }

    fn judge_feedback(&self) -> Option<Stop> {
        let (found, needed) = match (self.has_feedback, self.has_status_interval) {
            (true, true) => return None,
            (false, _) => ("hot_standby_feedback = off", "hot_standby_feedback = on"),
            (true, false) => (
                "wal_receiver_status_interval = 0, which disables hot_standby_feedback",
                "wal_receiver_status_interval = '10s'",
            ),
        };
        Some(
            Stop::new(StopKind::Usage, format!("standby has {found}"))
                .detail(
                    "VACUUM on the primary invalidates the standby's slots, and cancels table \
                     copies.",
                )
                .hint(format!(
                    "Set {needed} on the standby, and reload its configuration."
                )),
        )
    }

    fn judge_physical_slot(&self, has_slot: bool) -> Finding {
        let name = &self.physical_slot;
        if self.is_slot_on_primary {
            return Finding::good(PHYSICAL_SLOT, "");
        }
        let message = if name.is_empty() {
            "standby uses no physical slot".to_owned()
        } else if self.is_receiving {
            let message = format!("standby's physical slot \"{name}\" is not on the publisher");
            let hint = "Make sure that each standby in between has hot_standby_feedback = on and \
                        a primary_slot_name.";
            return Finding::warning(PHYSICAL_SLOT, message, hint)
                .detail("The standby follows another standby, whose settings were not checked.");
        } else {
            format!("standby's physical slot \"{name}\" is missing or lost on the publisher")
        };
        let hint = "Create a slot on the publisher with pg_create_physical_replication_slot, set \
                    primary_slot_name on the standby, and reload its configuration.";
        let finding = match has_slot {
            true => Finding::error(
                PHYSICAL_SLOT,
                Stop::new(StopKind::Usage, message).hint(hint),
            ),
            false => Finding::warning(PHYSICAL_SLOT, message, hint),
        };
        let effect = match has_slot {
            true => "invalidates the stream's slot",
            false => "cancels table copies",
        };
        finding.detail(format!(
            "While the standby is disconnected, VACUUM on the primary {effect}."
        ))
    }

    fn judge_replay(&self, has_slot: bool) -> Option<Finding> {
        let (message, hint) = if self.is_paused {
            (
                "standby's replay is paused".to_owned(),
                "Run on the standby: SELECT pg_wal_replay_resume();",
            )
        } else if !self.is_receiving {
            (
                "standby is not streaming WAL from its primary".to_owned(),
                "Check the standby's log and its primary_conninfo.",
            )
        } else {
            (
                format!(
                    "standby has recovery_min_apply_delay = {}",
                    self.delay.as_ref()?
                ),
                "Use a standby without a delay.",
            )
        };
        let check = CheckId::StandbyReplay;
        let finding = Finding::warning(check.subject(), message, hint).with_check(check);
        Some(finding.detail(match has_slot {
            true => "The stream and table copies wait for its replay.",
            false => "Table copies wait for its replay.",
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of errors and of warnings, for copies alone and with the slot.
    fn count(change: impl FnOnce(&mut StandbySettings)) -> [(usize, usize); 2] {
        let mut settings = StandbySettings {
            can_decode: true,
            has_feedback: true,
            has_status_interval: true,
            physical_slot: "standby".to_owned(),
            is_receiving: true,
            is_paused: false,
            delay: None,
            is_slot_on_primary: true,
            may_log_snapshot: true,
            primary_role: "walbraid".to_owned(),
        };
        change(&mut settings);
        let warning = Finding::warning("", "", "").level();
        [false, true].map(|has_slot| {
            let findings = settings.judge(has_slot);
            let errors = findings.iter().filter_map(Finding::stop).count();
            let warnings = findings.iter().filter(|one| one.level() == warning);
            (errors, warnings.count())
        })
    }

    #[test]
    fn settings_that_would_invalidate_a_slot_are_errors() {
        let (error, warning) = ((1, 0), (0, 1));
        assert_eq!(count(|_| {}), [(0, 0); 2]);
        assert_eq!(count(|one| one.can_decode = false), [error; 2]);
        assert_eq!(count(|one| one.has_feedback = false), [error; 2]);
        assert_eq!(count(|one| one.has_status_interval = false), [error; 2]);
        assert_eq!(count(|one| one.is_paused = true), [warning; 2]);
        assert_eq!(count(|one| one.is_receiving = false), [warning; 2]);
        assert_eq!(count(|one| one.delay = Some("1h".to_owned())), [warning; 2]);
        assert_eq!(count(|one| one.may_log_snapshot = false), [warning; 2]);
        // A cascading standby has its slot on another standby.
        assert_eq!(count(|one| one.is_slot_on_primary = false), [warning; 2]);
        let without_slot = |one: &mut StandbySettings| {
            one.is_slot_on_primary = false;
            one.physical_slot.clear();
        };
        assert_eq!(count(without_slot), [warning, error]);
        let dropped_slot = |one: &mut StandbySettings| {
            (one.is_slot_on_primary, one.is_receiving) = (false, false);
        };
        assert_eq!(count(dropped_slot), [(0, 2), (1, 1)]);
    }
}
