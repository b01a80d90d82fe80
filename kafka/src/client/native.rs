//! The librdkafka calls that change a live client's credentials. rdkafka does not wrap them.
//!
//! rdkafka's token callback is no substitute: it runs only while a client is polled, which an admin
//! client never is, and it cannot send SASL extensions.

#![allow(unsafe_code)]

use std::ffi::{CStr, CString};
use std::time::Duration;

use rdkafka::admin::AdminClient;
use rdkafka::client::Client;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, StreamConsumer};
use rdkafka::producer::{FutureProducer, Producer, ProducerContext, ThreadedProducer};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientContext, bindings};

use crate::auth::token::BearerToken;

/// A consumer, producer or admin client.
pub trait Handle: Send + Sync + 'static {
    /// The underlying client.
    fn handle(&self) -> &Client<impl ClientContext>;

    /// Does the part of closing the client that is slow if it is left to `drop`.
    fn shut_down(&self) {}
}

impl<C: ConsumerContext + 'static> Handle for BaseConsumer<C> {
    fn handle(&self) -> &Client<impl ClientContext> {
        self.client()
    }

    /// rdkafka does the same in steps of 100 ms.
    fn shut_down(&self) {
        if self.close_queue().is_ok() {
            while !self.closed() {
                if self.poll(Duration::ZERO).is_none() {
                    std::thread::sleep(Duration::from_millis(1));
                }
            }
        }
    }
}

impl<C: ProducerContext + 'static> Handle for ThreadedProducer<C> {
    fn handle(&self) -> &Client<impl ClientContext> {
        self.client()
    }
}

impl<C: ClientContext + 'static> Handle for AdminClient<C> {
    fn handle(&self) -> &Client<impl ClientContext> {
        self.inner()
    }
}

impl<C: ConsumerContext + 'static> Handle for StreamConsumer<C> {
    fn handle(&self) -> &Client<impl ClientContext> {
        self.client()
    }
}

impl<C: ClientContext + 'static> Handle for FutureProducer<C> {
    fn handle(&self) -> &Client<impl ClientContext> {
        self.client()
    }
}

fn c_string(text: &str) -> Result<CString, String> {
    CString::new(text).map_err(|_| "a credential contains a NUL character".to_owned())
}

/// Sets the token for future logins. `extensions` alternates names and values.
pub(super) fn set_token(
    client: &impl Handle,
    token: &BearerToken,
    extensions: &[String],
) -> Result<(), String> {
    let value = c_string(&token.value)?;
    let extensions = extensions
        .iter()
        .map(|text| c_string(text))
        .collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = extensions.iter().map(|text| text.as_ptr()).collect();
    let mut reason = [0u8; 512];
    // SAFETY: the client and all strings outlive the call, which is thread-safe and copies them.
    // Both lengths are those of their buffers.
    let code = unsafe {
        bindings::rd_kafka_oauthbearer_set_token(
            client.handle().native_ptr(),
            value.as_ptr(),
            token.expires_at_ms,
            // Used only in librdkafka's log: the broker takes the principal from the token.
            c"walbraid".as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            reason.as_mut_ptr().cast(),
            reason.len(),
        )
    };
    if code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
        return Ok(());
    }
    let reason = CStr::from_bytes_until_nul(&reason).unwrap_or_default();
    Err(reason.to_string_lossy().into_owned())
}

/// Makes the client report, as an error event, that it has no token.
pub(super) fn set_token_failure(client: &impl Handle, reason: &str) {
    let reason = c_string(reason).unwrap_or_else(|_| c"unknown error".to_owned());
    // SAFETY: the client and the string outlive the call, which is thread-safe and copies it.
    unsafe {
        bindings::rd_kafka_oauthbearer_set_token_failure(
            client.handle().native_ptr(),
            reason.as_ptr(),
        );
    }
}

/// Sets the PLAIN or SCRAM credentials for future logins.
pub(super) fn set_password(client: &impl Handle, user: &str, password: &str) -> Result<(), String> {
    let (user, password) = (c_string(user)?, c_string(password)?);
    // SAFETY: the client and the strings outlive the call, which is thread-safe and copies them.
    // It returns an error only for a null argument.
    unsafe {
        bindings::rd_kafka_sasl_set_credentials(
            client.handle().native_ptr(),
            user.as_ptr(),
            password.as_ptr(),
        );
    }
    Ok(())
}
