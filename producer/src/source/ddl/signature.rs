//! Verifies a message of the capture.
//!
//! Its content is a signature of 32 bytes, the transaction's id and the subtransaction's id in 8
//! bytes each, and the document. The signature is `SHA-256(outer key, SHA-256(inner key, rest))`.

use sha2::{Digest, Sha256};
use walbraid_schemas::Lsn;

const SIGNATURE_BYTES: usize = 32;
const HEAD_BYTES: usize = SIGNATURE_BYTES + 16;

/// The capture's key. It is never printed.
pub(crate) struct SigningKey {
    bytes: Vec<u8>,
    /// The publisher's WAL position when it was read. A later message can have a newer key.
    pub(crate) read_at: Lsn,
}

impl SigningKey {
    pub(super) fn new(bytes: Vec<u8>, read_at: i64) -> Self {
        let read_at = Lsn(read_at.cast_unsigned());
        Self { bytes, read_at }
    }

    fn sign(&self, signed: &[u8]) -> [u8; SIGNATURE_BYTES] {
        let (inner, outer) = self.bytes.split_at(self.bytes.len() / 2);
        let inner = Sha256::new_with_prefix(inner).chain_update(signed);
        let outer = Sha256::new_with_prefix(outer).chain_update(inner.finalize());
        outer.finalize().into()
    }

    /// The subtransaction that emitted `content`, if the capture signed it for transaction `xid`.
    pub(crate) fn verify(&self, content: &[u8], xid: u32) -> Option<u32> {
        let (signature, signed) = content.split_first_chunk::<SIGNATURE_BYTES>()?;
        let (top, rest) = signed.split_first_chunk::<8>()?;
        let subtransaction = u64::from_be_bytes(*rest.first_chunk::<8>()?);
        let pairs = signature.iter().zip(self.sign(signed));
        let difference = pairs.fold(0, |all, (found, expected)| all | (found ^ expected));
        let is_genuine = difference == 0 && u64::from_be_bytes(*top) == u64::from(xid);
        u32::try_from(subtransaction).ok().filter(|_| is_genuine)
    }
}

/// The document of a verified message.
pub(crate) fn document(content: &[u8]) -> &[u8] {
    content.get(HEAD_BYTES..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_message_of_its_own_transaction_is_accepted() {
        let key = SigningKey::new((0..128).collect(), 0);
        let signed = [&7_u64.to_be_bytes()[..], &9_u64.to_be_bytes(), b"{}"].concat();
        let content = [&key.sign(&signed)[..], &signed].concat();
        assert_eq!(
            (key.verify(&content, 7), document(&content)),
            (Some(9), &b"{}"[..])
        );
        assert_eq!(key.verify(&content, 8), None);
        assert_eq!(SigningKey::new(vec![0; 128], 0).verify(&content, 7), None);
        for place in 0..content.len() {
            let mut damaged = content.clone();
            damaged[place] ^= 1;
            assert_eq!(key.verify(&damaged, 7), None);
            assert_eq!(key.verify(&content[..place], 7), None);
        }
    }
}
