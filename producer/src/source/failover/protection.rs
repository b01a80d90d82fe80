//! Decides whether the stream would survive a failover of the publisher now.
//!
//! Invariant: a stream is protected only if every connected standby was queried, and each has a
//! usable copy of the slot. A server without any sign of a standby gets no warning, unless
//! `publisher.failover` is `true`.

use tokio_postgres::Client;
use walbraid_schemas::error::finding::Finding;
use walbraid_wire::Error;

use super::cluster::{ClusterFacts, HostFacts, PrimaryFacts};
use super::is_unsafe;
use crate::config::Publisher;
use crate::hints::BEGIN_ANEW;
use crate::source::slot::{self, Slot};

const SUBJECT: &str = "publisher: failover";

/// A copy of the slot that trails it by more than this is not being advanced.
const COPY_LAG_MAX_BYTES: u64 = 256 << 20;

const RUNBOOK: &str = "See \"walbraid help failover\".";
const RECREATION: &str = "After a failover the stream would have to be recreated.";
const AHEAD: &str = "The subscriber can receive transactions that the promoted standby lacks. The \
    stream would then have to be recreated.";
const LIMIT: &str = "every standby has the slot, but it is not a failover slot: if the promoted \
    standby is behind the stream, the stream must be recreated";
const DECLARE: &str = "Unless it is listed there, add the slot to \"slots\" in Patroni's \
    configuration. See \"walbraid help failover patroni\".";

/// The answer to "would the stream survive a failover now?".
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FailoverState {
    /// Nothing shows that the publisher has a standby.
    NoStandby,
    /// Yes, whichever standby is promoted, within [`FailoverProtection::describe_limit`].
    Protected,
    /// No risk was found, but something could not be checked.
    Unknown,
    /// No, or not with every standby.
    AtRisk,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum RiskKind {
    Found,
    /// It is normal for a new slot, and ends by itself.
    Pending,
    Unchecked,
}

/// How well the stream is protected against a failover of the publisher.
#[derive(Debug)]
pub struct FailoverProtection {
    state: FailoverState,
    /// The configuration or the server shows that the publisher is meant to fail over.
    is_expected: bool,
    /// Only a failover slot is held back by `synchronized_standby_slots`.
    is_failover: bool,
    /// The most serious first.
    risks: Vec<(RiskKind, Finding)>,
}

impl FailoverProtection {
    /// Queries the primary, and the other hosts of `publisher.url`. `is_automatic` says that a slot
    /// that does not exist yet will be a failover slot if the server supports that.
    pub async fn assess(
        primary: &Client,
        publisher: &Publisher,
        is_automatic: bool,
    ) -> Result<Self, Error> {
        // Such a slot depends on its own server, which `standby_findings` checks.
        if publisher.connect.slot_standby().is_some() {
            return Ok(Self {
                state: FailoverState::Unknown,
                is_expected: false,
                is_failover: false,
                risks: Vec::new(),
            });
        }
        let cluster = ClusterFacts::read(primary, publisher).await?;
        let wanted = WantedSlot {
            name: &publisher.slot,
            demands_failover: publisher.failover,
            is_automatic,
            is_two_phase: publisher.two_phase,
        };
        Ok(Self::judge(&cluster, wanted))
    }

    fn judge(cluster: &ClusterFacts, wanted: WantedSlot<'_>) -> Self {
        let primary = &cluster.primary;
        let is_cluster =
            primary.is_under_patroni || !cluster.hosts.is_empty() || !primary.awaited.is_empty();
        let may_have_standby = is_cluster || !primary.senders.is_empty();
        // Patroni may run a single node.
        let expects_standby =
            !(cluster.hosts.is_empty() && primary.awaited.is_empty() && primary.senders.is_empty());
        let is_failover = match &primary.slot {
            Some(slot) => slot.failover == Some(true),
            None => primary.major >= 17 && (wanted.demands_failover || wanted.is_automatic),
        };
        let mut review = RiskReview {
            primary,
            wanted,
            is_failover,
            risks: Vec::new(),
        };
        if primary.major >= 17 && (wanted.demands_failover || is_failover && expects_standby) {
            review.judge_settings();
        }
        if may_have_standby {
            review.judge_hosts(&cluster.hosts);
        }
        let mut risks = review.risks;
        risks.sort_by_key(|(kind, _)| *kind);
        let state = match risks.first() {
            _ if !may_have_standby => FailoverState::NoStandby,
            Some((RiskKind::Found | RiskKind::Pending, _)) => FailoverState::AtRisk,
            None if cluster.hosts.is_empty() => FailoverState::NoStandby,
            None if primary.slot.is_some() => FailoverState::Protected,
            _ => FailoverState::Unknown,
        };
        Self {
            state,
            is_expected: is_cluster || wanted.demands_failover,
            is_failover,
            risks,
        }
    }

    /// The answer.
    pub fn state(&self) -> FailoverState {
        self.state
    }

    /// Whether a publisher that is meant to fail over would lose the stream. A read replica alone
    /// shows no such intention.
    pub fn is_lost(&self) -> bool {
        self.is_expected && self.state == FailoverState::AtRisk
    }

    /// The limit of a protection that rests on a slot which a cluster manager copies. It is no
    /// warning, because no setting of PostgreSQL removes it for such a slot.
    pub fn describe_limit(&self) -> Option<&'static str> {
        (self.state == FailoverState::Protected && !self.is_failover).then_some(LIMIT)
    }

    /// A warning for each risk, and for everything that could not be checked.
    pub fn list_warnings(&self) -> impl Iterator<Item = &Finding> {
        self.risks.iter().map(|(_, finding)| finding)
    }

    /// The warnings that do not end by themselves.
    pub fn list_lasting_warnings(&self) -> impl Iterator<Item = &Finding> {
        let lasting = self.risks.iter().filter(|one| one.0 != RiskKind::Pending);
        lasting.map(|(_, finding)| finding)
    }

    /// The warnings that a running producer logs.
    pub(super) fn list_alarms(&self) -> Vec<&Finding> {
        let found = self.risks.iter().filter(|one| one.0 == RiskKind::Found);
        Vec::from_iter(found.map(|one| &one.1).filter(|_| self.is_expected))
    }

    /// The lines of `check`.
    pub fn to_findings(&self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.list_warnings().cloned());
        if self.state == FailoverState::Protected {
            let message = "the stream would survive one: every standby has the slot";
            let message = self.describe_limit().unwrap_or(message);
            findings.push(Finding::good(SUBJECT, message));
        }
        findings
    }
}

