//! Turns a table's changes into the keys and values of Debezium's events.
