"""Reads an Avro export with Confluent's client, as an application does.

    read_export.py BROKERS REGISTRY PREFIX

Prints a JSON object: for each topic of the prefix, the last row of each key that is not deleted.
Fails if a key is created twice, which shows an event that was exported twice.
"""

import json
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

PATIENCE_S = 120


def main() -> None:
    brokers, registry, prefix = sys.argv[1:]
    decode = AvroDeserializer(SchemaRegistryClient({"url": registry, "timeout": PATIENCE_S}))
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "reader",
                         "enable.auto.commit": False, "enable.partition.eof": True,
                         "isolation.level": "read_committed"})
    topics = consumer.list_topics(timeout=PATIENCE_S).topics
    unread = {(name, number) for name, topic in topics.items() if name.startswith(prefix)
              for number in topic.partitions}
    rows: dict[str, dict[bytes, object]] = {name: {} for name, _ in unread}
    created = set()
    consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in unread])
    while unread:
        record = consumer.poll(PATIENCE_S)
        if record is None:
            sys.exit(f"no end of {unread}")
        topic, key = record.topic(), record.key()
        if error := record.error():
            if error.code() != KafkaError._PARTITION_EOF:
                sys.exit(str(error))
            unread.discard((topic, record.partition()))
        elif event := decode(record.value(), SerializationContext(topic, MessageField.VALUE)):
            rows[topic][key] = event["after"]
            if event["op"] == "c":
                if (topic, key) in created:
                    sys.exit(f"{topic}: {event['after']} was created twice")
                created.add((topic, key))
    consumer.close()
    json.dump({topic.removeprefix(prefix): [row for row in last.values() if row]
               for topic, last in rows.items()}, sys.stdout)


if __name__ == "__main__":
    main()
