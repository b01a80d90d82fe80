//! Label values that come from users, such as table names.

use std::fmt::{self, Write};
use std::sync::Arc;

use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};

/// A label value that is escaped when it is encoded. The library writes strings unchanged.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct LabelText(Arc<str>);

impl<T: Into<Arc<str>>> From<T> for LabelText {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl EncodeLabelValue for LabelText {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match character {
            '\\' => encoder.write_str("\\\\"),
            '"' => encoder.write_str("\\\""),
            '\n' => encoder.write_str("\\n"),
            _ => encoder.write_char(character),
        })
    }
}
