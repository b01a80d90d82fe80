//! Writes configuration files, which can hold passwords.

use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use uuid::Uuid;

/// Creates a file with the owner and mode of `original`, or else one that only its owner can read.
pub(crate) fn create_file(path: &Path, text: &str, original: Option<&Metadata>) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path)?;
    if let Some(original) = original {
        fchown(&file, Some(original.uid()), Some(original.gid()))?;
        file.set_permissions(original.permissions())?;
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Like [`create_file`], but the file appears whole, and in place of any other.
pub(crate) fn replace_file(path: &Path, text: &str, original: Option<&Metadata>) -> io::Result<()> {
    let draft = path.with_extension(Uuid::new_v4().to_string());
    let written = create_file(&draft, text, original).and_then(|()| fs::rename(&draft, path));
    if written.is_err() {
        let _ = fs::remove_file(&draft);
    }
    written
}
