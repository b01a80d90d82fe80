//! Prepared transactions from the store: their records, decoded and mapped like those of the log.
//!
//! The engine asks for one at a time, when its COMMIT PREPARED has come and nothing of it is kept
//! in memory. What is answered goes the way of the lane's records, so that a large one waits like
//! those while the lane has enough before it. That may be long, so each record is resolved only
//! when there is room for it: to the tables as they are then.

use std::time::Duration;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;
use walbraid_apply::event::Stored;
use walbraid_apply::prepared::Wanted;

use super::outlet::MapperOutlet;
use super::{MapperOutput, RecordMapper};
use crate::error::{Failure, Retry, in_time};
use crate::log::fetch;
use crate::prepared::store::{self, PreparedLookup};

/// No answer is waited for longer.
const LONGEST_ANSWER: Duration = Duration::from_secs(600);

/// A prepared transaction that is wanted, of a lane's row.
#[derive(Debug)]
pub(crate) struct PreparedRequest {
    pub(crate) lane_id: i32,
    pub(crate) wanted: Wanted,
}

/// What the store is asked.
enum StoreCommand {
    Find,
    Read(u32),
}

/// What it answers.
enum StoreReply {
    Found(PreparedLookup),
    Records(Vec<Bytes>),
}

impl RecordMapper {
    /// Answers a question. An error is that nobody listens any more.
    pub(super) async fn answer(
        &mut self,
        question: &PreparedRequest,
        outlet: &mut MapperOutlet,
    ) -> Result<(), Failure> {
        let stored = match self.tell(question, outlet).await {
            Ok(None) => return Ok(()),
            Ok(Some(instead)) => instead,
            Err(Failure::Shutdown) => return Err(Failure::Shutdown),
            Err(failure) => Stored::Unusable(failure.into_stop()),
        };
        let read = question.wanted.read;
        outlet.tell(MapperOutput::Stored { read, stored }).await
    }

    /// Tells the records that the store has; what is to be told instead, if it has not all of them.
    async fn tell(
        &mut self,
        question: &PreparedRequest,
        outlet: &mut MapperOutlet,
    ) -> Result<Option<Stored>, Failure> {
        let Wanted { read, from, .. } = question.wanted;
        let pieces = match self
            .ask(question, &StoreCommand::Find, &outlet.stop)
            .await?
        {
            StoreReply::Found(PreparedLookup::Prepared { pieces }) => pieces,
            StoreReply::Found(PreparedLookup::Other(found)) => {
                return Ok(Some(Stored::Unknown(found)));
            }
            StoreReply::Found(PreparedLookup::Torn(found)) => return Ok(Some(Stored::Torn(found))),
            StoreReply::Records(_) => 0,
        };
        let mut next = from;
        while next < pieces {
            let asked = self
                .ask(question, &StoreCommand::Read(next), &outlet.stop)
                .await?;
            let StoreReply::Records(records) = asked else {
                break;
            };
            if records.is_empty() {
                let found = format!("Only {next} of its {pieces} records are stored.");
                return Ok(Some(Stored::Torn(found)));
            }
            for payload in records {
                next += 1;
                self.wait_for_room(outlet).await?;
                let record = fetch::Record {
                    offset: -1,
                    payload,
                };
                let stored = Stored::Record {
                    record: Box::new(self.record(&record, outlet).await?),
                    last: next == pieces,
                };
                outlet.tell(MapperOutput::Stored { read, stored }).await?;
            }
        }
        Ok(None)
    }

    /// Asks the store; waits for a subscriber that is out of reach. What was not answered in time
    /// may take longer the next time: a record is as large as the producer's limit lets it be.
    async fn ask(
        &mut self,
        question: &PreparedRequest,
        ask: &StoreCommand,
        stop: &CancellationToken,
    ) -> Result<StoreReply, Failure> {
        let mut retry = Retry::seen("reading a prepared transaction", self.trouble.clone());
        let mut limit = self.answer_limit;
        loop {
            let asked = tokio::select! {
                asked = in_time(limit, self.try_ask(question, ask)) => asked,
                () = stop.cancelled() => return Err(Failure::Shutdown),
            };
            match asked {
                Ok(answer) => {
                    retry.worked();
                    return Ok(answer);
                }
                Err(Failure::Transient(transient)) => {
                    limit = limit.map(|limit| (limit * 2).min(LONGEST_ANSWER.max(limit)));
                    self.session = None;
                    self.metrics.retried(transient.cause);
                    let pause = retry.failed(&transient);
                    tokio::select! {
                        () = tokio::time::sleep(pause) => {}
                        () = stop.cancelled() => return Err(Failure::Shutdown),
                    }
                }
                Err(other) => return Err(other),
            }
        }
    }

    async fn try_ask(
        &mut self,
        question: &PreparedRequest,
        ask: &StoreCommand,
    ) -> Result<StoreReply, Failure> {
        let PreparedRequest { lane_id, wanted } = question;
        let session = match self.session.take() {
            Some(session) => session,
            None => self.open().await?,
        };
        let answer = match ask {
            StoreCommand::Find => StoreReply::Found(store::find(&session, *lane_id, wanted).await?),
            StoreCommand::Read(from) => {
                StoreReply::Records(store::read(&session, *lane_id, &wanted.gid, *from).await?)
            }
        };
        self.session = Some(session);
        Ok(answer)
    }
}
