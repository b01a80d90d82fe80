//! Decides which incarnation a lane belongs to when it also holds another stream's records.

use std::cmp::Reverse;

use walbraid_schemas::envelope::headers;
use walbraid_schemas::{Body, Envelope, Incarnation};

/// What a sample of records shows about one incarnation.
#[derive(Debug)]
struct OwnerCandidate {
    incarnation: Incarnation,
    /// No key names a stream other than the expected one.
    has_name: bool,
    /// It has more than notices, which a producer can still write after it was replaced.
    has_chain: bool,
    /// A record's offset follows from its claim, so it was written here and not copied.
    is_original: bool,
    records: usize,
    first_offset: i64,
}

/// A sample of a lane's records.
#[derive(Debug)]
pub(crate) struct RecordSample {
    stream: Option<String>,
    candidates: Vec<OwnerCandidate>,
}

impl RecordSample {
    /// An empty sample. `stream` is the expected stream, if the caller knows it.
    pub(crate) fn new(stream: Option<&str>) -> RecordSample {
        RecordSample {
            stream: stream.map(str::to_owned),
            candidates: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, offset: i64, key: Option<&str>, record: &Envelope) {
        let incarnation = record.incarnation;
        let known = self
            .candidates
            .iter()
            .position(|one| one.incarnation == incarnation);
        let index = known.unwrap_or_else(|| {
            self.candidates.push(OwnerCandidate {
                incarnation,
                has_name: true,
                has_chain: false,
                is_original: false,
                records: 0,
                first_offset: offset,
            });
            self.candidates.len() - 1
        });
        let candidate = &mut self.candidates[index];
        let named = key.and_then(|key| headers::parse_key(key.as_bytes()));
        if let (Some((name, _)), Some(stream)) = (named, &self.stream) {
            candidate.has_name &= name == stream;
        }
        candidate.is_original |=
            offset == 0 || record.claim_offset.checked_add(record.seq) == Some(offset);
        candidate.has_chain |= !matches!(record.body, Body::Notice(_));
        candidate.records += 1;
        candidate.first_offset = candidate.first_offset.min(offset);
    }

    /// Whether the sample shows one stream that is writing to its own topic.
    pub(crate) fn is_conclusive(&self) -> bool {
        matches!(&self.candidates[..], [one] if one.has_name && one.is_original)
    }

    /// The most likely owner.
    pub(crate) fn owner(&self) -> Option<Incarnation> {
        let rank = |one: &&OwnerCandidate| {
            (
                one.has_name,
                one.has_chain,
                one.is_original,
                one.records > 1,
                Reverse(one.first_offset),
            )
        };
        Some(self.candidates.iter().max_by_key(rank)?.incarnation)
    }
}
