//! The names of librdkafka's properties, by the kind of client that takes them.
//!
//! Owns the lists and nothing else: what may be set is in [`super::kafka`], whether a value is
//! right is librdkafka's own word. The lists are needed for two things the library cannot be asked:
//! which client a property belongs to (the other one would warn of it), and which known name an
//! unknown one was meant to be. Call-backs, handles and plug-ins are no text and not in the lists.
//! A test asks the linked library for each of them.

/// Which client takes a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PropertyScope {
    /// Producer and consumer.
    Both,
    /// The producer alone.
    Producer,
    /// The consumer alone.
    Consumer,
}

/// The scope of a property, or none when there is no such property.
pub(crate) fn scope(name: &str) -> Option<PropertyScope> {
    all()
        .find(|(known, _)| *known == name)
        .map(|(_, scope)| scope)
}

/// Every property with its scope.
pub(crate) fn all() -> impl Iterator<Item = (&'static str, PropertyScope)> {
    [
        (BOTH, PropertyScope::Both),
        (ADDED, PropertyScope::Both),
        (PRODUCER, PropertyScope::Producer),
        (CONSUMER, PropertyScope::Consumer),
    ]
    .into_iter()
    .flat_map(|(names, scope)| names.split_whitespace().map(move |name| (name, scope)))
}

/// Properties that walbraid adds to librdkafka's.
const ADDED: &str =
    "sasl.oauthbearer.client.secret_file sasl.oauthbearer.token_command sasl.password_file";

/// What every client takes.
const BOTH: &str = "\
    allow.auto.create.topics api.version.fallback.ms api.version.request \
    api.version.request.timeout.ms bootstrap.servers broker.address.family broker.address.ttl \
    broker.version.fallback client.dns.lookup client.id client.rack connections.max.idle.ms \
    debug enable.metrics.push enable.random.seed enable.sasl.oauthbearer.unsecure.jwt \
    enable.ssl.certificate.verification https.ca.location https.ca.pem log.connection.close \
    log.thread.name log_level max.in.flight max.in.flight.requests.per.connection \
    message.copy.max.bytes message.max.bytes metadata.broker.list metadata.max.age.ms \
    metadata.recovery.rebootstrap.trigger.ms metadata.recovery.strategy \
    receive.message.max.bytes reconnect.backoff.jitter.ms reconnect.backoff.max.ms \
    reconnect.backoff.ms retry.backoff.max.ms retry.backoff.ms sasl.kerberos.keytab \
    sasl.kerberos.kinit.cmd sasl.kerberos.min.time.before.relogin sasl.kerberos.principal \
    sasl.kerberos.service.name sasl.mechanism sasl.mechanisms \
    sasl.oauthbearer.assertion.algorithm sasl.oauthbearer.assertion.claim.aud \
    sasl.oauthbearer.assertion.claim.exp.seconds sasl.oauthbearer.assertion.claim.iss \
    sasl.oauthbearer.assertion.claim.jti.include sasl.oauthbearer.assertion.claim.nbf.seconds \
    sasl.oauthbearer.assertion.claim.sub sasl.oauthbearer.assertion.file \
    sasl.oauthbearer.assertion.jwt.template.file sasl.oauthbearer.assertion.private.key.file \
    sasl.oauthbearer.assertion.private.key.passphrase sasl.oauthbearer.assertion.private.key.pem \
    sasl.oauthbearer.client.credentials.client.id \
    sasl.oauthbearer.client.credentials.client.secret sasl.oauthbearer.client.id \
    sasl.oauthbearer.client.secret sasl.oauthbearer.config sasl.oauthbearer.extensions \
    sasl.oauthbearer.grant.type sasl.oauthbearer.metadata.authentication.type \
    sasl.oauthbearer.method sasl.oauthbearer.scope sasl.oauthbearer.token.endpoint.url \
    sasl.password sasl.username security.protocol socket.blocking.max.ms \
    socket.connection.setup.timeout.ms socket.keepalive.enable socket.max.fails \
    socket.nagle.disable socket.receive.buffer.bytes socket.send.buffer.bytes socket.timeout.ms \
    ssl.ca.certificate.stores ssl.ca.location ssl.ca.pem ssl.certificate.location \
    ssl.certificate.pem ssl.cipher.suites ssl.crl.location ssl.curves.list \
    ssl.endpoint.identification.algorithm ssl.engine.id ssl.engine.location ssl.key.location \
    ssl.key.password ssl.key.pem ssl.keystore.location ssl.keystore.password ssl.providers \
    ssl.sigalgs.list statistics.interval.ms topic.blacklist topic.metadata.propagation.max.ms \
    topic.metadata.refresh.fast.cnt topic.metadata.refresh.fast.interval.ms \
    topic.metadata.refresh.interval.ms topic.metadata.refresh.sparse";

/// What a producer takes.
const PRODUCER: &str = "\
    acks batch.num.messages batch.size compression.codec compression.level compression.type \
    delivery.report.only.error delivery.timeout.ms enable.gapless.guarantee enable.idempotence \
    linger.ms message.send.max.retries message.timeout.ms partitioner produce.offset.report \
    queue.buffering.backpressure.threshold queue.buffering.max.kbytes \
    queue.buffering.max.messages queue.buffering.max.ms queuing.strategy request.required.acks \
    request.timeout.ms retries sticky.partitioning.linger.ms transaction.timeout.ms \
    transactional.id";

/// What a consumer takes.
const CONSUMER: &str = "\
    auto.commit.enable auto.commit.interval.ms auto.offset.reset check.crcs \
    consume.callback.max.messages coordinator.query.interval.ms enable.auto.commit \
    enable.auto.offset.store enable.partition.eof fetch.error.backoff.ms fetch.max.bytes \
    fetch.message.max.bytes fetch.min.bytes fetch.queue.backoff.ms fetch.wait.max.ms group.id \
    group.instance.id group.protocol group.protocol.type group.remote.assignor \
    heartbeat.interval.ms isolation.level max.partition.fetch.bytes max.poll.interval.ms \
    offset.store.method offset.store.path offset.store.sync.interval.ms \
    partition.assignment.strategy queued.max.messages.kbytes queued.min.messages \
    session.timeout.ms";

#[cfg(test)]
mod tests {
    use rdkafka::ClientConfig;
    use rdkafka::error::KafkaError;

    use super::*;

    #[test]
    fn the_linked_library_knows_every_name() {
        let unknown = |name: &str| match ClientConfig::new().set(name, "?").create_native_config() {
            Err(KafkaError::ClientConfig(_, reason, _, _)) => reason.contains("No such"),
            _ => false,
        };
        assert!(unknown("no.such.property"));
        for (name, _) in all() {
            assert_eq!(
                unknown(name),
                ADDED.split(' ').any(|added| added == name),
                "{name}"
            );
        }
    }

    #[test]
    fn scopes() {
        assert_eq!(scope("bootstrap.servers"), Some(PropertyScope::Both));
        assert_eq!(scope("linger.ms"), Some(PropertyScope::Producer));
        assert_eq!(scope("session.timeout.ms"), Some(PropertyScope::Consumer));
        assert_eq!(scope("session.timeout"), None);
    }
}
