//! Maps `date`, `time` and `timestamp` under each of Debezium's precision modes.

use super::{FieldType, TypeMapping};
use crate::parse::ValueProblem;
use crate::schema::ConnectType::{Int32, Int64, String};
use crate::settings::TimeMode;

/// The unit of a number that stands for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeUnit {
    Millisecond,
    /// Milliseconds, rounded down.
    WholeMillisecond,
    Microsecond,
    Nanosecond,
}

impl TimeUnit {
    pub(crate) fn convert_microseconds(self, value_us: i64) -> Result<i64, ValueProblem> {
        match self {
            Self::Microsecond => Some(value_us),
            Self::Millisecond => (value_us % 1000 == 0).then_some(value_us / 1000),
            Self::WholeMillisecond => Some(value_us.div_euclid(1000)),
            Self::Nanosecond => value_us.checked_mul(1000),
        }
        .ok_or(ValueProblem::OutOfRange)
    }
}

pub(crate) fn map_date(mode: TimeMode) -> TypeMapping {
    match mode {
        TimeMode::IsoString => (FieldType::IsoDate, String.named("io.debezium.time.IsoDate")),
        TimeMode::Connect => (
            FieldType::Date,
            Int32.named("org.apache.kafka.connect.data.Date"),
        ),
        _ => (FieldType::Date, Int32.named("io.debezium.time.Date")),
    }
}

pub(crate) fn map_time(mode: TimeMode, precision: u8) -> TypeMapping {
    let (unit, base, name) = match mode {
        TimeMode::IsoString => {
            return (FieldType::IsoTime, String.named("io.debezium.time.IsoTime"));
        }
        TimeMode::Connect => (
            TimeUnit::WholeMillisecond,
            Int32,
            "org.apache.kafka.connect.data.Time",
        ),
        TimeMode::Adaptive if precision <= 3 => {
            (TimeUnit::Millisecond, Int32, "io.debezium.time.Time")
        }
        TimeMode::Nanoseconds => (TimeUnit::Nanosecond, Int64, "io.debezium.time.NanoTime"),
        _ => (TimeUnit::Microsecond, Int64, "io.debezium.time.MicroTime"),
    };
    (FieldType::Time(unit), base.named(name))
}

pub(crate) fn map_timestamp(mode: TimeMode, precision: u8) -> TypeMapping {
    let (unit, name) = match mode {
        TimeMode::IsoString => {
            return (
                FieldType::IsoTimestamp,
                String.named("io.debezium.time.IsoTimestamp"),
            );
        }
        TimeMode::Connect => (
            TimeUnit::WholeMillisecond,
            "org.apache.kafka.connect.data.Timestamp",
        ),
        TimeMode::Adaptive | TimeMode::AdaptiveTimeMicroseconds if precision <= 3 => {
            (TimeUnit::Millisecond, "io.debezium.time.Timestamp")
        }
        TimeMode::Nanoseconds => (TimeUnit::Nanosecond, "io.debezium.time.NanoTimestamp"),
        _ => (TimeUnit::Microsecond, "io.debezium.time.MicroTimestamp"),
    };
    (FieldType::Timestamp(unit), Int64.named(name))
}
