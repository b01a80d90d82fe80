//! Validates the keys that add to what a stream replicates: DDL, sequences and keyless tables.
//! The delay is here too, because it depends on the same modes.

use std::time::Duration;

use walbraid_reader::config::Options;

use super::ConfigValidator;

/// What to do about a table that would be published without a replica identity.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum KeylessTables {
    /// Do not publish.
    Refuse,
    /// Give it REPLICA IDENTITY FULL.
    Full,
}

pub(super) fn read_keyless_tables(check: &mut ConfigValidator) -> Option<KeylessTables> {
    match check.optional("publisher.keyless_tables")?.as_str() {
        "full" => Some(KeylessTables::Full),
        _ => Some(KeylessTables::Refuse),
    }
}

/// Sets the modes in `options`, whose other fields must already be set.
pub(super) fn read_modes(check: &mut ConfigValidator, options: &mut Options) {
    options.replicates_ddl = check.text("ddl.mode") == "replicate";
    options.replicates_grants = check.text("ddl.grants") == "replicate";
    options.trusted_roles = check.list("ddl.trusted_roles");
    options.drift_interval_ms = check.number("ddl.drift_interval_ms");
    options.accepted_drift = check.list("ddl.accepted_drift");
    options.replicates_sequences = check.text("sequences.mode") == "replicate";
    let is_two_way = options.may_be_two_way();
    options.delay = Duration::from_millis(check.number("consumer.delay"));
    if options.is_delayed() && is_two_way {
        let message = "\"consumer.delay\" cannot be used with \"publisher.origin\" = \"none\" or \
                       \"conflicts.feedback_slots\"";
        let hint = "Delay a further subscriber that takes no writes.";
        check.refuse(Some("consumer.delay"), message.to_owned(), Some(hint));
    }
    if options.replicates_sequences && is_two_way {
        let message = "\"sequences.mode\" = \"replicate\" cannot be used with \
                       \"publisher.origin\" = \"none\" or \"conflicts.feedback_slots\"";
        let hint = "In two-way replication, each server needs its own range of values.";
        check.refuse(Some("sequences.mode"), message.to_owned(), Some(hint));
    }
}
