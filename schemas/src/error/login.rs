//! Classifies failed Kafka logins and suggests fixes, for both the producer and the consumer.
//!
//! librdkafka uses one error code for a rejected user and for a login that a lost connection
//! interrupted. Likewise, a failed TLS handshake does not always mean a wrong certificate. Only the
//! error text distinguishes these cases. A rejection needs an operator; an interruption is retried.

use crate::error::{Stop, StopKind};

/// What a client was about when it failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Login {
    /// The TLS handshake.
    Tls,
    /// The user's name and password, or the mechanism that they are sent by.
    User,
}

/// What the client says where no broker had a say.
const CUT_OFF: &[&str] = &["Local: ", "SSL transport error"];

impl Login {
    /// The stop of a login that was refused, by the client's words; none of one that was cut off.
    pub fn refused(self, words: &str) -> Option<Stop> {
        if CUT_OFF.iter().any(|cut_off| words.contains(cut_off)) {
            return None;
        }
        let (message, hint) = match self {
            Login::Tls => (
                format!("could not establish TLS with Kafka: {words}"),
                "Set \"kafka.ssl.ca.location\" to the brokers' CA certificate. If they require \
                 a client certificate, also set \"kafka.ssl.certificate.location\".",
            ),
            Login::User => (
                format!("Kafka refuses the user: {words}"),
                "Check \"kafka.sasl.username\", \"kafka.sasl.password\" and \
                 \"kafka.sasl.mechanisms\".",
            ),
        };
        Some(Stop::new(StopKind::KafkaAuthorization, message).hint(hint))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_that_was_cut_off_is_no_refusal() {
        let check = |login: Login, words: &str, named: Option<&str>| {
            let hint = login.refused(words).and_then(|stop| stop.hint);
            let is_named = |name| hint.as_ref().is_some_and(|hint| hint.contains(name));
            assert_eq!(hint.is_some(), named.is_some(), "{words}");
            assert!(named.is_none_or(is_named), "{words}: {hint:?}");
        };
        check(
            Login::User,
            "SASL PLAIN mechanism handshake failed: Local: Broker transport failure: broker's \
             supported mechanisms: ",
            None,
        );
        check(
            Login::User,
            "Authentication (Local: Authentication failure)",
            None,
        );
        check(
            Login::User,
            "SASL PLAIN mechanism handshake failed: Broker: Unsupported SASL mechanism: broker's \
             supported mechanisms: SCRAM-SHA-512",
            Some("kafka.sasl.mechanisms"),
        );
        check(
            Login::User,
            "SASL authentication error: Authentication failed: Invalid username or password",
            Some("kafka.sasl.password"),
        );
        check(
            Login::Tls,
            "SSL handshake failed: SSL transport error: Connection timed out",
            None,
        );
        check(
            Login::Tls,
            "SSL handshake failed: error:0A000086:SSL routines::certificate verify failed",
            Some("kafka.ssl.ca.location"),
        );
    }
}
