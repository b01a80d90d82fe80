//! The three verdicts on a stream.

use serde::{Serialize, Serializer};

/// The verdict on a stream.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum StreamHealth {
    Healthy,
    Unhealthy,
    #[default]
    Unknown,
}

impl StreamHealth {
    /// The stable name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
            Self::Unknown => "unknown",
        }
    }
}

impl Serialize for StreamHealth {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}
