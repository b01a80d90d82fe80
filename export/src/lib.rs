//! Writes a stream's changes to one Kafka topic per table, in Debezium's format.
