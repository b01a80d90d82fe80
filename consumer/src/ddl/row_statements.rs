//! Applies the changes of one table on the session that runs a transaction's schema changes. No
//! worker can, because no other session sees the uncommitted DDL.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use walbraid_apply::ReplayStatements;
use walbraid_apply::binding::Builder;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::statement::{Expect, Statement};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Change, Lsn, Table};

use crate::error::Failure;
use crate::out_of_sync::{self, Mark};
use crate::subscriber::catalog::Session;
use crate::table_sync::loader::{EncodedParameter, prepare, redact};

/// Statements sent before their replies are read.
const PIPELINE_MAX: usize = 256;

/// Sends statements in order without waiting for each reply.
pub(super) struct ChangePipeline<'a> {
    session: &'a Session,
    prepared: HashMap<u64, tokio_postgres::Statement>,
    /// Each reply is the kind of row that the change did not find, if any.
    replies: Vec<BoxFuture<'a, Result<Option<Expect>, tokio_postgres::Error>>>,
    statements: ReplayStatements,
    missing_rows: u64,
    missed_update: bool,
}

impl<'a> ChangePipeline<'a> {
    pub(super) fn new(session: &'a Session) -> Self {
        Self {
            session,
            prepared: HashMap::new(),
            replies: Vec::new(),
            statements: ReplayStatements::default(),
            missing_rows: 0,
            missed_update: false,
        }
    }

    /// Sends one change of a table. `source` is its xid, commit LSN and commit time.
    pub(super) async fn change(
        &mut self,
        builder: &mut Builder,
        change: &Change,
        mapped: &Arc<Mapped>,
        source: (u32, Lsn, i64),
    ) -> Result<(), Failure> {
        let built = self.statements.build(builder, change, mapped, source);
        let Some(statement) = built.map_err(|error| Failure::Definite(error.stop()))? else {
            return Ok(());
        };
        let all = builder.parameters();
        if let Some(locator) = statement.locator() {
            let values = EncodedParameter::all(locator.statement(), locator.parameters(all));
            self.send(locator.statement(), values).await?;
        }
        let values = EncodedParameter::all(&statement, statement.parameters(all));
        self.send(&statement, values).await
    }

    async fn send(
        &mut self,
        statement: &Statement,
        values: Vec<EncodedParameter>,
    ) -> Result<(), Failure> {
        let known = self.prepared.get(&statement.id()).cloned();
        if known.is_none() || self.replies.len() >= PIPELINE_MAX {
            self.finish().await?;
        }
        let session = self.session;
        let prepared = match known {
            Some(prepared) => prepared,
            None => {
                let prepared = prepare(session, statement).await?;
                self.prepared.insert(statement.id(), prepared.clone());
                prepared
            }
        };
        let needed = Some(statement.expect()).filter(|expect| *expect != Expect::Anything);
        let mut reply = async move {
            let rows = session.execute_raw(&prepared, values).await;
            rows.map(|rows| needed.filter(|_| rows == 0))
        }
        .boxed();
        // The first poll queues the statement, which fixes its place in the order.
        if let Some(result) = (&mut reply).now_or_never() {
            reply = std::future::ready(result).boxed();
        }
        self.replies.push(reply);
        Ok(())
    }

    /// Reads all replies. It must precede any other statement on the session.
    pub(super) async fn finish(&mut self) -> Result<(), Failure> {
        for reply in std::mem::take(&mut self.replies) {
            let missing = reply.await.map_err(redact)?;
            self.missing_rows += u64::from(missing.is_some());
            self.missed_update |= missing == Some(Expect::UpdatedRow);
        }
        Ok(())
    }

    /// Logs the rows that were not found, and marks the table if an UPDATE was among them.
    pub(super) async fn report_missing(
        &mut self,
        stream: &str,
        table: &Table,
        last_lsn: Lsn,
    ) -> Result<(), Failure> {
        let name = TableName::new(table.schema.as_str(), table.name.as_str());
        if self.missing_rows > 0 {
            tracing::warn!(
                event = "row_missing",
                changes = self.missing_rows,
                "skipped changes of table {name} because their rows are missing"
            );
        }
        // A statement with conflict handling reports no count, but leaves this note.
        let is_noted = "SELECT FROM current_setting('walbraid.missed_updates', true) AS noted
                        WHERE noted <> ''";
        if self.missed_update || !self.session.query(is_noted, &[]).await?.is_empty() {
            let mark = Mark::missed_update(name, last_lsn);
            out_of_sync::insert(self.session, stream, &mark).await?;
        }
        (self.missing_rows, self.missed_update) = (0, false);
        Ok(())
    }
}
