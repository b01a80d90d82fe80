//! Validates the export's column masks.

use walbraid_debezium::{ColumnMask, HashAlgorithm, MaskKind, MaskSettings};
use walbraid_schemas::sql::pattern::Pattern;

use super::{ConfigValidator, read_pairs};
use crate::config::validated::registry::secret;

const HASHED: &str = "export.hash_columns";
const SALT: &str = "export.hash_salt";
const SALT_FILE: &str = "export.hash_salt_file";
const LENGTH_MAX: usize = 1_000_000;

/// Where several masks match a column, the one that shows least comes first.
pub(super) fn read_masks(check: &mut ConfigValidator) -> MaskSettings {
    let mut read_lengths = |key| {
        let read = |text: &str| text.parse().ok().filter(|length| *length <= LENGTH_MAX);
        read_pairs(
            check,
            (key, "a length up to 1000000"),
            Pattern::of_columns,
            read,
        )
    };
    let fixed = read_lengths("export.mask_columns");
    let mut truncated = read_lengths("export.truncate_columns");
    truncated.sort_by_key(|(_, length)| *length);
    let hashed = check.patterns(HASHED, Pattern::of_columns);
    let salts = [SALT, SALT_FILE].map(|key| check.given(key));
    if salts == [true; 2] || salts == [false; 2] && !hashed.is_empty() {
        let message = format!("\"{HASHED}\" needs one of \"{SALT}\" and \"{SALT_FILE}\"");
        check.refuse(Some(HASHED), message, None);
    }
    let all = (fixed
        .into_iter()
        .map(|(pattern, length)| (pattern, MaskKind::Fixed(length))))
    .chain(hashed.into_iter().map(|pattern| (pattern, MaskKind::Hash)))
    .chain(
        truncated
            .into_iter()
            .map(|(pattern, length)| (pattern, MaskKind::Truncated(length))),
    );
    let mut masks = MaskSettings {
        columns: Vec::from_iter(all.map(|(columns, kind)| ColumnMask { columns, kind })),
        algorithm: match check.text("export.hash_algorithm").as_str() {
            "sha512" => HashAlgorithm::Sha512,
            "md5" => HashAlgorithm::Md5,
            _ => HashAlgorithm::Sha256,
        },
        hashes_serialization: check.number::<i64>("export.hash_version") == 1,
        ..MaskSettings::default()
    };
    if let Some(salt) = secret(check, SALT) {
        // A failure is reported only where the salt is used, so the producer's host needs no file.
        masks.salt = salt.read();
    }
    masks
}
