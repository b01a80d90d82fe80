//! The subscriber's store of prepared transactions, and the shell's questions to it.
//!
//! Of a record the store keeps its offset, from which the shell has it again.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use walbraid_apply::protocol::event::Stored;
use walbraid_apply::transaction::prepared::Wanted;
use walbraid_apply::transaction::record::Record;
use walbraid_apply::transaction::store_call::{StoreAct, StoreCall};

#[derive(Clone, Debug, PartialEq)]
enum Entry {
    Prepared { xid: u32, records: Vec<usize> },
    Applied { xid: u32 },
}

/// What a call changed.
#[derive(Debug)]
pub struct Before {
    gid: String,
    entry: Option<Entry>,
}

#[derive(Debug, Default)]
pub struct Store {
    by_gid: BTreeMap<String, Entry>,
}

/// What is kept of a record: where it stands in the log.
pub fn payload(offset: usize) -> Bytes {
    Bytes::from(offset.to_string())
}

/// What the engine is told of a record, and whether it is the last.
pub fn stored(record: Option<(Record, bool)>) -> Stored {
    match record {
        Some((record, last)) => Stored::Record {
            record: Box::new(record),
            last,
        },
        None => Stored::Unknown("It has nothing.".to_owned()),
    }
}

impl Store {
    /// A target transaction does this; it must be what the store expects.
    pub fn call(&mut self, call: &StoreCall, records: &[Bytes]) -> Before {
        let before = self.by_gid.get(&*call.gid).cloned();
        let gid = call.gid.to_string();
        match (call.act, &before) {
            (StoreAct::Prepare { pieces, .. }, None | Some(Entry::Applied { .. })) => {
                assert_eq!(records.len(), pieces as usize);
                let offset = |record: &Bytes| std::str::from_utf8(record).unwrap().parse().unwrap();
                let entry = Entry::Prepared {
                    xid: call.xid,
                    records: records.iter().map(offset).collect(),
                };
                self.by_gid.insert(gid.clone(), entry);
            }
            (StoreAct::Commit, Some(Entry::Prepared { xid, .. })) if *xid == call.xid => {
                self.by_gid
                    .insert(gid.clone(), Entry::Applied { xid: call.xid });
            }
            (StoreAct::Rollback { .. }, Some(Entry::Prepared { xid, .. })) if *xid == call.xid => {
                self.by_gid.remove(&gid);
            }
            (StoreAct::Rollback { prepare_end_lsn }, _) if prepare_end_lsn.is_invalid() => {}
            (_, found) => panic!("{call:?}, and the store has {found:?}"),
        }
        Before { gid, entry: before }
    }

    /// The commit that made the call is gone.
    pub fn take_back(&mut self, before: Before) {
        match before.entry {
            Some(entry) => self.by_gid.insert(before.gid, entry),
            None => self.by_gid.remove(&before.gid),
        };
    }

    /// Nothing is prepared.
    pub fn is_settled(&self) -> bool {
        let applied = |entry: &Entry| matches!(entry, Entry::Applied { .. });
        self.by_gid.values().all(applied)
    }

    fn read(&self, wanted: &Wanted) -> Option<Vec<usize>> {
        match self.by_gid.get(&*wanted.gid)? {
            Entry::Prepared { xid, records } if *xid == wanted.xid => Some(records.clone()),
            _ => None,
        }
    }
}

/// What the shell was asked, and has not answered.
#[derive(Debug, Default)]
pub struct Questions {
    asked: Option<Wanted>,
    /// Records that are on their way.
    answers: VecDeque<Answer>,
    fed: usize,
}

/// The next answer to a question.
#[derive(Debug)]
pub struct Answer {
    pub read: u64,
    /// A record's offset, and whether it is the last; none if the store has nothing.
    pub record: Option<(usize, bool)>,
}

impl Questions {
    pub fn ask(&mut self, wanted: Wanted) {
        assert!(
            self.asked.is_none() && self.answers.is_empty(),
            "two at once"
        );
        self.asked = Some(wanted);
        self.fed = 0;
    }

    /// True if the store is to be read.
    pub fn is_asked(&self) -> bool {
        self.asked.is_some()
    }

    pub fn clear(&mut self) {
        self.asked = None;
        self.answers.clear();
    }

    /// True if no further record may be fed: the shell answers first.
    pub fn hold(&mut self) -> bool {
        if self.asked.is_none() && self.answers.is_empty() {
            return false;
        }
        self.fed += 1;
        self.fed > 3
    }

    /// The next answer.
    pub fn next(&mut self, store: &Store) -> Option<Answer> {
        if let Some(wanted) = self.asked.take() {
            let read = wanted.read;
            let Some(records) = store.read(&wanted) else {
                return Some(Answer { read, record: None });
            };
            let count = records.len();
            let answers = records.into_iter().enumerate();
            self.answers = answers
                .skip(wanted.from as usize)
                .map(|(number, offset)| Answer {
                    read,
                    record: Some((offset, number + 1 == count)),
                })
                .collect();
        }
        self.answers.pop_front()
    }
}
