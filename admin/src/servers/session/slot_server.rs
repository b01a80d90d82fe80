//! Reaches the stream's slot, which is on the publisher or on its standby.
//!
//! The standby is connected to at the first use, so a command that does not need the slot works
//! without it.

use tokio::sync::OnceCell;
use walbraid_producer::config::Publisher;
use walbraid_producer::record_standby_slot;
use walbraid_producer::source::slot::{self, Slot};
use walbraid_producer::source::standby_server;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::STANDBY_SERVER;

use super::{OrStop, SETTINGS, Session};
use crate::config::Config;
use crate::text::append_sentence;

const LOST_STANDBY_HINT: &str = "The stream's slot is on the standby. If that server is lost for \
    good, see \"walbraid help standby a-lost-standby\".";

/// Adds the cost of a lost standby to the error, if the slot's standby cannot be reached.
pub(crate) fn add_lost_standby_hint(mut stop: Stop) -> Stop {
    if stop.kind == StopKind::ServerUnreachable {
        append_sentence(&mut stop.hint, LOST_STANDBY_HINT);
    }
    stop
}

/// The standby of a session with the publisher.
#[derive(Debug)]
pub(super) struct StandbyLink {
    settings: Publisher,
    application: String,
    session: OnceCell<Session>,
}

impl StandbyLink {
    /// `None` without `publisher.standby_url`.
    pub(super) fn new(config: &Config, application: &str) -> Option<Box<Self>> {
        let settings = &config.producer.publisher;
        settings.connect.standby()?;
        Some(Box::new(Self {
            settings: settings.clone(),
            application: application.to_owned(),
            session: OnceCell::new(),
        }))
    }
}

impl Session {
    /// A session with the publisher's standby, if one is configured. Fails if that server does not
    /// follow this one.
    pub(crate) async fn standby(&self) -> Result<Option<&Session>, Stop> {
        let link = self.standby.as_deref();
        let Some((link, options)) = link.zip(link.and_then(|one| one.settings.connect.standby()))
        else {
            return Ok(None);
        };
        let connect = || async {
            let options = (options.clone()).with_default_application_name(&link.application);
            let standby = Session::connect(STANDBY_SERVER, &options, SETTINGS).await?;
            standby_server::verify_standby(self, &standby, &link.settings).await?;
            Ok::<_, Stop>(standby)
        };
        let connected = Box::pin(link.session.get_or_try_init(connect)).await;
        connected.map(Some)
    }

    /// The session for SQL on the stream's slot: this one, or one with the standby.
    pub(crate) async fn slot_server(&self) -> Result<&Session, Stop> {
        let link = self.standby.as_deref();
        if link.is_none_or(|link| link.settings.connect.slot_standby().is_none()) {
            return Ok(self);
        }
        let standby = self.standby().await.map_err(add_lost_standby_hint);
        Ok(standby?.unwrap_or(self))
    }

    /// The slot's row. Fails if the slot is on the other server than the configuration says.
    pub(crate) async fn inspect_slot(&self, name: &str) -> Result<Option<Slot>, Stop> {
        let server = self.slot_server().await?;
        match slot::inspect(server, name).await.or_stop(server.server)? {
            None => self.find_misplaced_slot(name).await.map_or(Ok(None), Err),
            found => Ok(found),
        }
    }

    /// For a missing slot: the error that names the other server, if the slot is there.
    pub(crate) async fn find_misplaced_slot(&self, name: &str) -> Option<Stop> {
        let mut settings = self.standby.as_ref()?.settings.clone();
        name.clone_into(&mut settings.slot);
        Box::pin(standby_server::explain_misplaced_slot(self, &settings)).await
    }

    /// The message and the hint for a slot of the stream's name on the other server.
    pub(crate) async fn find_leftover_slot(&self) -> Option<(String, String)> {
        let settings = &self.standby.as_ref()?.settings;
        let standby = self.standby().await.ok()??;
        Box::pin(standby_server::find_leftover_slot(self, standby, settings)).await
    }

    /// Fails if a process reads the slot, or if the slot is on the other server.
    pub(crate) async fn refuse_held_slot(&self, name: &str) -> Result<(), Stop> {
        self.inspect_slot(name).await?;
        let server = self.slot_server().await?;
        match slot::holder(server, name).await.or_stop(server.server)? {
            Some(holder) => Err(slot::in_use(name, Some(&holder))),
            None => Ok(()),
        }
    }

    /// Drops the slot and the capture's record of it. Returns whether there was a slot.
    pub(crate) async fn drop_slot(&self, name: &str) -> Result<bool, Stop> {
        let server = self.slot_server().await?;
        let was_present = slot::drop(server, name).await.or_stop(server.server)?;
        // The record also outlives a lost standby that is no longer configured.
        let removed = record_standby_slot(self, name, false).await;
        removed.or_stop(self.server)?;
        Ok(was_present)
    }
}
