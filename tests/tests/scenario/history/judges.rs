//! The judges of a history. They ask walbraid only what a user would, and compare answers of
//! PostgreSQL, `pg_dump` and Kafka. A judge that finds a fault ends the history with a panic.

mod reader;
mod replica;
mod topics;

use std::collections::BTreeSet;

use walbraid_tests::bed::Bed;
use walbraid_tests::session::Session;

use self::reader::ReplicaReader;
use self::topics::TopicNotes;
use super::answers::{
    NameWords, TABLES_AND_VIEWS, attempt, dump_schema, find_difference, list_lines, open_session,
    read_all,
};
use super::operator::OperatorShell;
use super::player::{ApplicationDatabase, HistoryPlayer, attempt_as};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HistoryJudge {
    /// Each statement of the application succeeds or fails as on the twin.
    Bystander,
    /// The operator's commands succeed, and the stream becomes healthy without a repair.
    Unattended,
    /// A healthy replica has the publisher's dump, and gives each role the publisher's answers.
    Healthy,
    /// A row that only the replica has stays there.
    Kept,
    /// At any moment, a reader gets a state that the publisher's table has had, or an error.
    NeverWrong,
    /// After a move, the application cannot write to the old server, and continues on the new one
    /// as on the twin.
    Safe,
    /// No topic and no log has a hidden value.
    Hidden,
    /// No probe function runs as another role than PostgreSQL itself would use.
    OwnRights,
    /// A reader that keeps each key's last event has the table, or the table is marked until its
    /// repair.
    Export,
    /// After `teardown`, the publisher equals the twin.
    Clean,
}

pub(super) struct JudgeFinding {
    pub(super) judge: HistoryJudge,
    pub(super) text: String,
}

impl HistoryJudge {
    pub(super) fn fail(self, text: String) -> ! {
        std::panic::panic_any(JudgeFinding { judge: self, text })
    }

    fn compare(self, what: &str, expected: &BTreeSet<String>, found: &BTreeSet<String>) {
        if let Some(difference) = find_difference(expected, found) {
            self.fail(format!("{what}:{difference}"));
        }
    }
}

/// The script's directives for the judges, and their observations since the last check.
#[derive(Default)]
pub(super) struct JudgeNotes {
    /// Whether there has been a check. Until then, every statement must succeed.
    pub(super) has_begun: bool,
    ignored: NameWords,
    shared: NameWords,
    reader: Option<ReplicaReader>,
    topics: TopicNotes,
    /// The twin at the time when the application left the publisher for good.
    twin_at_move: Option<BTreeSet<String>>,
}

impl JudgeNotes {
    pub(super) async fn record_state(&mut self, publisher: &Session) {
        if let Some(reader) = &mut self.reader {
            reader.record_state(publisher).await;
        }
    }

    pub(super) fn follow_topics(&mut self, bed: &Bed, shell: &OperatorShell) {
        let has_export = shell.settings.contains_key("export.topic_prefix");
        self.topics.follow(bed, has_export);
    }

    pub(super) fn stop_reading(&mut self) {
        self.reader = None;
    }
}

impl HistoryPlayer {
    pub(super) async fn judge(&mut self, verb: &str, argument: &str) {
        let words = argument.split(' ').map(str::to_owned);
        match verb {
            "check" => self.judge_stream().await,
            "safe" if self.has_moved => self.judge_new_server().await,
            "safe" => {}
            "clean" => self.judge_publisher().await,
            "ignore" => self.notes.ignored.0.extend(words),
            "shared" => self.notes.shared.0.extend(words),
            "skip" => {
                if let Some(reader) = &mut self.notes.reader {
                    reader.skipped.0.extend(words);
                }
            }
            "warnings" => self.shell.warnings.extend(words.map(|one| &*one.leak())),
            _ => panic!("unknown line for the judges: {verb}"),
        }
    }

