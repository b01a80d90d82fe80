//! The position of a transaction reader, and the text in which its caller stores it.

use serde::{Deserialize, Serialize};
use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::lanes::LANES_MAX;
use walbraid_schemas::{Incarnation, Lsn, Stop, StopKind};

use crate::error::Failure;

/// The version of the stored text.
const FORMAT: u32 = 1;

const START_AGAIN: &str = "Start again without the position, from a new copy of the tables.";

/// A place between two transactions. It holds no offsets, so it is also valid in a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadPosition {
    pub incarnation: Incarnation,
    /// The LSN at which the first reader was opened.
    pub start_lsn: Lsn,
    pub end_lsn: Lsn,
    pub lanes: Vec<LanePosition>,
}

/// The position in one lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LanePosition {
    /// After the lane's last link that was returned.
    After(Position),
    /// No link of the lane was returned, and none that ends up to `empty_until` is expected.
    Unread { empty_until: Lsn },
}

#[derive(Deserialize, Serialize)]
struct PositionForm {
    format: u32,
    incarnation: String,
    start_lsn: Lsn,
    end_lsn: Lsn,
    lanes: Vec<LaneForm>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum LaneForm {
    After {
        end_lsn: Lsn,
        claim: i64,
        options_hash: Option<i64>,
    },
    Unread {
        empty_until: Lsn,
    },
}

impl ReadPosition {
    /// Every later transaction ends above this LSN.
    pub fn end_lsn(&self) -> Lsn {
        self.end_lsn
    }

    /// The incarnation of the stream.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The position as one line of JSON.
    pub fn to_json(&self) -> String {
        let lane_form = |lane: &LanePosition| match *lane {
            LanePosition::After(after) => LaneForm::After {
                end_lsn: after.end_lsn,
                claim: after.claim_offset,
                options_hash: after.options_hash,
            },
            LanePosition::Unread { empty_until } => LaneForm::Unread { empty_until },
        };
        let form = PositionForm {
            format: FORMAT,
            incarnation: self.incarnation.to_string(),
            start_lsn: self.start_lsn,
            end_lsn: self.end_lsn,
            lanes: self.lanes.iter().map(lane_form).collect(),
        };
        serde_json::json!(form).to_string()
    }

    /// Reads the result of [`Self::to_json`].
    pub fn from_json(text: &str) -> Result<Self, Stop> {
        let invalid = |reason: String| {
            Stop::new(StopKind::Undecodable, "the stored read position is invalid")
                .detail(format!("{reason}."))
                .hint("Use the text and the walbraid version that stored the position.")
        };
        let form: PositionForm =
            serde_json::from_str(text).map_err(|error| invalid(error.to_string()))?;
        if form.format != FORMAT {
            return Err(invalid(format!(
                "Its format is {}, not {FORMAT}",
                form.format
            )));
        }
        if !(1..=LANES_MAX as usize).contains(&form.lanes.len()) {
            return Err(invalid(format!("It must have 1 to {LANES_MAX} lanes")));
        }
        let Ok(incarnation) = form.incarnation.parse() else {
            return Err(invalid("Its incarnation is not a UUID".to_owned()));
        };
        let lane = |lane: LaneForm| match lane {
            LaneForm::After {
                end_lsn,
                claim,
                options_hash,
            } => LanePosition::After(Position {
                incarnation,
                end_lsn,
                claim_offset: claim,
                options_hash,
            }),
            LaneForm::Unread { empty_until } => LanePosition::Unread { empty_until },
        };
        Ok(Self {
            incarnation,
            start_lsn: form.start_lsn,
            end_lsn: form.end_lsn,
            lanes: form.lanes.into_iter().map(lane).collect(),
        })
    }

    /// Fails unless the position belongs to the topic's newest incarnation.
    pub(super) fn require_incarnation(&self, newest: Incarnation) -> Result<(), Failure> {
        if self.incarnation == newest {
            return Ok(());
        }
        let own = self.incarnation;
        let stop = Stop::new(StopKind::Incarnation, "the stream has been recreated")
            .detail(format!(
                "The position is of incarnation {own}, and the topic of {newest}."
            ))
            .hint(START_AGAIN);
        Err(Failure::Definite(stop))
    }
}

/// The error for a lane that has lost transactions after `end_lsn`.
pub(super) fn truncated(end_lsn: Lsn) -> Failure {
    let message = format!("the topic does not reach back to the stored position {end_lsn}");
    Failure::Definite(Stop::new(StopKind::LogTruncated, message).hint(START_AGAIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"format": 1, "incarnation": "01010101-0101-0101-0101-010101010101",
        "start_lsn": "0/1", "end_lsn": "0/20",
        "lanes": [{"after": {"end_lsn": "0/20", "claim": 3, "options_hash": -7}},
        {"unread": {"empty_until": "0/10"}}]}"#;

    #[test]
    fn a_stored_position_is_read_and_written_without_loss() {
        let position = ReadPosition::from_json(STORED).unwrap();
        let after = Position {
            incarnation: Incarnation([1; 16]),
            end_lsn: Lsn(32),
            claim_offset: 3,
            options_hash: Some(-7),
        };
        let unread = LanePosition::Unread {
            empty_until: Lsn(16),
        };
        assert_eq!(position.lanes, [LanePosition::After(after), unread]);
        assert_eq!(ReadPosition::from_json(&position.to_json()), Ok(position));
    }

    #[test]
    fn a_damaged_or_newer_position_is_refused() {
        let mut texts = vec![
            STORED.replace("\"format\": 1", "\"format\": 2"),
            STORED.replace("01010101-", "x"),
            format!("{}[]}}", &STORED[..STORED.find('[').unwrap()]),
        ];
        texts.extend((0..STORED.len()).map(|length| STORED[..length].to_owned()));
        for text in texts {
            let error = ReadPosition::from_json(&text).unwrap_err();
            assert_eq!(error.kind, StopKind::Undecodable, "{text}");
        }
    }
}
