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

use super::outlet::Outlet;
use super::{RecordMapper, Resolved};
use crate::error::{Failure, Retry, in_time};
use crate::log::fetch;
use crate::prepared::store::{self, Found};

/// No answer is waited for longer.
const LONGEST_ANSWER: Duration = Duration::from_secs(600);

/// A prepared transaction that is wanted, of a lane's row.
#[derive(Debug)]
pub(crate) struct Question {
    pub(crate) lane_id: i32,
    pub(crate) wanted: Wanted,
}

/// What the store is asked.
enum Ask {
    Find,
    Read(u32),
}

/// What it answers.
enum Answer {
    Found(Found),
    Records(Vec<Bytes>),
}

impl RecordMapper {
    /// Answers a question. An error is that nobody listens any more.
    pub(super) async fn answer(
        &mut self,
        question: &Question,
        outlet: &mut Outlet,
    ) -> Result<(), Failure> {
        let stored = match self.tell(question, outlet).await {
            Ok(None) => return Ok(()),
            Ok(Some(instead)) => instead,
            Err(Failure::Shutdown) => return Err(Failure::Shutdown),
            Err(failure) => Stored::Unusable(failure.into_stop()),
        };
        let read = question.wanted.read;
        outlet.tell(Resolved::Stored { read, stored }).await
    }

    /// Tells the records that the store has; what is to be told instead, if it has not all of them.
    async fn tell(
        &mut self,
        question: &Question,
        outlet: &mut Outlet,
    ) -> Result<Option<Stored>, Failure> {
        let Wanted { read, from, .. } = question.wanted;
        let pieces = match self.ask(question, &Ask::Find, &outlet.stop).await? {
            Answer::Found(Found::Prepared { pieces }) => pieces,
            Answer::Found(Found::Other(found)) => return Ok(Some(Stored::Unknown(found))),
            Answer::Found(Found::Torn(found)) => return Ok(Some(Stored::Torn(found))),
            Answer::Records(_) => 0,
        };
        let mut next = from;
        while next < pieces {
            let asked = self.ask(question, &Ask::Read(next), &outlet.stop).await?;
            let Answer::Records(records) = asked else {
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
                outlet.tell(Resolved::Stored { read, stored }).await?;
            }
        }
        Ok(None)
    }

    /// Asks the store; waits for a subscriber that is out of reach. What was not answered in time
    /// may take longer the next time: a record is as large as the producer's limit lets it be.
    async fn ask(
        &mut self,
        question: &Question,
        ask: &Ask,
        stop: &CancellationToken,
    ) -> Result<Answer, Failure> {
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

    async fn try_ask(&mut self, question: &Question, ask: &Ask) -> Result<Answer, Failure> {
        let Question { lane_id, wanted } = question;
        let session = match self.session.take() {
            Some(session) => session,
            None => self.open().await?,
        };
        let answer = match ask {
            Ask::Find => Answer::Found(store::find(&session, *lane_id, wanted).await?),
            Ask::Read(from) => {
                Answer::Records(store::read(&session, *lane_id, &wanted.gid, *from).await?)
            }
        };
        self.session = Some(session);
        Ok(answer)
    }
}
