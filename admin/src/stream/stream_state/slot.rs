//! The stream's slot: whether a producer reads it, and what it still holds.

use std::time::Duration;

use tokio_postgres::types::PgLsn;
use walbraid_producer::inspect;
use walbraid_producer::source::slot::{self, Slot};
use walbraid_producer::source::standby_server;
use walbraid_schemas::ddl::PREFIX;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Lsn, Stop};

use super::{BacklogFinding, poll_within};
use crate::config::Config;
use crate::servers::session::{OrStop, Session};
use crate::servers::startup::refusal::PATIENCE;

pub(super) const POLL: Duration = Duration::from_millis(50);

/// The most protocol messages that a search for logical messages decodes.
const PEEKED_MESSAGES_MAX: i32 = 10_000;

/// A logical message is its tag, a flag, an LSN, and the prefix. One outside a transaction has
/// xid 0.
const MESSAGE_PREFIXES: &str = "
WITH messages AS MATERIALIZED (
    SELECT CASE WHEN xid = 0 THEN lsn ELSE max(lsn) OVER (PARTITION BY xid::text) END AS end_lsn,
        CASE WHEN chr(get_byte(data, 0)) = 'M'
            THEN substr(data, 11, position(decode('00', 'hex') IN substr(data, 11)) - 1)
        END AS prefix
    FROM pg_logical_slot_peek_binary_changes($1, NULL, $2::int4, VARIADIC $3::text[]))
SELECT ARRAY(SELECT DISTINCT prefix FROM messages WHERE end_lsn > $4 AND prefix IS NOT NULL)
        AS prefixes,
    (SELECT count(*) FROM messages) < $2::int4 AS is_complete";

/// The logical messages at the start of a slot's backlog.
pub(crate) struct SlotMessages {
    pub(crate) prefixes: Vec<String>,
    /// Whether the whole backlog was decoded.
    pub(crate) is_complete: bool,
}

/// A slot as the publisher or its standby lists it.
pub struct SlotState {
    pub name: String,
    /// `None` if the slot does not exist.
    pub row: Option<Slot>,
    /// A producer reads it through SQL instead of a walsender. Set by [`Self::read_with_mode`].
    pub(crate) is_catching_up: bool,
    /// Why no producer can use it.
    pub(crate) unfit: Option<Stop>,
}

impl SlotState {
    pub async fn read(config: &Config, publisher: &Session, name: &str) -> Result<Self, Stop> {
        let server = publisher.slot_server().await?;
        let row = slot::inspect(server, name).await.or_stop(server.server())?;
        let misplaced = match row {
            Some(_) => None,
            None => publisher.find_misplaced_slot(name).await,
        };
        let database = config.producer.publisher.connect.database();
        Ok(Self {
            name: name.to_owned(),
            unfit: misplaced.or_else(|| slot::unfit(row.as_ref(), name, database)),
            row,
            is_catching_up: false,
        })
    }

    /// Also reads how the producer reads the slot. That scans `pg_locks`, so it is not for polls.
    pub(crate) async fn read_with_mode(
        config: &Config,
        publisher: &Session,
        name: &str,
    ) -> Result<Self, Stop> {
        let mut state = Self::read(config, publisher, name).await?;
        let server = publisher.slot_server().await?;
        state.is_catching_up = state.is_read()
            && slot::is_reserved(server, name)
                .await
                .or_stop(server.server())?;
        Ok(state)
    }

    pub(crate) fn is_read(&self) -> bool {
        (self.row.as_ref()).is_some_and(|row| row.active_pid.is_some())
    }

    /// The position up to which the producer has written everything to the topic.
    pub(crate) fn confirmed_lsn(&self) -> Option<Lsn> {
        self.row.as_ref()?.confirmed_flush_lsn
    }

