//! The librdkafka calls that rdkafka lacks: new credentials, the reason for a refused topic,
//! topic ids and privileges, cached offsets, a flush that lasts, and record headers of any name.
//!
//! rdkafka's token callback is no substitute: it runs only while a client is polled, which an admin
//! client never is, and it cannot send SASL extensions.

#![allow(unsafe_code)]

use std::collections::{BTreeMap, HashMap};
use std::ffi::{CStr, CString, c_char};
use std::time::Duration;

use rdkafka::admin::AdminClient;
use rdkafka::client::Client;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, StreamConsumer};
use rdkafka::message::BorrowedMessage;
use rdkafka::producer::{FutureProducer, Producer, ProducerContext, ThreadedProducer};
use rdkafka::types::{RDKafkaErrorCode, RDKafkaRespErr};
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

/// Makes a producer send its records without lingering, and blocks until all are reported or
/// `timeout` has passed. Returns whether all are. rdkafka's own `flush` lets `linger.ms` apply
/// again while it waits.
pub fn flush<C: ProducerContext>(producer: &ThreadedProducer<C>, timeout: Duration) -> bool {
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    // SAFETY: the client outlives the call, which is thread-safe. It only waits, while the
    // producer's own thread serves the reports.
    let code = unsafe { bindings::rd_kafka_flush(producer.client().native_ptr(), timeout_ms) };
    code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR
}

/// A partition's high watermark in the client's last fetch response. It sends no request.
pub fn cached_end_offset(client: &impl Handle, topic: &str, partition: i32) -> Option<i64> {
    let (_, end) = read_cached_offsets(client, topic, partition)?;
    (end >= 0).then_some(end)
}

/// Like [`cached_end_offset`], for the partition's first offset.
pub(crate) fn cached_start_offset(
    client: &impl Handle,
    topic: &str,
    partition: i32,
) -> Option<i64> {
    let (start, _) = read_cached_offsets(client, topic, partition)?;
    (start >= 0).then_some(start)
}

fn read_cached_offsets(client: &impl Handle, topic: &str, partition: i32) -> Option<(i64, i64)> {
    let topic = CString::new(topic).ok()?;
    let (mut start, mut end) = (-1, -1);
    // SAFETY: the client, the name and both integers outlive the call, which is thread-safe.
    let code = unsafe {
        bindings::rd_kafka_get_watermark_offsets(
            client.handle().native_ptr(),
            topic.as_ptr(),
            partition,
            &raw mut start,
            &raw mut end,
        )
    };
    (code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR).then_some((start, end))
}

/// The names and values of a record's headers, without those whose name is not UTF-8 or whose
/// value is null. A name ends at its first NUL.
///
/// Any program can write such headers, and rdkafka's own accessors panic at such a name.
pub fn read_headers<'a>(
    record: &'a BorrowedMessage<'_>,
) -> impl Iterator<Item = (&'a str, &'a [u8])> {
    let mut list = std::ptr::null_mut();
    // SAFETY: the record is alive, and owns the list. The list is set only if the call succeeds.
    let count = unsafe {
        match bindings::rd_kafka_message_headers(record.ptr(), &raw mut list) {
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR => bindings::rd_kafka_header_cnt(list),
            _ => 0,
        }
    };
    (0..count).filter_map(move |index| {
        let (mut name, mut value, mut size) = (std::ptr::null(), std::ptr::null(), 0);
        // SAFETY: the list, its names and its values stay unchanged while the record is borrowed.
        // A call that sets `value` also sets its `size` and a NUL-terminated `name`.
        unsafe {
            let (name_out, value_out) = (&raw mut name, &raw mut value);
            bindings::rd_kafka_header_get_all(list, index, name_out, value_out, &raw mut size);
            if value.is_null() {
                return None;
            }
            let name = CStr::from_ptr(name).to_str().ok()?;
            Some((name, std::slice::from_raw_parts(value.cast(), size)))
        }
    })
}

/// An error code, and the reason that the broker or the client gave.
pub(crate) type AdminError = (RDKafkaErrorCode, String);

