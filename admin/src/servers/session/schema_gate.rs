//! The gate that every session with the subscriber passes, so that commands read one version of
//! schema `walbraid`.
//!
//! A backup locks the schema's tables for as long as it runs. The upgrade then waits without
//! queueing for those locks, so it holds up no consumer.

use std::time::{Duration, Instant};

use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::Stop;
use walbraid_schemas::error::ErrorCode;
use walbraid_subscriber::store::schema;
use walbraid_subscriber::store::schema::blockers::BlockingReader;
use walbraid_wire::Sql;

use crate::config::SchemaAccess;
use crate::text::printable;

/// How long a promotion waits for readers before it ends their sessions.
const READER_GRACE: Duration = Duration::from_secs(15);

/// Upgrades an outdated schema, or refuses it for a command that only reads. Returns whether it
/// has upgraded. The command reports a schema that is missing, newer, or closed to its role.
pub(super) async fn pass_gate(sql: &Sql, access: SchemaAccess) -> Result<bool, Stop> {
    match schema::is_installed(sql).await {
        Err(Failure::Definite(stop)) if stop.code == Some(ErrorCode::OutdatedSchema) => {
            if access == SchemaAccess::Read {
                return Err(stop);
            }
            upgrade_schema(sql, access).await?;
            Ok(true)
        }
        _ => Ok(false),
    }
}

async fn upgrade_schema(sql: &Sql, access: SchemaAccess) -> Result<(), Failure> {
    let began = Instant::now();
    let mut reported = Vec::new();
    loop {
        let busy = match schema::upgrade(sql).await {
            Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => busy,
            outcome => return outcome,
        };
        let readers = BlockingReader::list(sql).await?;
        // A writer, such as a consumer in a large transaction, has no end that is worth awaiting.
        if readers.is_empty() && reported.is_empty() {
            return Err(Failure::Transient(busy));
        }
        for reader in &readers {
            if !reported.contains(reader) {
                report_wait(reader, access);
            } else if access == SchemaAccess::Promote
                && began.elapsed() >= READER_GRACE
                && reader.terminate(sql).await?
            {
                tracing::warn!(
                    event = "schema_reader_ended",
                    hint = "If it was a backup, take that again.",
                    "ended {}, so that the promotion can continue",
                    describe_reader(reader)
                );
            }
        }
        reported = readers;
    }
}

fn report_wait(reader: &BlockingReader, access: SchemaAccess) {
    let mut hint = format!(
        "To continue at once, run on the subscriber: {}",
        reader.build_termination()
    );
    if access == SchemaAccess::Promote {
        hint.insert_str(0, "The promotion soon ends that session, if its role may. ");
    }
    tracing::warn!(
        event = "schema_upgrade_waits",
        hint,
        "the upgrade of schema \"walbraid\" waits for {}",
        describe_reader(reader)
    );
}

fn describe_reader(reader: &BlockingReader) -> String {
    let application = printable(&reader.application);
    format!("session {} (\"{application}\")", reader.pid)
}