    /// Looks for a committed transaction that ends after `after`, without advancing the slot.
    /// Decoding may take `limit`, or any time if that is zero.
    pub(crate) async fn peek(
        &self,
        config: &Config,
        publisher: &Session,
        after: Lsn,
        limit: Duration,
    ) -> Result<Option<BacklogFinding>, Stop> {
        let unread = |why: &str| Some(BacklogFinding::SlotUnread(why.to_owned()));
        if let Some(lost) = &self.unfit {
            return Ok(Some(BacklogFinding::Lost(lost.clone())));
        } else if self.is_read() {
            return Ok(unread("a producer reads it"));
        }
        let mut settings = config.producer.publisher.clone();
        settings.slot.clone_from(&self.name);
        let server = publisher.slot_server().await?;
        let decode = async {
            let Some(end) = await_flush(publisher).await? else {
                return Ok(unread("the publisher has not flushed its WAL"));
            };
            if settings.connect.slot_standby().is_some() {
                let has_replayed = standby_server::wait_for_replay(server, end, PATIENCE).await;
                if !has_replayed.or_stop(server.server())? {
                    return Ok(unread("the standby has not replayed the publisher's WAL"));
                }
            }
            let has_rows = inspect::slot_has_changes(server, &settings, after).await;
            match has_rows.or_stop(server.server())? {
                Some(true) => Ok(Some(BacklogFinding::RowsInSlot)),
                None => Ok(unread("its backlog is too long to inspect")),
                Some(false) if config.producer.replicates_ddl => {
                    let messages = self.peek_messages(config, publisher, after).await?;
                    let has_ddl = messages.prefixes.iter().any(|prefix| prefix == PREFIX);
                    Ok(has_ddl.then_some(BacklogFinding::SchemaChangesInSlot))
                }
                Some(false) => Ok(None),
            }
        };
        let set_limit = async |limit: Duration| {
            let set = format!("SET statement_timeout = {}", limit.as_millis());
            server.run(&set).await
        };
        set_limit(limit).await?;
        let found = (decode.await).unwrap_or_else(|stop: Stop| unread(&stop.message));
        set_limit(Duration::ZERO).await?;
        let now = Self::read(config, publisher, &self.name).await?;
        let has_moved = now.confirmed_lsn() != self.confirmed_lsn();
        Ok(found.or(unread("a producer has read it meanwhile").filter(|_| has_moved)))
    }

    /// Lists the logical messages after `after`, in a slot that [`Self::peek`] could read.
    pub(crate) async fn peek_messages(
        &self,
        config: &Config,
        publisher: &Session,
        after: Lsn,
    ) -> Result<SlotMessages, Stop> {
        let settings = &config.producer.publisher;
        let names = settings.publications.iter();
        let names = Vec::from_iter(names.map(|name| quote::identifier(name))).join(",");
        let mut options = vec!["proto_version", "1", "messages", "true"];
        options.extend(["publication_names", &names]);
        if settings.local_origin_only {
            options.extend(["origin", "none"]);
        }
        let after = PgLsn::from(after.0);
        let server = publisher.slot_server().await?;
        let row = server
            .fetch_one(
                MESSAGE_PREFIXES,
                &[&self.name, &PEEKED_MESSAGES_MAX, &options, &after],
            )
            .await?;
        let prefixes = row.get::<_, Vec<&[u8]>>("prefixes").into_iter();
        Ok(SlotMessages {
            prefixes: Vec::from_iter(prefixes.map(|one| String::from_utf8_lossy(one).into_owned())),
            is_complete: row.get("is_complete"),
        })
    }
}

/// Waits until everything that is committed is flushed, and returns its end. `None` if that takes
/// too long.
async fn await_flush(publisher: &Session) -> Result<Option<Lsn>, Stop> {
    let end = inspect::committed_lsn(publisher).await;
    let end = end.or_stop("publisher")?;
    let target = PgLsn::from(end.0);
    let flushed = poll_within(PATIENCE, POLL, async || {
        let select = "SELECT WHERE pg_current_wal_flush_lsn() >= $1";
        publisher.fetch_optional(select, &[&target]).await
    });
    Ok(flushed.await?.map(|_| end))
}
