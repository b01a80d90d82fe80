//! Reasons why the application cannot run on the subscriber yet.

use serde_json::{Value, json};
use walbraid_schemas::Stop;

use crate::operator::options::diagnosis::{ObstacleKind, ObstacleWaiver};
use walbraid_schemas::process::shell::shell_word;

/// One reason not to switch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutoverObstacle {
    pub kind: ObstacleKind,
    /// The object, as `--accept KIND:NAME` selects it. Empty if only the kind selects it.
    pub name: String,
    /// What is wrong, and the remedy.
    pub text: String,
}

impl CutoverObstacle {
    pub fn new(kind: ObstacleKind, name: impl Into<String>, text: impl Into<String>) -> Self {
        let (name, text) = (name.into(), text.into());
        Self { kind, name, text }
    }

    pub(crate) fn is_waived(&self, accepted: &[ObstacleWaiver]) -> bool {
        accepted.iter().any(|one| {
            one.kind == self.kind && one.name.as_ref().is_none_or(|name| *name == self.name)
        })
    }

    /// Whether a comparison of rows may remove it.
    pub(super) fn is_about_rows(&self) -> bool {
        matches!(self.kind, ObstacleKind::Mark | ObstacleKind::Rows)
    }

    /// The names are stable.
    pub fn to_json(&self, accepted: &[ObstacleWaiver], render_hint: fn(&str) -> String) -> Value {
        json!({
            "kind": self.kind.label(),
            "name": Some(&self.name).filter(|name| !name.is_empty()),
            "text": render_hint(&self.text),
            "accepted": self.is_waived(accepted),
        })
    }

    /// The line of the report.
    pub fn describe(&self, accepted: &[ObstacleWaiver]) -> String {
        let verb = match self.is_waived(accepted) {
            true => "accepted",
            false if self.kind == ObstacleKind::Pending => "pending",
            false => "refused",
        };
        let option = match self.kind.name() {
            Some(kind) if self.name.is_empty() => format!(" [--accept {kind}]"),
            Some(kind) => format!(
                " [--accept {}]",
                shell_word(&format!("{kind}:{}", self.name))
            ),
            None => String::new(),
        };
        format!("{verb:9} {}{option}", self.text)
    }
}

/// A cutover repeats some checks, and lists each obstacle once.
pub(super) fn add_new(found: &mut Vec<CutoverObstacle>, latest: Vec<CutoverObstacle>) {
    let new = Vec::from_iter(latest.into_iter().filter(|one| !found.contains(one)));
    found.extend(new);
}

/// An error's message and hint, as the text of an obstacle.
pub(super) fn describe_refusal(refusal: Stop) -> String {
    format!("{}. {}", refusal.message, refusal.hint.unwrap_or_default())
}

/// An error's message, detail and hint, on one line.
pub(super) fn describe_whole(stop: &Stop) -> String {
    let parts = [&stop.detail, &stop.hint].into_iter().flatten();
    let rest = String::from_iter(parts.map(|part| format!(" {}", part.replace('\n', " "))));
    format!("{}.{rest}", stop.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_option_can_be_pasted_into_a_shell() {
        let obstacle = CutoverObstacle::new(ObstacleKind::Sequence, "s.\"it's $x\"", "Missing.");
        let expected = r#"refused   Missing. [--accept "sequence:s.\"it's "'$x"']"#;
        assert_eq!(obstacle.describe(&[]), expected);
    }
}