/// Creates topics of one shape in one request, and blocks until the broker responds. Returns the
/// errors by name. They include the broker's reason, which rdkafka discards.
pub(crate) fn create_topics(
    client: &impl Handle,
    names: &[String],
    (partitions, replicas): (i32, i32),
    settings: &BTreeMap<&str, String>,
    only_validates: bool,
    timeout: Duration,
) -> Result<HashMap<String, AdminError>, AdminError> {
    let invalid = |reason: String| (RDKafkaErrorCode::InvalidArgument, reason);
    let text = |text: &str| CString::new(text).map_err(|error| invalid(error.to_string()));
    let names = Result::<Vec<_>, _>::from_iter(names.iter().map(|name| text(name)))?;
    let mut pairs = Vec::new();
    for (key, value) in settings {
        pairs.push((text(key)?, text(value)?));
    }
    let (handle, mut reason) = (client.handle().native_ptr(), [0u8; 512]);
    // SAFETY: the client and the strings outlive the calls, which copy them, and all lengths are
    // those of `reason`. Each object is destroyed once, after its last use. The request has its own
    // timeout, so the poll returns its result event, which owns the strings read from it.
    unsafe {
        let mut requests = Vec::new();
        for name in &names {
            let request = bindings::rd_kafka_NewTopic_new(
                name.as_ptr(),
                partitions,
                replicas,
                reason.as_mut_ptr().cast(),
                reason.len(),
            );
            if request.is_null() {
                bindings::rd_kafka_NewTopic_destroy_array(requests.as_mut_ptr(), requests.len());
                return Err(invalid(owned(reason.as_ptr().cast())));
            }
            for (key, value) in &pairs {
                bindings::rd_kafka_NewTopic_set_config(request, key.as_ptr(), value.as_ptr());
            }
            requests.push(request);
        }
        let operation = bindings::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_CREATETOPICS;
        let options = bindings::rd_kafka_AdminOptions_new(handle, operation);
        bindings::rd_kafka_AdminOptions_set_operation_timeout(
            options,
            timeout.as_millis() as i32,
            reason.as_mut_ptr().cast(),
            reason.len(),
        );
        bindings::rd_kafka_AdminOptions_set_validate_only(
            options,
            i32::from(only_validates),
            reason.as_mut_ptr().cast(),
            reason.len(),
        );
        let (queue, length) = (bindings::rd_kafka_queue_new(handle), requests.len());
        bindings::rd_kafka_CreateTopics(handle, requests.as_mut_ptr(), length, options, queue);
        bindings::rd_kafka_NewTopic_destroy_array(requests.as_mut_ptr(), length);
        bindings::rd_kafka_AdminOptions_destroy(options);
        let event = bindings::rd_kafka_queue_poll(queue, -1);
        bindings::rd_kafka_queue_destroy(queue);
        if event.is_null() {
            return Err((RDKafkaErrorCode::Unknown, "no response".to_owned()));
        }
        let code = RDKafkaErrorCode::from(bindings::rd_kafka_event_error(event));
        let reason = owned(bindings::rd_kafka_event_error_string(event));
        let (result, mut count) = (bindings::rd_kafka_event_CreateTopics_result(event), 0);
        let mut errors = HashMap::new();
        if code == RDKafkaErrorCode::NoError && !result.is_null() {
            let topics = bindings::rd_kafka_CreateTopics_result_topics(result, &raw mut count);
            for topic in (0..count).map(|index| *topics.add(index)) {
                let code = RDKafkaErrorCode::from(bindings::rd_kafka_topic_result_error(topic));
                if code != RDKafkaErrorCode::NoError {
                    let name = owned(bindings::rd_kafka_topic_result_name(topic));
                    let reason = owned(bindings::rd_kafka_topic_result_error_string(topic));
                    errors.insert(name, (code, reason));
                }
            }
        }
        bindings::rd_kafka_event_destroy(event);
        match code {
            RDKafkaErrorCode::NoError => Ok(errors),
            code => Err((code, reason)),
        }
    }
}

/// A topic that exists.
#[derive(Clone, Debug)]
pub struct TopicDescription {
    /// Brokers without topic ids give all zeros.
    pub id: String,
    /// The number of its partitions.
    pub partitions: usize,
    /// The fewest replicas of any partition.
    pub(crate) replicas: usize,
    /// The user's permitted operations, if they were requested and the broker reports them.
    pub(crate) operations: Option<Vec<AclOperation>>,
}

/// An operation that walbraid needs an ACL for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AclOperation {
    /// Fetching records, or joining a group.
    Read,
    /// Producing records, or using a transactional id.
    Write,
    /// Reading a group's offsets.
    Describe,
    /// Reading a topic's settings.
    DescribeConfigs,
}

/// The description or the error of each topic, by name. Blocks for the request timeout at most.
pub(crate) fn describe_topics(
    client: &impl Handle,
    names: &[String],
) -> Result<HashMap<String, Result<TopicDescription, RDKafkaErrorCode>>, RDKafkaErrorCode> {
    describe_topics_with(client, names, false)
}

