//! The fields of an X.509 certificate that rustls does not expose.
//!
//! Channel binding needs the signature algorithm, to choose a hash. libpq's name check needs the
//! common name, if there is no alternative name. `x509-parser` does the parsing, and nothing is
//! verified here.

use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
use x509_parser::signature_algorithm::SignatureAlgorithm;

/// Algorithms for which channel binding uses SHA-256. RFC 5929 substitutes it for MD5 and SHA-1.
const BOUND_BY_SHA256: [&str; 7] = [
    "1.2.840.113549.1.1.4",   // md5WithRSAEncryption
    "1.2.840.113549.1.1.5",   // sha1WithRSAEncryption
    "1.2.840.113549.1.1.11",  // sha256WithRSAEncryption
    "1.2.840.10045.4.1",      // ecdsa-with-SHA1
    "1.2.840.10045.4.3.2",    // ecdsa-with-SHA256
    "1.3.14.3.2.26",          // sha1
    "2.16.840.1.101.3.4.2.1", // sha256
];
const BOUND_BY_SHA384: [&str; 3] = [
    "1.2.840.113549.1.1.12",  // sha384WithRSAEncryption
    "1.2.840.10045.4.3.3",    // ecdsa-with-SHA384
    "2.16.840.1.101.3.4.2.2", // sha384
];
const BOUND_BY_SHA512: [&str; 3] = [
    "1.2.840.113549.1.1.13",  // sha512WithRSAEncryption
    "1.2.840.10045.4.3.4",    // ecdsa-with-SHA512
    "2.16.840.1.101.3.4.2.3", // sha512
];

/// A parsed certificate.
pub(crate) struct Certificate<'a> {
    der: &'a [u8],
    parsed: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        Some(Certificate { der, parsed })
    }

    /// The hash for `tls-server-end-point` (RFC 5929), if the signature algorithm defines one.
    pub(crate) fn end_point_hash(&self) -> Option<Vec<u8>> {
        let signature = &self.parsed.signature_algorithm;
        let algorithm = match SignatureAlgorithm::try_from(signature) {
            Ok(SignatureAlgorithm::RSASSA_PSS(pss)) => pss.hash_algorithm_oid().to_id_string(),
            _ => signature.algorithm.to_id_string(),
        };
        match algorithm.as_str() {
            oid if BOUND_BY_SHA256.contains(&oid) => Some(Sha256::digest(self.der).to_vec()),
            oid if BOUND_BY_SHA384.contains(&oid) => Some(Sha384::digest(self.der).to_vec()),
            oid if BOUND_BY_SHA512.contains(&oid) => Some(Sha512::digest(self.der).to_vec()),
            _ => None,
        }
    }

    /// The subject's common name, the last one if there are several.
    pub(crate) fn common_name(&self) -> Option<&str> {
        let name = self.parsed.subject().iter_common_name().last()?;
        std::str::from_utf8(name.attr_value().data).ok()
    }

    /// Whether an alternative name is a host name or an address. A malformed extension counts as
    /// one, so that it cannot enable the fallback to the common name.
    pub(crate) fn names_hosts(&self) -> bool {
        use GeneralName::{DNSName, IPAddress, Invalid};
        let is_host =
            |name: &GeneralName<'_>| matches!(name, DNSName(_) | IPAddress(_) | Invalid(..));
        match self.parsed.subject_alternative_name() {
            Ok(names) => names.is_some_and(|names| names.value.general_names.iter().any(is_host)),
            Err(_) => true,
        }
    }

    /// Whether the validity period includes this time.
    pub(crate) fn is_valid_at(&self, unix_seconds: u64) -> bool {
        let validity = self.parsed.validity();
        let period = validity.not_before.timestamp()..=validity.not_after.timestamp();
        i64::try_from(unix_seconds).is_ok_and(|time| period.contains(&time))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    /// Compares the fields of the files in `tests/certificates` with OpenSSL's output.
    #[test]
    fn fields_of_certificates() {
        let check = |pem: &[u8], name: &str, names_hosts: bool, hash: Option<&str>| {
            let der = CertificateDer::from_pem_slice(pem).unwrap();
            let certificate = Certificate::parse(&der).unwrap();
            assert_eq!(certificate.common_name(), Some(name));
            assert_eq!(certificate.names_hosts(), names_hosts, "{name}");
            let found = certificate.end_point_hash().map(|hash| {
                hash.iter()
                    .take(8)
                    .map(|byte| format!("{byte:02x}"))
                    .collect::<String>()
            });
            assert_eq!(found.as_deref(), hash, "{name}");
            assert!(certificate.is_valid_at(IN_2050));
            assert!(!certificate.is_valid_at(0));
        };
        macro_rules! pem {
            ($name:literal) => {
                include_bytes!(concat!("../../tests/certificates/", $name, ".crt"))
            };
        }
        let host = "db.example.org";
        let san = pem!("san-sha256");
        check(san, "ignored.example.org", true, Some("4b2080b67c0fadad"));
        check(
            pem!("common-name-sha384"),
            host,
            false,
            Some("869e55843b815010"),
        );
        check(
            pem!("email-only-sha512"),
            host,
            false,
            Some("e5a2208c27dfd5c7"),
        );
        check(pem!("pss-sha512"), host, true, Some("5311b57923329906"));
        check(pem!("ed25519"), "ed", false, None);
        let version_1 = CertificateDer::from_pem_slice(pem!("version-1")).unwrap();
        assert_eq!(
            Certificate::parse(&version_1).unwrap().common_name(),
            Some(host)
        );
        // A truncated certificate fails to parse, and does not panic.
        for end in 0..version_1.len() {
            assert!(Certificate::parse(&version_1[..end]).is_none());
        }
    }

    const IN_2050: u64 = 2_524_608_000;

    #[test]
    fn the_validity_period_includes_both_ends() {
        let pem = include_bytes!("../../tests/certificates/san-sha256.crt");
        let der = CertificateDer::from_pem_slice(pem).unwrap();
        let certificate = Certificate::parse(&der).unwrap();
        // From `openssl x509 -dates`: a UTCTime and a GeneralizedTime.
        let (first, last) = (1_796_068_251, 4_949_668_251);
        let valid = [first - 1, first, last, last + 1].map(|time| certificate.is_valid_at(time));
        assert_eq!(valid, [false, true, true, false]);
    }

    #[test]
    fn what_is_no_certificate_gives_nothing() {
        for der in [
            &[][..],
            &[0x30],
            &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff],
            &[0x30, 0x03, 1, 2],
        ] {
            assert!(Certificate::parse(der).is_none());
        }
    }
}
