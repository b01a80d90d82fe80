//! The keys of the `[cutover]` section.

use super::ConfigKeyKind::{Duration, Text};
use super::KeyPresence::{Default, Optional};
use super::{ConfigKey, key};

/// The keys, in the order of the documentation.
pub(super) const KEYS: &[ConfigKey] = &[
    key("cutover.pause_command", Text, Optional, ""),
    key("cutover.switch_command", Text, Optional, ""),
    key("cutover.resume_command", Text, Optional, ""),
    key("cutover.pause_limit", Duration, Default("5s"), ""),
];
