//! The options of a standby, attached to those of its primary. Callers connect to it explicitly.

use std::sync::Arc;

use crate::options::connect_options::ConnectOptions;

/// A standby that serves reads in place of its primary.
pub(crate) struct StandbyOptions {
    options: ConnectOptions,
    has_slot: bool,
}

impl ConnectOptions {
    /// Adds a standby for table copies. With `has_slot`, it also holds the stream's slot.
    pub fn with_standby(mut self, mut options: ConnectOptions, has_slot: bool) -> ConnectOptions {
        options.standby = None;
        self.standby = Some(Arc::new(StandbyOptions { options, has_slot }));
        self
    }

    /// The standby that table copies read.
    pub fn standby(&self) -> Option<&ConnectOptions> {
        self.standby.as_ref().map(|standby| &standby.options)
    }

    /// The standby, if it holds the stream's slot.
    pub fn slot_standby(&self) -> Option<&ConnectOptions> {
        let standby = self.standby.as_ref().filter(|standby| standby.has_slot);
        standby.map(|standby| &standby.options)
    }
}
