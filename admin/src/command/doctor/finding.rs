//! One entry of the report. The field names are those of `--json`.

use std::fmt;

use serde::Serialize;

use crate::text::printable;

/// How urgent a finding is. A note does not affect the exit code.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FindingLevel {
    #[default]
    Note,
    Warning,
    Critical,
}

impl FindingLevel {
    pub(super) fn warning_if(condition: bool) -> Self {
        if condition { Self::Warning } else { Self::Note }
    }
}

/// A holder or an effect.
#[derive(Debug, Default, Serialize)]
pub struct DoctorFinding {
    pub level: FindingLevel,
    pub kind: String,
    /// The session, prepared transaction, slot, table, index, database or setting.
    pub object: String,
    pub message: String,
    pub(super) cost: Vec<String>,
    pub hint: String,
    pub sql: Vec<String>,
    /// Any of `xmin`, `catalog_xmin`, `wal` and `lock`.
    pub(super) holds: Vec<&'static str>,
    /// The `object` of each holder that is responsible.
    pub(super) caused_by: Vec<String>,
    pub pid: Option<i32>,
    pub(super) age_seconds: Option<f64>,
    pub(super) age_transactions: Option<i32>,
    pub(super) retained_wal_bytes: Option<i64>,
    pub(super) dead_rows: Option<i64>,
}

impl DoctorFinding {
    pub fn new(level: FindingLevel, kind: &str, object: &str, message: String) -> Self {
        Self {
            level,
            kind: kind.to_owned(),
            object: object.to_owned(),
            message,
            ..Self::default()
        }
    }

    pub(super) fn cost(mut self, sentence: impl Into<String>) -> Self {
        self.cost.push(sentence.into());
        self
    }

    pub fn hint(mut self, sentence: impl Into<String>) -> Self {
        self.hint = sentence.into();
        self
    }

    pub fn sql(mut self, statement: impl Into<String>) -> Self {
        self.sql.push(statement.into());
        self
    }

    /// Names `holder` as a cause: its fix applies here too, and it becomes at least as urgent.
    pub(super) fn attribute_to(&mut self, holder: &mut Self) {
        holder.level = holder.level.max(self.level);
        self.caused_by.push(holder.object.clone());
        self.sql.extend(holder.sql.iter().cloned());
    }
}

impl fmt::Display for DoctorFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = match self.level {
            FindingLevel::Note => "note",
            FindingLevel::Warning => "warning",
            FindingLevel::Critical => "critical",
        };
        writeln!(f, "{level:<8} {}", printable(&self.message))?;
        let cause = self.caused_by.join("; ");
        let lines = (self.cost.iter().map(|cost| ("COST:  ", cost)))
            .chain([("CAUSE: ", &cause), ("HINT:  ", &self.hint)])
            .chain(self.sql.iter().map(|sql| ("", sql)));
        for (label, text) in lines.filter(|(_, text)| !text.is_empty()) {
            writeln!(f, "         {label}{}", printable(text))?;
        }
        Ok(())
    }
}