/// The configuration of the slot.
#[derive(Clone, Copy)]
struct WantedSlot<'a> {
    name: &'a str,
    demands_failover: bool,
    is_automatic: bool,
    is_two_phase: bool,
}

/// Collects the risks of one cluster.
struct RiskReview<'a> {
    primary: &'a PrimaryFacts,
    wanted: WantedSlot<'a>,
    /// The slot is a failover slot, or will be created as one.
    is_failover: bool,
    risks: Vec<(RiskKind, Finding)>,
}

impl RiskReview<'_> {
    fn add(&mut self, kind: RiskKind, message: String, detail: &str, hint: &str) {
        let finding = Finding::warning(SUBJECT, message, hint).detail(detail);
        self.risks.push((kind, finding));
    }

    /// The primary's part of slot synchronization.
    fn judge_settings(&mut self) {
        let (primary, name) = (self.primary, self.wanted.name);
        if let Some(slot) = primary.slot.as_ref().filter(|_| !self.is_failover) {
            let message = format!(
                "\"publisher.failover\" is set, but slot \"{name}\" is not a failover slot"
            );
            let hint = match is_unsafe(primary.major == 17, self.wanted.is_two_phase, slot) {
                true => format!(
                    "On PostgreSQL 17 it cannot be enabled safely on an existing slot with \
                     two-phase decoding. Stop the producer and drop the slot. {BEGIN_ANEW}"
                ),
                false => "Start or restart the producer, which enables it.".to_owned(),
            };
            self.add(RiskKind::Found, message, RECREATION, &hint);
        }
        if primary.awaited.is_empty() {
            let message = "synchronized_standby_slots is empty".to_owned();
            let hint = "List the standbys' physical slots in synchronized_standby_slots on the \
                        publisher, and reload its configuration.";
            self.add(RiskKind::Found, message, AHEAD, hint);
        }
        for dead in primary.awaited.iter().filter(|one| !one.is_active) {
            let message = format!(
                "\"{}\" in synchronized_standby_slots is not an active physical slot",
                dead.name
            );
            let detail = "The stream stalls until that standby has the publisher's WAL.";
            let hint = "Start the standby, or remove it from the setting and reload.";
            self.add(RiskKind::Found, message, detail, hint);
        }
    }

    fn judge_hosts(&mut self, hosts: &[(String, Result<HostFacts, String>)]) {
        let (primary, name) = (self.primary, self.wanted.name);
        let (mut unseen, mut standbys) = (primary.senders.clone(), 0);
        for (address, answer) in hosts {
            match answer {
                Ok(host) if host.is_in_recovery => {
                    standbys += 1;
                    let own = unseen.iter().position(|one| *one == host.physical_slot);
                    if let Some(place) = own.filter(|_| host.is_streaming) {
                        unseen.swap_remove(place);
                    }
                    self.judge_standby(address, host);
                }
                Ok(_) => {
                    let message = format!("host {address} is a second primary");
                    let detail = "A new connection may reach either of them.";
                    let hint = "Make it a standby, or remove it from \"publisher.url\".";
                    self.add(RiskKind::Found, message, detail, hint);
                }
                Err(cause) => {
                    let message = format!("could not check host {address}: {cause}");
                    let detail = "It is unknown whether the stream would survive its promotion.";
                    let hint = "Start it, or remove it from \"publisher.url\".";
                    self.add(RiskKind::Unchecked, message, detail, hint);
                }
            }
        }
        let is_alone = standbys == 0 && primary.senders.is_empty();
        let is_reported = self.risks.iter().any(|one| one.0 == RiskKind::Found);
        if is_alone && primary.has_idle_physical_slot && !is_reported {
            let message = "no standby is connected to the primary".to_owned();
            self.add(RiskKind::Found, message, RECREATION, "Start the standby.");
        }
        // A standby with a logical slot reports that slot's catalog horizon.
        let lacks_copy = primary.slot.is_some() && !primary.has_catalog_feedback;
        if standbys == 0 && !unseen.is_empty() && lacks_copy {
            let message = format!("no standby reports that it keeps slot \"{name}\"");
            let kind = match self.is_failover {
                true => RiskKind::Pending,
                false => RiskKind::Found,
            };
            self.add(kind, message, RECREATION, self.advise_copy());
        }
        if unseen.len() > hosts.iter().filter(|one| one.1.is_err()).count() {
            let message = "could not check a standby that \"publisher.url\" does not list";
            let detail = "It is unknown whether the stream would survive its promotion.";
            let hint = "If it can be promoted, list all hosts in \"publisher.url\".";
            self.add(RiskKind::Unchecked, message.to_owned(), detail, hint);
        }
        if primary.is_under_patroni
            && !self.is_failover
            && (standbys == 0 || primary.slot.is_none())
        {
            let message = format!("Patroni drops slot \"{name}\" unless it is a permanent slot");
            let detail = "That happens within seconds whenever the producer is not running, and \
                          the stream must then be recreated.";
            self.add(RiskKind::Unchecked, message, detail, DECLARE);
        }
    }

    /// The way to get a copy of the slot onto a standby.
    fn advise_copy(&self) -> &'static str {
        match (self.is_failover, self.primary.is_under_patroni) {
            (true, _) => {
                "On the standby, set sync_replication_slots, hot_standby_feedback and \
                 primary_slot_name, and add dbname to primary_conninfo. A new slot can take a \
                 minute to appear there."
            }
            (false, true) => DECLARE,
            (false, false) if self.primary.major >= 17 => {
                "Set \"publisher.failover = true\" and restart the producer. See \"walbraid help \
                 failover\"."
            }
            (false, false) => {
                "Before PostgreSQL 17, only a cluster manager or an extension can keep a slot on a \
                 standby. See \"walbraid help failover\"."
            }
        }
    }

    fn judge_standby(&mut self, address: &str, host: &HostFacts) {
        let (primary, before) = (self.primary, self.risks.len());
        if !host.is_streaming {
            let message = format!("standby {address} is not receiving WAL");
            self.add(RiskKind::Found, message, AHEAD, "Its log has the cause.");
        }
        let needs_copy = self.is_failover || host.slot.is_some();
        for (is_set, setting) in [
            (host.is_logical, "wal_level = logical"),
            (
                host.sends_feedback || !needs_copy,
                "hot_standby_feedback = on",
            ),
            (
                host.syncs_slots || !self.is_failover,
                "sync_replication_slots = on",
            ),
            (
                !host.physical_slot.is_empty() || !needs_copy,
                "primary_slot_name",
            ),
        ] {
            if !is_set {
                let message = format!("standby {address} lacks the setting {setting}");
                let hint = format!("Set it on every node. {RUNBOOK}");
                self.add(RiskKind::Found, message, RECREATION, &hint);
            }
        }
        let is_awaited = (primary.awaited.iter()).any(|one| one.name == host.physical_slot);
        let can_be_awaited = !primary.awaited.is_empty() && !host.physical_slot.is_empty();
        if self.is_failover && can_be_awaited && !is_awaited {
            let message = format!("standby {address} is not in synchronized_standby_slots");
            let hint = format!("Add \"{}\" there, on the primary.", host.physical_slot);
            self.add(RiskKind::Found, message, AHEAD, &hint);
        }
        // Synchronization stops at the first failover slot that the standby has on its own.
        if self.is_failover {
            for stale in &host.unsynced_slots {
                self.add_stale(address, stale);
            }
        }
        if let Some(slot) = &primary.slot {
            let is_explained = self.risks.len() > before;
            self.judge_copy(address, slot, host.slot.as_ref(), is_explained);
        }
        // The nodes of a pair may use one slot name in turn.
        let own = &host.physical_slot;
        if self.is_failover && host.awaited.contains(own) && *own != primary.physical_slot {
            let message =
                format!("standby {address} lists its own slot in synchronized_standby_slots");
            let detail = "After its promotion the stream would stall, because no standby would \
                          use that slot.";
            let hint = format!("On that standby, replace \"{own}\" with the other nodes' slots.");
            self.add(RiskKind::Found, message, detail, &hint);
        }
    }

    fn add_stale(&mut self, address: &str, name: &str) {
        let message = format!("standby {address} has a stale slot \"{name}\"");
        let detail = "The slot is not synchronized from the primary; a former primary keeps such \
                      a slot. It retains WAL, holds back vacuum, and prevents the standby from \
                      getting a current copy.";
        let hint = format!("On that standby, run: SELECT pg_drop_replication_slot('{name}');");
        self.add(RiskKind::Found, message, detail, &hint);
    }

    /// `is_explained` says that a risk of this standby has been reported already.
    fn judge_copy(&mut self, address: &str, slot: &Slot, copy: Option<&Slot>, is_explained: bool) {
        let (primary, name) = (self.primary, self.wanted.name);
        let Some(copy) = copy else {
            let message = format!("slot \"{name}\" is missing on standby {address}");
            let (kind, detail) = match self.is_failover {
                true if !is_explained => (RiskKind::Pending, RECREATION),
                false if primary.is_under_patroni => (
                    RiskKind::Found,
                    "Patroni copies only permanent slots. It drops any other within seconds \
                     whenever the producer is not running, and the stream must then be recreated.",
                ),
                _ => (RiskKind::Found, RECREATION),
            };
            return self.add(kind, message, detail, self.advise_copy());
        };
        let position = |slot: &Slot| slot.confirmed_flush_lsn.unwrap_or_default().0;
        let lag_bytes = position(slot).saturating_sub(position(copy));
        let is_maintained =
            self.is_failover || primary.is_under_patroni || primary.has_slot_extension;
        let subject = format!("slot \"{name}\" on standby {address}");
        let recopy = match self.is_failover {
            true => "If that lasts, look in the standby's log for errors of slot synchronization.",
            false => "If that lasts, drop the slot on that standby, so that it is copied again.",
        };
        let database = slot.database.as_deref().unwrap_or_default();
        if let Some(stop) = slot::unfit(Some(copy), name, database) {
            let message = format!("on standby {address}, {}", stop.message);
            self.add(RiskKind::Found, message, RECREATION, recopy);
        } else if copy.temporary {
            let message = format!("{subject} is not synchronized yet");
            let hint = "The standby keeps its copy once the slot has caught up with it. That needs \
                        a running producer, and writes on the primary.";
            self.add(RiskKind::Pending, message, RECREATION, hint);
        } else if !is_maintained {
            self.add_stale(address, name);
        } else if lag_bytes > COPY_LAG_MAX_BYTES {
            let message = format!("{subject} is far behind the primary's");
            let detail = "The copy is not being advanced. It retains WAL and holds back vacuum.";
            self.add(RiskKind::Found, message, detail, recopy);
        } else if slot.two_phase == Some(true) && copy.two_phase != Some(true) {
            let message = format!("{subject} does not decode two-phase transactions");
            let detail = "A transaction that is prepared during a failover may stay orphaned.";
            self.add(RiskKind::Found, message, detail, recopy);
        }
    }
}

#[cfg(test)]
mod tests;
