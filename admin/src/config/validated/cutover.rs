//! Validates the `[cutover]` section.

use std::fmt;
use std::time::Duration;

use super::ConfigValidator;

/// The variables that give the commands the new server's host, port and database.
pub(crate) const TARGET_VARIABLES: [&str; 3] = ["TARGET_HOST", "TARGET_PORT", "TARGET_DBNAME"];

/// A shell command that controls the clients' connections.
#[derive(Clone)]
pub(crate) struct ClientCommand {
    /// Its key, by which messages name it.
    pub(crate) key: &'static str,
    pub(crate) text: String,
}

/// The text can hold a password.
impl fmt::Debug for ClientCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key)
    }
}

/// The settings of a cutover.
#[derive(Clone, Debug)]
pub(crate) struct CutoverSettings {
    pub(crate) pause: Option<ClientCommand>,
    pub(crate) switch: Option<ClientCommand>,
    pub(crate) resume: Option<ClientCommand>,
    pub(crate) pause_limit: Duration,
    /// Closing the publisher also takes CONNECT from the roles that can write.
    pub(crate) refuses_writers: bool,
}

impl CutoverSettings {
    /// Leaves the clients to a person. `limit` replaces the limit of the pause.
    pub(crate) fn omit_commands(&mut self, limit: Duration) {
        self.pause = None;
        self.switch = None;
        self.resume = None;
        self.pause_limit = limit;
    }

    pub(crate) fn has_commands(&self) -> bool {
        self.switch.is_some()
    }

    /// The source and the value of the pause's limit.
    pub(crate) fn describe_limit(&self) -> String {
        let name = if self.has_commands() {
            "\"cutover.pause_limit\""
        } else {
            "--timeout"
        };
        format!("{name} ({} s)", self.pause_limit.as_secs_f64())
    }
}

pub(super) fn read_section(check: &mut ConfigValidator) -> CutoverSettings {
    let keys = [
        "cutover.pause_command",
        "cutover.switch_command",
        "cutover.resume_command",
    ];
    let [pause, switch, resume] =
        keys.map(|key| check.optional(key).map(|text| ClientCommand { key, text }));
    if let (Some(pause), None) = (&pause, &resume) {
        let message = "\"cutover.pause_command\" needs \"cutover.resume_command\"";
        let hint = "Add the command that ends the pause.";
        check.refuse(Some(pause.key), message.to_owned(), Some(hint));
    }
    CutoverSettings {
        pause,
        switch,
        resume,
        pause_limit: Duration::from_millis(check.number("cutover.pause_limit")),
        refuses_writers: check.text("publisher.on_switch") == "refuse_writers",
    }
}
