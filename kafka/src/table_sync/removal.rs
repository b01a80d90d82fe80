//! Deletes a stream's topics, as far as Kafka permits that.
//!
//! A kept control topic needs no cleaning: its messages count only for their incarnation, and a
//! chunk is read only through such a message.

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

use super::topics::{SideTopicAdmin, SideTopics, delete_if_present, until_propagated, visible};
use crate::error::{Error, classify_call};

/// The outcome of an attempt to delete a topic.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TopicRemoval {
    /// It is gone.
    Deleted,
    /// It did not exist, or the ACLs hide it.
    Missing,
    /// The ACLs or the brokers' settings forbid its deletion.
    Kept,
}

impl SideTopics {
    /// Deletes any topic of the stream, if Kafka permits that.
    pub async fn remove_topic(&self, name: &str) -> Result<TopicRemoval, Error> {
        let admin = SideTopicAdmin::new(&self.config())?;
        if !visible(admin.replicas(name).await)? {
            return Ok(TopicRemoval::Missing);
        }
        let removal = match delete_if_present(&admin, name).await {
            Ok(true) => TopicRemoval::Deleted,
            Ok(false) => TopicRemoval::Missing,
            Err(KafkaError::AdminOp(code)) if forbids_deletion(code) => TopicRemoval::Kept,
            Err(error) => return Err(classify_call(&error, Some(name))),
        };
        if removal != TopicRemoval::Kept {
            until_propagated(&admin, name, false).await?;
        }
        Ok(removal)
    }

    /// Removes the control topic and the snapshot topic, and returns the outcome for each.
    pub async fn remove(&self) -> Result<[(&str, TopicRemoval); 2], Error> {
        let control = self.remove_topic(self.control()).await?;
        // DELETE on the snapshot topic alone is granted for used chunks. Such a user usually could
        // not create the topic again.
        let snapshot = if control == TopicRemoval::Kept && self.exist().await? {
            TopicRemoval::Kept
        } else {
            self.remove_topic(self.snapshot()).await?
        };
        Ok([(self.control(), control), (self.snapshot(), snapshot)])
    }
}

/// Before version 3 of the request, `delete.topic.enable = false` gives `InvalidRequest`.
fn forbids_deletion(code: Code) -> bool {
    matches!(
        code,
        Code::TopicAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TopicDeletionDisabled
            | Code::PolicyViolation
            | Code::InvalidRequest
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_no_reason_to_keep_a_topic() {
        for (code, is_kept) in [
            (Code::TopicAuthorizationFailed, true),
            (Code::TopicDeletionDisabled, true),
            (Code::InvalidRequest, true),
            (Code::RequestTimedOut, false),
            (Code::NotController, false),
            (Code::Authentication, false),
        ] {
            assert_eq!(forbids_deletion(code), is_kept, "{code}");
        }
    }
}
