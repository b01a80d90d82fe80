//! The judge "never wrong": a reader of the replica, and the states that the publisher has had.
//! Each line of a script is one transaction, so the states after the lines are all that there are.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use walbraid_tests::session::Session;
use walbraid_tests::wait::moment;

use super::HistoryJudge;
use crate::history::answers::{AnswerRow, NameWords, TABLES, list_lines, open_session, read_all};

const READ_PAUSE: Duration = Duration::from_millis(100);

type TableStates = HashMap<String, HashSet<Vec<AnswerRow>>>;

pub(super) struct ReplicaReader {
    /// The tables whose states do not count until the next check.
    pub(super) skipped: NameWords,
    ignored: NameWords,
    published: TableStates,
    seen: Arc<Mutex<TableStates>>,
    task: JoinHandle<()>,
}

impl ReplicaReader {
    pub(super) async fn start(url: &str, ignored: NameWords) -> Self {
        let (session, seen) = (open_session(url).await, Arc::<Mutex<_>>::default());
        let (states, words) = (Arc::clone(&seen), ignored.clone());
        let task = tokio::spawn(async move {
            loop {
                let found = read_states(&session, &words).await;
                add_states(&mut states.lock().unwrap(), found);
                moment(READ_PAUSE).await;
            }
        });
        Self {
            skipped: NameWords::default(),
            ignored,
            published: TableStates::new(),
            seen,
            task,
        }
    }

    pub(super) async fn record_state(&mut self, publisher: &Session) {
        let found = read_states(publisher, &self.ignored).await;
        add_states(&mut self.published, found);
    }

    pub(super) fn judge(self) {
        let seen = self.seen.lock().unwrap().clone();
        assert!(!seen.is_empty(), "the reader has read no table");
        for (table, states) in seen.iter().filter(|(name, _)| !self.skipped.matches(name)) {
            let published = self.published.get(table).cloned().unwrap_or_default();
            if let Some(wrong) = states.difference(&published).next() {
                let list = |rows: &Vec<_>| list_lines(&[(table.clone(), Ok(rows.clone()))].into());
                let distance = |lines: &_| (&list(wrong) ^ lines).len();
                let nearest = published.iter().map(list).min_by_key(distance);
                let what = "a reader got a state that the publisher never had";
                HistoryJudge::NeverWrong.compare(what, &nearest.unwrap_or_default(), &list(wrong));
            }
        }
    }
}

impl Drop for ReplicaReader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn read_states(session: &Session, ignored: &NameWords) -> BTreeMap<String, Vec<AnswerRow>> {
    let answers = read_all(session, TABLES, ignored).await.into_iter();
    BTreeMap::from_iter(answers.filter_map(|(table, answer)| Some((table, answer.ok()?))))
}

fn add_states(states: &mut TableStates, found: BTreeMap<String, Vec<AnswerRow>>) {
    for (table, rows) in found {
        states.entry(table).or_default().insert(rows);
    }
}