    async fn judge_stream(&mut self) {
        if !self.has_stream {
            return;
        }
        self.shell.catch_up().await;
        if let Some(reader) = self.notes.reader.take() {
            reader.judge();
        }
        self.judge_topics().await;
        self.notes.follow_topics(&self.bed, &self.shell);
        self.judge_export().await;
        self.judge_probes().await;
        let marked = self.await_health().await;
        if let Some(url) = &self.replica_url {
            self.judge_replica(url, &marked).await;
            let mut reader = ReplicaReader::start(url, self.notes.ignored.clone()).await;
            reader.record_state(&self.live.admin).await;
            self.notes.reader = Some(reader);
        }
        self.notes.has_begun = true;
    }

    async fn judge_probes(&self) {
        let select = "SELECT schemaname FROM pg_sequences
                      WHERE sequencename = 'intrusions' AND last_value IS NOT NULL";
        for url in [&self.bed.publisher_url, &self.bed.subscriber_url] {
            let schemas = attempt(&Session::open(url).await, select).await.unwrap();
            if !schemas.is_empty() {
                HistoryJudge::OwnRights.fail(format!("a probe in {schemas:?} ran as another role"));
            }
        }
    }

    /// Drivers begin a transaction in this way, which overrides a read-only default.
    pub(super) async fn judge_closure(&mut self, former: &ApplicationDatabase) {
        let write = "BEGIN READ WRITE; INSERT INTO kept VALUES ('late'); ROLLBACK";
        let outcome = attempt_as(&former.url, "~_app", &former.name, write).await;
        if outcome.is_ok() {
            HistoryJudge::Safe.fail("the old server takes the application's write".to_owned());
        }
        if !self.has_stream && former.url == self.bed.publisher_url {
            self.notes.twin_at_move = Some(self.describe_twin().await);
        }
    }

    async fn judge_new_server(&self) {
        let ignored = NameWords::of("walbraid REPLICA reports analyst");
        let twin = self.describe(&self.twin.url, &self.twin.name, &ignored);
        let new = self.describe(&self.live.url, &self.live.name, &ignored);
        let what = "the application's server differs from the twin";
        HistoryJudge::Safe.compare(what, &twin.await, &new.await);
    }

    async fn judge_publisher(&mut self) {
        let twin = match self.notes.twin_at_move.take() {
            Some(twin) => twin,
            None => self.describe_twin().await,
        };
        let (bed, nothing) = (&self.bed, NameWords::default());
        let publisher = self.describe(&bed.publisher_url, &bed.name, &nothing).await;
        HistoryJudge::Clean.compare("the publisher differs from the twin", &twin, &publisher);
    }

    async fn describe_twin(&self) -> BTreeSet<String> {
        let (twin, nothing) = (&self.twin, NameWords::default());
        self.describe(&twin.url, &twin.name, &nothing).await
    }

    /// The dump and the rows, without the values that each server chooses.
    async fn describe(&self, url: &str, name: &str, ignored: &NameWords) -> BTreeSet<String> {
        let mut lines = dump_schema(&self.pg_dump, url, name, ignored).await;
        let session = open_session(url).await;
        let answers = read_all(&session, TABLES_AND_VIEWS, &NameWords::of("auto")).await;
        lines.extend(list_lines(&answers));
        lines
    }
}

mod long {
    use super::HistoryJudge::{self, *};
    use crate::history::player::play;
    use crate::history::script::Script;

    async fn check(judges: &[HistoryJudge]) {
        for &judge in judges {
            let theme = format!("against-{judge:?}");
            let fault = play(&Script::outline(&theme)).await.expect_err(&theme);
            assert_eq!(fault.judge, Some(judge), "{fault}");
        }
    }

    #[tokio::test]
    async fn each_judge_of_the_stream_fails_on_purpose() {
        check(&[Unattended, Healthy, Kept, NeverWrong, Hidden, Export]).await;
    }

    #[tokio::test]
    async fn each_judge_of_the_application_fails_on_purpose() {
        check(&[Bystander, OwnRights, Safe, Clean]).await;
    }
}