/// Like [`describe_topics`]. Asking for the operations makes the broker authorize each of them.
pub(crate) fn describe_topics_with(
    client: &impl Handle,
    names: &[String],
    wants_operations: bool,
) -> Result<HashMap<String, Result<TopicDescription, RDKafkaErrorCode>>, RDKafkaErrorCode> {
    let names: Result<Vec<_>, _> = names.iter().map(|name| CString::new(&**name)).collect();
    let names = names.map_err(|_| RDKafkaErrorCode::InvalidArgument)?;
    let mut pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();
    let handle = client.handle().native_ptr();
    // SAFETY: the client and the strings outlive the calls, which copy them. Each object is
    // destroyed once, after its last use. The request has its own timeout, so the poll returns its
    // result event, which owns the `count` descriptions and everything read from them.
    unsafe {
        let request =
            bindings::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), names.len());
        let queue = bindings::rd_kafka_queue_new(handle);
        let operation = bindings::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
        let options = bindings::rd_kafka_AdminOptions_new(handle, operation);
        // This fails only with the options of another request.
        bindings::rd_kafka_AdminOptions_set_include_authorized_operations(
            options,
            i32::from(wants_operations),
        );
        bindings::rd_kafka_DescribeTopics(handle, request, options, queue);
        bindings::rd_kafka_AdminOptions_destroy(options);
        bindings::rd_kafka_TopicCollection_destroy(request);
        let event = bindings::rd_kafka_queue_poll(queue, -1);
        bindings::rd_kafka_queue_destroy(queue);
        if event.is_null() {
            return Err(RDKafkaErrorCode::Unknown);
        }
        let code = RDKafkaErrorCode::from(bindings::rd_kafka_event_error(event));
        let (result, mut count) = (bindings::rd_kafka_event_DescribeTopics_result(event), 0);
        let mut found = HashMap::new();
        if code == RDKafkaErrorCode::NoError && !result.is_null() {
            let topics = bindings::rd_kafka_DescribeTopics_result_topics(result, &raw mut count);
            for topic in (0..count).map(|index| *topics.add(index)) {
                let error = bindings::rd_kafka_TopicDescription_error(topic);
                let id = bindings::rd_kafka_TopicDescription_topic_id(topic);
                let description = if error.is_null() {
                    let high = bindings::rd_kafka_Uuid_most_significant_bits(id);
                    let low = bindings::rd_kafka_Uuid_least_significant_bits(id);
                    let (id, mut partitions) = (format!("{high:016x}{low:016x}"), 0);
                    bindings::rd_kafka_TopicDescription_partitions(topic, &raw mut partitions);
                    Ok(TopicDescription {
                        id,
                        partitions,
                        replicas: count_replicas(topic),
                        operations: read_operations(topic),
                    })
                } else {
                    Err(bindings::rd_kafka_error_code(error).into())
                };
                found.insert(
                    owned(bindings::rd_kafka_TopicDescription_name(topic)),
                    description,
                );
            }
        }
        bindings::rd_kafka_event_destroy(event);
        match code {
            RDKafkaErrorCode::NoError => Ok(found),
            code => Err(code),
        }
    }
}

/// # Safety
///
/// `topic` must point to a live description.
unsafe fn count_replicas(topic: *const bindings::rd_kafka_TopicDescription_t) -> usize {
    let mut length = 0;
    // SAFETY: the description owns the list, which has `length` elements.
    unsafe {
        let partitions = bindings::rd_kafka_TopicDescription_partitions(topic, &raw mut length);
        let counts = (0..length).map(|index| {
            let mut count = 0;
            bindings::rd_kafka_TopicPartitionInfo_replicas(*partitions.add(index), &raw mut count);
            count
        });
        counts.min().unwrap_or_default()
    }
}

/// # Safety
///
/// `topic` must point to a live description.
unsafe fn read_operations(
    topic: *const bindings::rd_kafka_TopicDescription_t,
) -> Option<Vec<AclOperation>> {
    use bindings::rd_kafka_AclOperation_t as Native;
    let mut count = 0;
    // SAFETY: the description owns the list, which has `count` elements unless it is null.
    let granted = unsafe {
        let list = bindings::rd_kafka_TopicDescription_authorized_operations(topic, &raw mut count);
        if list.is_null() || count == 0 {
            return None;
        }
        std::slice::from_raw_parts(list, count)
    };
    // The topic was described, so a list without that operation is not a real one.
    if !granted.contains(&Native::RD_KAFKA_ACL_OPERATION_DESCRIBE) {
        return None;
    }
    let known = granted.iter().filter_map(|operation| match operation {
        Native::RD_KAFKA_ACL_OPERATION_READ => Some(AclOperation::Read),
        Native::RD_KAFKA_ACL_OPERATION_WRITE => Some(AclOperation::Write),
        Native::RD_KAFKA_ACL_OPERATION_DESCRIBE => Some(AclOperation::Describe),
        Native::RD_KAFKA_ACL_OPERATION_DESCRIBE_CONFIGS => Some(AclOperation::DescribeConfigs),
        _ => None,
    });
    Some(known.collect())
}

/// # Safety
///
/// `text` must be null or point to a NUL-terminated string.
unsafe fn owned(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: the caller guarantees it.
    unsafe { CStr::from_ptr(text) }
        .to_string_lossy()
        .into_owned()
}
