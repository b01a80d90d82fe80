//! Reads what the primary and its standbys know about the stream's slot.
//!
//! Only the hosts of `publisher.url` are contacted, and any role may run the queries.

use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_wire::{ConnectOptions, Error};

use crate::config::Publisher;
use crate::source::slot::{self, AWAITED_SLOTS, Slot};

/// The time that each host has to answer.
const HOST_TIMEOUT: Duration = Duration::from_secs(3);

/// A physical walsender has no database. Those of backup programs are no standbys.
const PRIMARY: &str = "
select json_build_object(
  'major', current_setting('server_version_num')::int / 10000,
  'started_at', extract(epoch from pg_postmaster_start_time())::text,
  'has_slot_extension',
    current_setting('pg_failover_slots.synchronize_slot_names', true) is not null,
  'slot', (select to_json(s) from pg_replication_slots s where slot_name = $1),
  'awaited', array(
    select json_build_object('name', n.name, 'is_active', exists (
      select from pg_replication_slots
       where slot_name = n.name and slot_type = 'physical' and active))
      from awaited n),
  'physical_slot', current_setting('primary_slot_name'),
  'senders', array(
    select coalesce(s.slot_name::text, '')
      from pg_stat_replication w join pg_stat_activity a using (pid)
      left join pg_replication_slots s on s.active_pid = w.pid
     where a.datid is null and w.application_name !~ '^(pg_basebackup|pg_receivewal|barman_)'),
  'has_idle_physical_slot',
    exists (select from pg_replication_slots where slot_type = 'physical' and not active),
  'has_catalog_feedback', exists (
    select from pg_replication_slots where slot_type = 'physical' and catalog_xmin is not null)
)::text";

const HOST: &str = "
select json_build_object(
  'started_at', extract(epoch from pg_postmaster_start_time())::text,
  'is_in_recovery', pg_is_in_recovery(),
  'is_streaming', exists (select from pg_stat_get_wal_receiver() where pid is not null),
  'is_logical', current_setting('wal_level') = 'logical',
  'sends_feedback', current_setting('hot_standby_feedback')::bool,
  'syncs_slots', coalesce(current_setting('sync_replication_slots', true)::bool, false),
  'physical_slot', current_setting('primary_slot_name'),
  'slot', (select to_json(s) from pg_replication_slots s where slot_name = $1),
  'awaited', array(select name from awaited),
  'unsynced_slots', array(
    select slot_name from pg_replication_slots s
     where to_jsonb(s) ->> 'synced' = 'false'
       and (slot_name = $1 or to_jsonb(s) ->> 'failover' = 'true'))
)::text";

/// An entry of `synchronized_standby_slots`.
#[derive(Debug, Deserialize)]
pub(super) struct AwaitedSlot {
    pub(super) name: String,
    /// It is a physical slot, and a standby reads it.
    pub(super) is_active: bool,
}

/// The answer of the primary.
#[derive(Debug, Deserialize)]
pub(super) struct PrimaryFacts {
    pub(super) major: i32,
    /// Identifies the server behind an address.
    pub(super) started_at: String,
    #[serde(default)]
    pub(super) is_under_patroni: bool,
    /// The extension `pg_failover_slots` is loaded.
    pub(super) has_slot_extension: bool,
    pub(super) slot: Option<Slot>,
    pub(super) awaited: Vec<AwaitedSlot>,
    /// The physical slot that it would use as a standby; empty if that is not set yet.
    pub(super) physical_slot: String,
    /// The physical slot of each connected standby; empty for one without a slot.
    pub(super) senders: Vec<String>,
    pub(super) has_idle_physical_slot: bool,
    /// A standby has reported the catalog horizon of a logical slot.
    pub(super) has_catalog_feedback: bool,
}

/// The answer of one host of `publisher.url`.
#[derive(Debug, Deserialize)]
pub(super) struct HostFacts {
    pub(super) started_at: String,
    pub(super) is_in_recovery: bool,
    pub(super) is_streaming: bool,
    pub(super) is_logical: bool,
    pub(super) sends_feedback: bool,
    pub(super) syncs_slots: bool,
    pub(super) physical_slot: String,
    /// Its own `synchronized_standby_slots`, which takes effect at its promotion.
    pub(super) awaited: Vec<String>,
    /// Its slot of the stream's name.
    pub(super) slot: Option<Slot>,
    /// Those among that slot and the failover slots that did not come from the primary (17+).
    pub(super) unsynced_slots: Vec<String>,
}

/// The answers of all servers.
#[derive(Debug)]
pub(super) struct ClusterFacts {
    pub(super) primary: PrimaryFacts,
    /// The address of each other host, with its answer or the reason why there is none.
    pub(super) hosts: Vec<(String, Result<HostFacts, String>)>,
}

impl ClusterFacts {
    /// `client` is a session on the primary.
    pub(super) async fn read(client: &Client, publisher: &Publisher) -> Result<Self, Error> {
        let mut primary: PrimaryFacts = ask(client, PRIMARY, &publisher.slot).await?;
        primary.is_under_patroni = slot::is_under_patroni(client).await?;
        let mut addresses = publisher.connect.split_hosts();
        if addresses.len() == 1 {
            addresses.clear();
        }
        let start = |(address, options)| ask_host(address, options, &publisher.slot);
        let asked = Vec::from_iter(addresses.into_iter().map(start));
        let mut hosts = join_all(asked).await;
        // Two addresses can lead to one server.
        let mut seen = vec![primary.started_at.clone()];
        hosts.retain(|(_, answer)| match answer {
            Ok(host) if seen.contains(&host.started_at) => false,
            Ok(host) => {
                seen.push(host.started_at.clone());
                true
            }
            Err(_) => true,
        });
        Ok(Self { primary, hosts })
    }
}

async fn ask_host(
    address: String,
    options: ConnectOptions,
    slot: &str,
) -> (String, Result<HostFacts, String>) {
    let read = async {
        let sql = walbraid_wire::sql(&options, &[("search_path", "pg_catalog")]).await?;
        let facts: HostFacts = ask(&sql, HOST, slot).await?;
        sql.close().await?;
        Ok::<_, Error>(facts)
    };
    let answer = match tokio::time::timeout(HOST_TIMEOUT, Box::pin(read)).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {} s", HOST_TIMEOUT.as_secs())),
    };
    (address, answer)
}

async fn ask<T: DeserializeOwned>(client: &Client, select: &str, slot: &str) -> Result<T, Error> {
    let select = format!("with {AWAITED_SLOTS} {select}");
    let rows = client.query_typed(&select, &[(&slot, Type::TEXT)]).await?;
    let row = rows.first().ok_or(Error::Closed { source: None })?;
    serde_json::from_str(row.try_get(0)?)
        .map_err(|error| Error::Protocol(format!("state of slot \"{slot}\": {error}")))
}
