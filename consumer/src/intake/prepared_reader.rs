//! Reads the records of a prepared transaction from the subscriber's store.
//!
//! The engine requests one transaction at a time, when its COMMIT PREPARED has arrived and its
//! changes are not in memory.

use std::collections::VecDeque;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use walbraid_apply::protocol::event::Stored;
use walbraid_apply::transaction::prepared::Wanted;
use walbraid_reader::error::{Failure, in_time};
use walbraid_reader::log::record::FetchedRecord;
use walbraid_schemas::envelope::schema_copy;
use walbraid_subscriber::prepared::piece::StoredPiece;
use walbraid_subscriber::prepared::store::{self, PreparedLookup};

use crate::intake::catalog_session::CatalogSession;

/// The limit to which the timeout of a query grows.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// A request for a prepared transaction in the store of a lane.
#[derive(Debug)]
pub(crate) struct PreparedRequest {
    pub(crate) lane_id: i32,
    pub(crate) wanted: Wanted,
}

/// The next result of a [`PreparedReader`].
pub(super) enum PreparedItem {
    /// A record, and whether it is the last one.
    Record(Box<FetchedRecord>, bool),
    /// The store lacks the transaction, or some of its records.
    Missing(Stored),
    End,
}

/// One read of a prepared transaction.
pub(super) struct PreparedReader<'a> {
    request: &'a PreparedRequest,
    /// The result of the lookup, once it was made.
    lookup: Option<PreparedLookup>,
    next: u32,
    payloads: VecDeque<StoredPiece>,
}

impl<'a> PreparedReader<'a> {
    pub(super) fn new(request: &'a PreparedRequest) -> Self {
        Self {
            request,
            lookup: None,
            next: request.wanted.from,
            payloads: VecDeque::new(),
        }
    }

    /// Returns the next record. Waits for a subscriber that is unreachable.
    pub(super) async fn next(
        &mut self,
        session: &mut CatalogSession,
        stop: &CancellationToken,
    ) -> Result<PreparedItem, Failure> {
        let pieces = loop {
            let missing = match &self.lookup {
                Some(PreparedLookup::Prepared { pieces }) => break *pieces,
                Some(PreparedLookup::Other(found)) => Stored::Unknown(found.clone()),
                Some(PreparedLookup::Torn(found)) => Stored::Torn(found.clone()),
                None => {
                    self.query(session, stop).await?;
                    continue;
                }
            };
            return Ok(PreparedItem::Missing(missing));
        };
        if self.payloads.is_empty() {
            if self.next >= pieces {
                return Ok(PreparedItem::End);
            }
            self.query(session, stop).await?;
        }
        let Some(piece) = self.payloads.pop_front() else {
            let found = format!("Only {} of its {pieces} records are stored.", self.next);
            return Ok(PreparedItem::Missing(Stored::Torn(found)));
        };
        self.next += 1;
        let mut record = Box::new(FetchedRecord::from_store(piece.payload));
        for schema in &piece.schemas {
            record
                .schema_headers
                .extend(schema_copy::headers(schema, schema.len()));
        }
        Ok(PreparedItem::Record(record, self.next == pieces))
    }

    /// Makes the lookup, or reads the next records. The timeout doubles with each attempt, because
    /// a record can be as large as the producer's limit allows.
    async fn query(
        &mut self,
        session: &mut CatalogSession,
        stop: &CancellationToken,
    ) -> Result<(), Failure> {
        let mut retry = session.start_retry("reading a prepared transaction");
        let mut limit = session.answer_limit;
        loop {
            let attempt = in_time(limit, self.try_query(session));
            let outcome = stop.run_until_cancelled(attempt).await;
            if let Some(()) = session.finish_attempt(outcome, &mut retry, stop).await? {
                return Ok(());
            }
            limit = limit.map(|limit| (limit * 2).min(TIMEOUT_MAX.max(limit)));
        }
    }

    async fn try_query(&mut self, session: &mut CatalogSession) -> Result<(), Failure> {
        let PreparedRequest { lane_id, wanted } = self.request;
        let open = session.take().await?;
        if self.lookup.is_none() {
            self.lookup = Some(store::find(&open, *lane_id, wanted).await?);
        } else {
            let payloads = store::read(&open, *lane_id, &wanted.gid, self.next).await?;
            self.payloads = payloads.into();
        }
        session.put_back(open);
        Ok(())
    }
}
