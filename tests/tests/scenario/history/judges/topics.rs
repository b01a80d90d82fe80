//! The judges "hidden" and "export", which read Kafka.

use walbraid_tests::bed::Bed;

use super::HistoryJudge;
use crate::exclusions::stock_reader::{StockReader, assert_has_rows, find_marker};
use crate::export::reader::FoldingReader;
use crate::history::answers::attempt;
use crate::history::player::HistoryPlayer;

/// A value that no topic may have.
const EXCLUDED_MARKER: &str = "secret";
/// A value that the export hides. The stream's own topics have it if a subscriber needs it.
const MASKED_MARKER: &str = "private";

#[derive(Default)]
pub(super) struct TopicNotes {
    follower: Option<StockReader>,
    /// Once a stream has an export, its readers go on whatever the operator's settings are.
    export: Option<FoldingReader>,
}

impl TopicNotes {
    pub(super) fn follow(&mut self, bed: &Bed, has_export: bool) {
        self.follower.get_or_insert_with(|| StockReader::start(bed));
        if has_export {
            self.export.get_or_insert_with(|| FoldingReader::new(bed));
        }
    }
}

impl HistoryPlayer {
    pub(in crate::history) async fn judge_topics(&mut self) {
        let Some(follower) = self.notes.topics.follower.take() else {
            return;
        };
        let mut topics = follower.finish().await;
        if !self.notes.has_begun {
            assert_has_rows(&topics, &self.bed);
        }
        topics.insert("the log".to_owned(), self.shell.read_logs().into_bytes());
        for (topic, bytes) in &topics {
            let is_for_replica = self.replica_url.is_some() && topic.starts_with("walbraid.");
            let masked = find_marker(bytes, MASKED_MARKER).filter(|_| !is_for_replica);
            if let Some(leak) = find_marker(bytes, EXCLUDED_MARKER).or(masked) {
                HistoryJudge::Hidden.fail(format!("{topic} has {leak:?}"));
            }
        }
    }

    /// Compares the tables without a mark, repairs the others, and then compares those too.
    pub(super) async fn judge_export(&mut self) {
        let Some(mut reader) = self.notes.topics.export.take() else {
            return;
        };
        let marked = self.compare_export(&mut reader).await;
        if !marked.is_empty() {
            let repair = format!("export --again {} --yes", marked.join(" "));
            eprintln!("    {repair}");
            self.shell.require(&repair).await;
            self.shell.catch_up().await;
            for table in reader.rewind(&self.shell.read_status().await["export"]) {
                let clear = format!("export --clear-mark {table}");
                self.shell.require(&clear).await;
            }
            self.shell.catch_up().await;
            let marked = self.compare_export(&mut reader).await;
            if !marked.is_empty() {
                HistoryJudge::Export.fail(format!("the marks of {marked:?} outlast their repair"));
            }
        }
        self.notes.topics.export = Some(reader);
    }

    /// Returns the marked tables.
    async fn compare_export(&self, reader: &mut FoldingReader) -> Vec<String> {
        let status = self.shell.read_status().await;
        let entries = status["export"]["tables"].as_array().into_iter().flatten();
        let marked = entries.filter(|entry| entry["mark"].is_string());
        let marked = Vec::from_iter(marked.map(|one| one["table"].as_str().unwrap().to_owned()));
        reader.read().await;
        let ignored = self.notes.ignored.clone().with("masked");
        let select = "SELECT tablename FROM pg_publication_tables WHERE schemaname = 'public'";
        for table in attempt(&self.live.admin, select).await.unwrap() {
            if ignored.matches(&table) || marked.contains(&table) {
                continue;
            }
            let is_compared = |column: &str| !ignored.matches(column);
            let difference = reader.compare_columns(&self.live.admin, &table, is_compared);
            if let Some(difference) = difference.await {
                HistoryJudge::Export.fail(difference);
            }
        }
        marked
    }
}
