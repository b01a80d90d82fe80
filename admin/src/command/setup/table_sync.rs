//! The rows that are there before a stream begins, copied by a command of the user's.
//!
//! A new slot comes with a snapshot of exactly what the stream does not carry. It lives as long as
//! the connection that made the slot, and is given to the command by name, as `pg_dump --snapshot`
//! takes it. The stream is not ready before the command has ended well, so that no consumer writes
//! to tables that are being filled.
//!
//! A command that fails, or is interrupted, takes the slot with it: the next run has a new one.
//! What was copied by then is the user's to remove. The first signal is passed on to the command,
//! whose end is waited for; a second one kills it, unless it shares our terminal. Once it has
//! ended, a signal ends setup.
//!
//! A run that is cut off leaves the slot, whose snapshot is gone, and with the announcement that it
//! was copying: the next run refuses to make a stream of half a copy.

mod empty_tables;

use std::time::Duration;

use walbraid_producer::source::slot;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::streams;

use super::SetupRun;
use crate::operator::Operator;
use crate::operator::shell::ShellProcess;
use crate::operator::signals::Interrupts;
use crate::servers::published::list_tables;
use crate::servers::table_sync::copied;
use crate::servers::{session, stream_slot};

/// How long the publisher may take to drop the slot of a copy that failed.
const DROP_TIMEOUT_MS: u64 = 15_000;

/// The variable that names the snapshot.
const SNAPSHOT: &str = "SNAPSHOT";

impl SetupRun<'_> {
    /// Makes the slot and copies what the tables hold where it begins. Returns its place, and the
    /// signals, which only the caller can answer from then on.
    pub(super) async fn slot_with_copy(
        &self,
        command: &str,
        adopts: bool,
        operator: &dyn Operator,
    ) -> Result<(Lsn, Interrupts), Stop> {
        copied::warn_of_filtered(self.config, self.publisher).await?;
        let tables = list_tables(self.config, self.publisher).await?;
        let files = copied::TableFiles::read(self.config, &tables, self.publisher).await?;
        let create = |settings| async move { slot::create_with_snapshot(&settings).await };
        let (start, snapshot) =
            stream_slot::create(self.config, self.publisher, adopts, create).await?;
        let mut interrupts = Interrupts::listen()?;
        let name = &snapshot.name;
        let copied = async {
            interrupts.end(self.mark_copy(start)).await?;
            operator.report(&format!("copying the rows of snapshot {name}"));
            if stream_slot::is_on_standby(self.config) {
                operator.report("the snapshot is on the standby, so the command must read there");
            }
            let map = self.config.schema_map();
            if !map.is_empty() {
                operator.report(&format!(
                    "the command must write to the mapped schemas ({map}), which pg_restore does \
                     not do"
                ));
            }
            run(command, name, &mut interrupts).await
        }
        .await;
        // No signal keeps the slot from being dropped.
        if let Err(stop) = copied {
            snapshot.release().await;
            return Err(self.without_slot(stop).await);
        }
        // What fails from here on may be gone on from.
        let ending = async {
            self.mark_copy(Lsn::INVALID).await?;
            let (config, name) = (self.config, &snapshot.name);
            let marking = empty_tables::mark_empty_tables(config, self.subscriber, &tables, name);
            Box::pin(marking).await?;
            snapshot.release().await;
            // It is a reminder, and the session that has waited may be lost.
            let reminded = async {
                let publisher = session::publisher(self.config, "walbraid setup").await?;
                copied::warn_of_rewritten(config, &tables, &files, &publisher, self.subscriber)
                    .await
            };
            if let Err(stop) = reminded.await {
                tracing::debug!("could not check for rewritten tables: {stop}");
            }
            Ok(())
        };
        interrupts.end(ending).await?;
        Ok((start, interrupts))
    }

    async fn mark_copy(&self, start: Lsn) -> Result<(), Stop> {
        Ok(streams::mark_copy(self.subscriber, &self.config.stream, start).await?)
    }

    /// Drops the slot after a failure. What ended the command may have ended our session too.
    pub(super) async fn without_slot(&self, stop: Stop) -> Stop {
        let name = &self.config.producer.publisher.slot;
        let dropped = async {
            let publisher = session::publisher(self.config, "walbraid setup").await?;
            publisher.drop_slot(name).await
        };
        let limit = Duration::from_millis(DROP_TIMEOUT_MS);
        let why = match tokio::time::timeout(limit, dropped).await {
            Ok(Ok(_)) => return stop,
            Ok(Err(why)) => why.message,
            Err(_) => "the publisher does not respond".to_owned(),
        };
        stop.detail(format!(
            "Slot \"{name}\" could not be dropped and retains WAL on the publisher: {why}."
        ))
    }
}

async fn run(command: &str, snapshot: &str, interrupts: &mut Interrupts) -> Result<(), Stop> {
    let failed = |why: String| {
        Stop::new(StopKind::Usage, format!("the --copy command failed: {why}")).hint(
            "Remove what the command has loaded into the subscriber, then run setup with --copy \
             again. Without --copy, only snapshot.mode = \"initial\" copies rows.",
        )
    };
    let shell = ShellProcess::start(command, &[(SNAPSHOT, snapshot)]);
    let mut shell = shell.map_err(|error| failed(error.to_string()))?;
    let has_own_group = shell.has_own_group();
    tokio::select! {
        // What is typed at a terminal ends the command too: it must not pass for a later one.
        biased;
        () = interrupts.next() => {
            // What it started would go on writing rows behind our back.
            tracing::warn!(
                event = "copy_command_awaited",
                "interrupted: waiting for the --copy command to exit"
            );
            shell.signal("TERM").await;
            tokio::select! {
                _ = shell.wait() => {}
                // At a terminal whoever waits for it can end it: its rows must not follow our end.
                () = interrupts.next(), if has_own_group => shell.signal("KILL").await,
            }
            Err(failed("it was interrupted".to_owned()))
        }
        ended = shell.wait() => ended.map_err(failed),
    }
}

/// A slot that was made before has no snapshot any more.
pub(super) fn too_late(slot: &str, is_half: bool) -> Stop {
    let message = match is_half {
        true => format!("the initial copy for slot \"{slot}\" was interrupted or is still running"),
        false => format!(
            "cannot use --copy: slot \"{slot}\" already exists, and its snapshot is \
                          available only when it is created"
        ),
    };
    Stop::new(StopKind::Usage, message).hint(
        "Do nothing if another setup is copying now, or if applications have moved to the \
         subscriber. To copy again, run \"walbraid teardown\", remove this stream's rows from the \
         subscriber, and run setup with --copy again.",
    )
}
