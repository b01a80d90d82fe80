//! Logs the properties of a new walsender session that an operator should know.

use super::Producer;
use crate::claim::session::WalsenderSession;
use crate::source::facts;
use crate::source::two_phase::{self, TwoPhaseDecoding};

impl Producer {
    pub(super) fn log_temporary_options(&self, session: &WalsenderSession) {
        if session.is_whole_for_now && !self.forbids_streaming {
            tracing::info!(
                event = "streaming_suspended",
                "slot \"{}\" is far behind: streaming of large transactions is off up to {}",
                self.config.publisher.slot,
                session.timelines.wal_end
            );
        }
        if self.omits_messages {
            tracing::info!(
                event = "messages_omitted",
                "logical messages from {} to {} are left out; rows are not affected",
                session.confirmed,
                session.timelines.wal_end
            );
        }
    }

    /// Says that the publisher waits for us, if it does.
    pub(super) fn tell_of_commits(&mut self, session: &WalsenderSession) {
        let application = self.config.publisher.connect.application_name();
        if session.facts.awaits(application) && !std::mem::replace(&mut self.told_of_commits, true)
        {
            let [message, detail, hint] = facts::AWAITED;
            tracing::warn!(
                event = "commits_await_producer",
                "{message}. {detail} {hint}"
            );
        }
    }

    pub(super) fn tell_of_two_phase(&mut self, session: &WalsenderSession) {
        let slot = &self.config.publisher.slot;
        match session.decoding {
            TwoPhaseDecoding::AtCommit if self.config.publisher.two_phase => {
                if !std::mem::replace(&mut self.told_of_two_phase, true) {
                    let (message, detail, hint) = two_phase::not_switched(slot);
                    tracing::warn!(
                        event = "two_phase_not_enabled",
                        "{message}. {detail} {hint}"
                    );
                }
            }
            TwoPhaseDecoding::AtCommit => {}
            TwoPhaseDecoding::NotYet => tracing::info!(
                event = "two_phase_pending",
                "slot \"{slot}\" will decode at PREPARE once it is confirmed up to {}",
                session.timelines.wal_end
            ),
            TwoPhaseDecoding::Switching => tracing::info!(
                event = "two_phase_enabled",
                "slot \"{slot}\" decodes at PREPARE from {} on",
                session.two_phase_lsn
            ),
            TwoPhaseDecoding::AtPrepare if self.config.publisher.two_phase => {}
            TwoPhaseDecoding::AtPrepare => {
                if !std::mem::replace(&mut self.told_of_two_phase, true) {
                    tracing::warn!(
                        event = "two_phase_setting_ignored",
                        "slot \"{slot}\" decodes at PREPARE, though \"publisher.two_phase\" is \
                         false; the setting is ignored"
                    );
                }
            }
        }
    }
}
