//! The record in which a producer that stops says why, so that the consumer's side can report it.
//!
//! A notice is not a link: the chain ignores it, and a newer claim clears it.

use super::{Reason, Remedy, Stop};

/// A [`Stop`] as the topic holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The name of a [`StopKind`](super::StopKind). A reader keeps a name that it does not know.
    pub kind: String,
    pub reason: Reason,
    /// It travels in a header. The envelope's decoder derives it from the hint, as the notices of
    /// older producers require, and [`Self::read_remedy_header`] replaces that.
    pub remedy: Remedy,
}

impl Notice {
    /// Takes the remedy from the record's header, if it has one.
    pub fn read_remedy_header(&mut self, header: Option<&[u8]>) {
        self.remedy = header.map_or(self.remedy, Remedy::from_name);
    }
}

impl From<&Stop> for Notice {
    fn from(stop: &Stop) -> Notice {
        Notice {
            kind: stop.kind.name().to_owned(),
            reason: stop.into(),
            remedy: stop.facts.remedy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::stored_text::read_remedy;
    use crate::error::{RECREATE_STREAM, StopKind};

    #[test]
    fn the_wording_of_a_hint_decides_only_for_a_notice_without_the_header() {
        use Remedy::{Other, RecreateStream};
        for (hint, header, expected) in [
            ("Start afresh.", Some("recreate-stream"), RecreateStream),
            (
                "Do not run \"walbraid resync --all\".",
                Some("other"),
                Other,
            ),
            (RECREATE_STREAM, Some("of-a-later-release"), Other),
            (RECREATE_STREAM, None, RecreateStream),
            ("Add tables.", None, Other),
        ] {
            let mut notice = Notice::from(&Stop::new(StopKind::Publication, "").hint(hint));
            notice.remedy = read_remedy(Some(hint));
            notice.read_remedy_header(header.map(str::as_bytes));
            assert_eq!(notice.remedy, expected, "{hint} {header:?}");
        }
    }
}
