"""Prints the committed Avro records of all topics of a prefix, as Confluent's client reads them.

    read_records.py BROKERS REGISTRY PREFIX START

It reads only the topics whose names continue with START.
The JSON object has the records of each topic. A key is its bytes, one character for each.
"""

import json
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

PATIENCE_S = 60


def main() -> None:
    brokers, registry, prefix, start = sys.argv[1:]
    decode = AvroDeserializer(SchemaRegistryClient({"url": registry, "timeout": PATIENCE_S}))
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "reader",
                         "enable.auto.commit": False, "enable.partition.eof": True,
                         "fetch.wait.max.ms": 10, "isolation.level": "read_committed"})
    topics = consumer.list_topics(timeout=PATIENCE_S).topics
    unread = {(name, number) for name, topic in topics.items() if name.startswith(prefix + start)
              for number in topic.partitions}
    records: dict[str, list[object]] = {}
    consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in unread])
    while unread:
        record = consumer.poll(PATIENCE_S)
        if record is None:
            sys.exit(f"no end of {unread}")
        topic = record.topic()
        if error := record.error():
            if error.code() != KafkaError._PARTITION_EOF:
                sys.exit(str(error))
            unread.discard((topic, record.partition()))
            continue
        records.setdefault(topic.removeprefix(prefix), []).append({
            "key": record.key(),
            "headers": record.headers(),
            "value": decode(record.value(), SerializationContext(topic, MessageField.VALUE)),
        })
    consumer.close()
    json.dump(records, sys.stdout, default=lambda data: data.decode("latin-1"))


if __name__ == "__main__":
    main()
