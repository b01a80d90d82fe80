//! Quotes text for the commands in hints.

/// The text as one word of a POSIX shell.
pub fn shell_word(text: &str) -> String {
    let word = shlex::Quoter::new().allow_nul(true).quote(text);
    word.expect("only a NUL is an error").into_owned()
}
