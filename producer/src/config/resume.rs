//! The subscriber's position, for a producer whose topic has expired.
//!
//! A producer normally learns everything about the stream from the topic. If retention has removed
//! every record, only the subscriber can show that nothing is missing.

use std::fmt::Debug;
use std::pin::Pin;

use walbraid_schemas::{Incarnation, Lsn, Stop};

/// What a subscriber has stored about a lane.
#[derive(Debug, Clone)]
pub struct ResumePoint {
    /// The stream's incarnation.
    pub incarnation: Incarnation,
    /// The system identifier of the stream's publisher.
    pub system_identifier: String,
    /// The stream's slot.
    pub slot: String,
    /// The end of the last transaction applied, or the start of the stream.
    pub applied_lsn: Lsn,
    /// No transaction ends between `applied_lsn` and this LSN.
    pub quiet_until_lsn: Lsn,
    /// The claim number of the last transaction applied; -1 if there is none.
    pub claim_number: i64,
}

impl ResumePoint {
    /// The position of a subscriber that has read nothing after `start_lsn`.
    pub fn new(
        incarnation: Incarnation,
        system_identifier: String,
        slot: String,
        start_lsn: Lsn,
    ) -> ResumePoint {
        ResumePoint {
            incarnation,
            system_identifier,
            slot,
            applied_lsn: start_lsn,
            quiet_until_lsn: start_lsn,
            claim_number: -1,
        }
    }
}

/// Reads the subscriber's position. It is called only if the topic has expired.
pub trait ResumeSource: Debug + Send + Sync {
    /// The current position of `lane`.
    fn read(
        &self,
        lane: i32,
    ) -> Pin<Box<dyn Future<Output = Result<ResumePoint, Stop>> + Send + '_>>;
}
