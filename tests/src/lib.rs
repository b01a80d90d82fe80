//! The harness of the tests that need real servers and the built binary.
//!
//! It owns: a stack (`stack`), a place of its own for each test on it (`bed`: databases, topic,
//! slot, stream), the processes under test (`process`) with their events (`log`) and temporary
//! failures (`trouble`), conditions with deadlines (`wait`), a TCP proxy for network faults
//! (`proxy`), an HTTP front that refuses (`front`), a broker that lets nobody in (`login`),
//! connections that use up a server (`walsender`), a full disk (`disk`), the comparison of both
//! sides (`oracle`), a reader that watches an invariant (`watch`), a load (`bank`) and an
//! application that must not be disturbed (`application`).
//!
//! It does not own what is tested: it speaks to walbraid only as a user does, through the binary,
//! its configuration file, its exit codes and its logs. Failures of the harness are panics, because
//! the only caller is a test.

#![allow(clippy::unwrap_used)]

pub mod application;
pub mod bank;
pub mod bed;
mod bytes;
pub mod clients;
pub mod cluster;
pub mod committed;
pub mod config;
pub mod connect;
pub mod disk;
pub mod front;
pub mod gateway;
pub mod log;
pub mod login;
pub mod managed;
pub mod oracle;
pub mod pooler;
pub mod process;
pub mod proxy;
pub mod receipts;
pub mod registry;
pub mod scrub_reads;
pub mod secured;
pub mod service;
pub mod session;
pub mod site;
pub mod soak;
pub mod stack;
pub mod standby;
pub mod stock;
pub mod text;
pub mod topic;
pub mod trouble;
pub mod wait;
pub mod walsender;
pub mod watch;
pub mod witness;
pub mod workspace;
