//! The consumer against a real subscriber, Kafka and registry; the log is written here, record by
//! record, with no producer.
//!
//! The servers are those of `walbraid_tests::stack`. Each test has its own database, topic and
//! group.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod altered;
mod apply;
mod away;
mod batches;
mod bed;
mod calling;
mod crew;
mod explain;
mod families;
mod fence;
mod fingerprint;
mod folding;
mod growing;
mod key_plans;
mod keys;
mod large;
mod locating;
mod log;
mod login;
mod member;
mod misfortune;
mod narrowing;
mod partitions;
mod patience;
mod patterns;
mod recovery;
mod references;
mod scalars;
mod schema;
mod sharing;
mod silence;
mod texts;
mod transaction_reader;
mod triggers;
mod trouble;
mod truncate;
mod twophase;
mod unique_values;
mod values;
