//! Scenarios: the built binary carries what a user does, on real servers.
//!
//! Each test has a place of its own on the shared stack, so all of them run side by side.

#![allow(clippy::unwrap_used)]

mod advice;
mod case;
mod check;
mod commands;
mod compression;
mod conflicts;
mod copier;
mod copy;
mod copy_commands;
mod create_schema;
mod cutover;
mod ddl;
mod ddl_commands;
mod debezium;
mod demo;
mod dependence;
mod dependency_order;
mod doctor;
mod exclusion;
mod export;
mod fan_out;
mod first_steps;
mod foreign_records;
mod identity;
mod installation;
mod log;
mod logical_messages;
mod members;
mod names;
mod narrowing;
mod out_of_sync;
mod parallel;
mod partition_keys;
mod partition_roots;
mod partitions;
mod pipeline;
mod publications;
mod recovery;
mod refused;
mod refused_input;
mod reports;
mod routing;
mod schema_changes;
mod schemas;
mod scripts;
mod sequences;
mod setup;
mod shape;
mod split;
mod statements;
mod status_page;
mod subscriber;
mod table_checks;
mod table_sync;
mod tables;
mod tail;
mod transactions;
mod truncate;
mod values;
mod verify;
mod versions;
