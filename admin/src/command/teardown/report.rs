//! What a teardown removed, and what it leaves.

use walbraid_kafka::table_sync::TopicRemoval;
use walbraid_producer::source::facts::facts;
use walbraid_producer::source::publication;
use walbraid_schemas::Stop;

use crate::config::Config;
use crate::servers::publisher::keyless;
use crate::servers::publisher::whole_rows::WholeRowRule;
use crate::servers::session::{OrStop, Session};
use crate::servers::table_sync::copy_targets::list;

const SUBJECT_LINES_MAX: usize = 8;
pub(super) const NO_DELETION: &str = "Kafka does not allow deleting the stream's topics";

/// The outcome of a teardown. Each entry completes "removed ..." or "kept ...".
#[derive(Debug, Default)]
pub struct TeardownReport {
    pub removed: Vec<String>,
    pub kept: Vec<String>,
    /// Whether the caller writes the scripts that undo init's, and advises them itself.
    pub has_scripts: bool,
    /// Whether the export continues as a stream without a subscriber.
    pub keeps_export: bool,
    /// The servers that a switch had closed to writes.
    pub reopened: Vec<&'static str>,
    /// The statements that the publisher's role may not run.
    pub for_superuser: Option<&'static str>,
}

impl TeardownReport {
    /// Names what stays on the publisher once the slot is gone. `publisher` is `None` if that
    /// server is not to be asked.
    pub(super) async fn note_publisher(
        &mut self,
        config: &Config,
        publisher: Option<&Session>,
    ) -> Result<(), Stop> {
        if self.has_scripts {
            return Ok(());
        }
        let mut publications = config.producer.publisher.publications.clone();
        let mut consequence = "a published table without a replica identity".to_owned();
        if let Some(publisher) = publisher {
            let facts = facts(publisher).await.or_stop("publisher")?;
            let found = publication::existing(publisher, &facts, &publications).await;
            publications =
                Vec::from_iter(found.or_stop("publisher")?.into_iter().map(|it| it.name));
            let refusing = publication::unidentified(publisher, &publications).await;
            let refusing = refusing.or_stop("publisher")?;
            if !refusing.is_empty() {
                consequence = format!("{consequence}, such as {}", list(&refusing));
            }
            for (is_full, identity) in [(true, "FULL"), (false, "USING INDEX")] {
                let mut replaced = keyless::list_replaced(publisher, is_full).await?;
                if let Some(export) = config.export.as_ref().filter(|_| is_full) {
                    let rule = WholeRowRule::select_nothing(export);
                    replaced.extend(rule.list_recorded(publisher).await?);
                }
                if !replaced.is_empty() {
                    let tables = list(&replaced);
                    self.kept
                        .push(format!("REPLICA IDENTITY {identity} on {tables}"));
                }
            }
        }
        for name in publications {
            self.kept.push(format!(
                "publication \"{name}\": while it exists, UPDATE and DELETE fail on {consequence}"
            ));
        }
        self.kept.push(describe_role("publisher"));
        Ok(())
    }

    /// Deleting a group needs an ACL that walbraid does not ask for.
    pub(super) fn note_group(&mut self, name: &str) {
        self.kept.push(format!(
            "consumer group \"{name}\", which Kafka deletes once its offsets have expired"
        ));
    }

    pub(super) fn note_subjects(&mut self, subjects: &[String]) {
        if subjects.len() > SUBJECT_LINES_MAX {
            self.removed.push(format!("subjects {}", list(subjects)));
        } else {
            self.removed
                .extend(subjects.iter().map(|name| format!("subject \"{name}\"")));
        }
    }

    /// Names a topic as removed or as kept.
    pub(super) fn note_topic(&mut self, name: &str, removal: TopicRemoval) {
        match removal {
            TopicRemoval::Deleted => self.removed.push(format!("topic \"{name}\"")),
            TopicRemoval::Kept => self.kept.push(format!("topic \"{name}\": {NO_DELETION}")),
            TopicRemoval::Missing => {}
        }
    }

    /// Names what stays on the subscriber once the stream is gone.
    pub(super) fn note_subscriber(&mut self) {
        let tables = "the replicated tables and their rows on the subscriber";
        self.kept.push(tables.to_owned());
        if !self.has_scripts {
            self.kept.push(describe_role("subscriber"));
        }
    }
}

fn describe_role(server: &str) -> String {
    format!(
        "the role and its privileges on the {server}; to remove what init's script added there, \
         run the output of \"walbraid init --print-sql {server} --undo\""
    )
}
