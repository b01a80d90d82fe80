//! Assertions about the output of a command.

/// Assertions that show the whole text if they fail.
pub trait AssertText {
    /// Fails the test unless the text contains every part.
    fn assert_has(&self, parts: &[&str]);

    /// Fails the test if the text contains any part.
    fn assert_lacks(&self, parts: &[&str]);
}

impl AssertText for str {
    #[track_caller]
    fn assert_has(&self, parts: &[&str]) {
        for part in parts {
            assert!(self.contains(part), "no {part:?} in:\n{self}");
        }
    }

    #[track_caller]
    fn assert_lacks(&self, parts: &[&str]) {
        for part in parts {
            assert!(!self.contains(part), "{part:?} in:\n{self}");
        }
    }
}
