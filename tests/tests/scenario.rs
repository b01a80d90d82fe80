//! Scenarios: the built binary carries what a user does, on real servers.
//!
//! Each test has a place of its own on the shared stack, so all of them run side by side.

#![allow(clippy::unwrap_used)]

#[path = "scenario/advice.rs"]
mod advice;
#[path = "scenario/case.rs"]
mod case;
#[path = "scenario/check.rs"]
mod check;
#[path = "scenario/commands.rs"]
mod commands;
#[path = "scenario/compression.rs"]
mod compression;
#[path = "scenario/conflicts.rs"]
mod conflicts;
#[path = "scenario/copier.rs"]
mod copier;
#[path = "scenario/copy.rs"]
mod copy;
#[path = "scenario/copy_commands.rs"]
mod copy_commands;
#[path = "scenario/create_schema.rs"]
mod create_schema;
#[path = "scenario/cutover.rs"]
mod cutover;
#[path = "scenario/demo.rs"]
mod demo;
#[path = "scenario/dependence.rs"]
mod dependence;
#[path = "scenario/dependency_order.rs"]
mod dependency_order;
#[path = "scenario/doctor.rs"]
mod doctor;
#[path = "scenario/exclusion.rs"]
mod exclusion;
#[path = "scenario/fan_out.rs"]
mod fan_out;
#[path = "scenario/identity.rs"]
mod identity;
#[path = "scenario/installation.rs"]
mod installation;
#[path = "scenario/log.rs"]
mod log;
#[path = "scenario/members.rs"]
mod members;
#[path = "scenario/names.rs"]
mod names;
#[path = "scenario/narrowing.rs"]
mod narrowing;
#[path = "scenario/out_of_sync.rs"]
mod out_of_sync;
#[path = "scenario/parallel.rs"]
mod parallel;
#[path = "scenario/partition_keys.rs"]
mod partition_keys;
#[path = "scenario/partitions.rs"]
mod partitions;
#[path = "scenario/pipeline.rs"]
mod pipeline;
#[path = "scenario/publications.rs"]
mod publications;
#[path = "scenario/recovery.rs"]
mod recovery;
#[path = "scenario/refused.rs"]
mod refused;
#[path = "scenario/routing.rs"]
mod routing;
#[path = "scenario/schemas.rs"]
mod schemas;
#[path = "scenario/scripts.rs"]
mod scripts;
#[path = "scenario/setup.rs"]
mod setup;
#[path = "scenario/shape.rs"]
mod shape;
#[path = "scenario/split.rs"]
mod split;
#[path = "scenario/statements.rs"]
mod statements;
#[path = "scenario/status_page.rs"]
mod status_page;
#[path = "scenario/subscriber.rs"]
mod subscriber;
#[path = "scenario/table_checks.rs"]
mod table_checks;
#[path = "scenario/table_sync.rs"]
mod table_sync;
#[path = "scenario/tables.rs"]
mod tables;
#[path = "scenario/tail.rs"]
mod tail;
#[path = "scenario/transactions.rs"]
mod transactions;
#[path = "scenario/truncate.rs"]
mod truncate;
#[path = "scenario/values.rs"]
mod values;
#[path = "scenario/verify.rs"]
mod verify;
#[path = "scenario/versions.rs"]
mod versions;
