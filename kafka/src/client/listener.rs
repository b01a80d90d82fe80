//! Tells a producer's context of throttling and of closed connections.
//!
//! rdkafka offers the throttle time only in the statistics, which keep two histograms for each
//! topic. An export can have thousands of topics. A closed connection gives at most a log line,
//! which arrives later, and is left out if it repeats an earlier one.

#![allow(unsafe_code)]

use std::ffi::{CString, c_char, c_int, c_void};
use std::os::fd::{FromRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::{Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, bindings};

use super::create;

/// librdkafka's default if a bootstrap server's name contains "azure".
const AZURE_IDLE_MS: &str = "230000";

/// A context that learns what happens to its client's connections.
pub trait BrokerListener: ClientContext {
    /// A broker ignores the client's requests for `delay`. The thread that polls calls this.
    fn note_throttle(&self, delay: Duration);

    /// The client is closing a socket. That socket's thread calls this before it connects again.
    fn note_disconnection(&self);
}

/// Creates a producer that reports to its context.
///
/// rdkafka cannot set the callbacks before the client exists, so the client gets its brokers last.
pub fn create_listening_producer<C: ProducerContext + BrokerListener + 'static>(
    config: &ClientConfig,
    context: C,
) -> KafkaResult<Arc<ThreadedProducer<C>>> {
    let mut config = config.clone();
    let brokers = take_brokers(&mut config);
    let producer = create::<C, ThreadedProducer<C>>(&config, context)?;
    let client = producer.client();
    let handle = client.native_ptr();
    // SAFETY: the client outlives the calls, and its configuration is a mutable part of it. Only
    // the brokers' threads read what the setters write. Those start afterwards, except with
    // canonical names, where they find either no callback or this one. The callbacks are set only
    // if they will get the context.
    let added = unsafe {
        let opaque = bindings::rd_kafka_opaque(handle).cast::<C>();
        if !std::ptr::eq(opaque, Arc::as_ptr(client.context())) {
            let message = "this build of rdkafka does not report closed connections";
            return Err(KafkaError::ClientCreation(message.to_owned()));
        }
        let native = bindings::rd_kafka_conf(handle).cast_mut();
        bindings::rd_kafka_conf_set_throttle_cb(native, Some(report_throttle::<C>));
        bindings::rd_kafka_conf_set_closesocket_cb(native, Some(close_socket::<C>));
        brokers.map(|list| bindings::rd_kafka_brokers_add(handle, list.as_ptr()))
    };
    if added == Some(0) {
        let message = "\"bootstrap.servers\" has no valid address";
        return Err(KafkaError::ClientCreation(message.to_owned()));
    }
    Ok(producer)
}

/// Removes the bootstrap servers, unless they need canonical names. librdkafka resolves those only
/// for the configured servers, so such a client connects at once.
fn take_brokers(config: &mut ClientConfig) -> Option<CString> {
    let lookup = config.get("client.dns.lookup");
    if lookup.is_some_and(|mode| !mode.eq_ignore_ascii_case("use_all_dns_ips")) {
        return None;
    }
    let servers = config.get("bootstrap.servers")?;
    let brokers = CString::new(servers).ok()?;
    let is_azure = servers.to_ascii_lowercase().contains("azure");
    if is_azure && config.get("connections.max.idle.ms").is_none() {
        config.set("connections.max.idle.ms", AZURE_IDLE_MS);
    }
    config.remove("bootstrap.servers");
    Some(brokers)
}

/// # Safety
///
/// `context` must point to a live `C`.
unsafe extern "C" fn report_throttle<C: BrokerListener>(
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

/// # Safety
///
/// `context` must point to a live `C`, and the caller must give up the open `socket`.
unsafe extern "C" fn close_socket<C: BrokerListener>(socket: c_int, context: *mut c_void) -> c_int {
    // SAFETY: a client ends its threads before it drops its context. librdkafka calls this once
    // for each socket, instead of closing it.
    unsafe {
        (*context.cast::<C>()).note_disconnection();
        drop(OwnedFd::from_raw_fd(socket));
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_are_added_later_only_with_the_same_effect() {
        const CANONICAL: &str = "resolve_canonical_bootstrap_servers_only";
        for (servers, name, value, is_taken, idle_ms) in [
            (
                "a:1,b:2",
                "client.dns.lookup",
                "use_all_dns_ips",
                true,
                None,
            ),
            ("a:1", "client.dns.lookup", CANONICAL, false, None),
            ("Azure:1", "acks", "all", true, Some(AZURE_IDLE_MS)),
            ("azure:1", "connections.max.idle.ms", "5", true, Some("5")),
        ] {
            let mut config = ClientConfig::new();
            config.set("bootstrap.servers", servers).set(name, value);
            assert_eq!(take_brokers(&mut config).is_some(), is_taken, "{servers}");
            assert_eq!(config.get("bootstrap.servers").is_none(), is_taken);
            assert_eq!(config.get("connections.max.idle.ms"), idle_ms);
        }
    }
}
