//! Passes the throttle time of the brokers' responses to a client's context.
//!
//! rdkafka offers it only in the statistics, which keep two histograms for each topic. An export
//! can have thousands of topics.

#![allow(unsafe_code)]

use std::ffi::{c_char, c_int, c_void};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::client::Client;
use rdkafka::{ClientContext, bindings};

/// A context that learns when its client exceeds a quota.
#[doc(hidden)]
pub trait ThrottleListener: ClientContext {
    /// A broker ignores the client's requests for `delay`. The thread that polls calls this.
    fn note_throttle(&self, delay: Duration);
}

/// Makes a new client report to its context. Call it before the first request.
#[doc(hidden)]
pub fn listen_to_throttle<C: ThrottleListener>(client: &Client<C>) {
    let handle = client.native_ptr();
    // SAFETY: the client outlives the calls, and its configuration is a mutable part of it. The
    // setter stores one aligned pointer, which librdkafka tests for null before each use. The
    // callback is set only if librdkafka passes it the context.
    unsafe {
        let opaque = bindings::rd_kafka_opaque(handle).cast::<C>();
        if std::ptr::eq(opaque, Arc::as_ptr(client.context())) {
            let config = bindings::rd_kafka_conf(handle).cast_mut();
            bindings::rd_kafka_conf_set_throttle_cb(config, Some(report_throttle::<C>));
        }
    }
}

/// # Safety
///
/// `context` must point to a live `C`.
unsafe extern "C" fn report_throttle<C: ThrottleListener>(
    _client: *mut bindings::rd_kafka_t,
    _broker_name: *const c_char,
    _broker_id: i32,
    delay_ms: c_int,
    context: *mut c_void,
) {
    if let Ok(delay_ms @ 1..) = u64::try_from(delay_ms) {
        // SAFETY: only a poll calls this, and it borrows the client that owns the context.
        let context = unsafe { &*context.cast::<C>() };
        context.note_throttle(Duration::from_millis(delay_ms));
    }
}
