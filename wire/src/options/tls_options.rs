//! Parses libpq's `ssl…` parameters, and checks that they are consistent.
//!
//! Files are opened only when connecting, so that the next connection uses a renewed certificate.

use std::path::PathBuf;

use crate::error::Error;
use crate::options::given::GivenParameters;

/// `sslmode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// Where trusted certificates come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TrustRoots {
    /// The file that `sslrootcert` specifies. It must exist.
    File(PathBuf),
    /// The default file, which is used if it exists.
    DefaultFile(PathBuf),
    /// The system's trust store.
    System,
    /// There is no home directory to look in.
    Nowhere,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TlsVersion {
    V1_2,
    V1_3,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TlsOptions {
    pub mode: SslMode,
    pub direct: bool,
    pub roots: TrustRoots,
    pub certificate: Option<PathBuf>,
    /// `sslcert` was specified, so the file must exist.
    pub(crate) certificate_named: bool,
    pub key: Option<PathBuf>,
    pub revoked: Option<PathBuf>,
    /// `sslcrl` was specified, so the file must exist.
    pub(crate) revoked_named: bool,
    pub(crate) send_name: bool,
    pub(crate) version_min: TlsVersion,
    pub(crate) version_max: TlsVersion,
}

impl TlsOptions {
    pub(crate) fn of(given: &mut GivenParameters<'_>) -> Result<TlsOptions, Error> {
        let roots = match given.take("sslrootcert") {
            Some(word) if word == "system" => TrustRoots::System,
            Some(path) => TrustRoots::File(PathBuf::from(path)),
            None => given
                .home_file(".postgresql/root.crt")
                .map_or(TrustRoots::Nowhere, TrustRoots::DefaultFile),
        };
        let named = given.take("sslcert").map(PathBuf::from);
        let certificate_named = named.is_some();
        let revoked = given.take("sslcrl").map(PathBuf::from);
        let revoked_named = revoked.is_some();
        given.one_of("sslcompression", &[("0", ()), ("1", ())])?;
        let options = TlsOptions {
            mode: mode(given, &roots)?,
            direct: given.one_of("sslnegotiation", &[("postgres", false), ("direct", true)])?,
            roots,
            certificate: named.or_else(|| given.home_file(".postgresql/postgresql.crt")),
            certificate_named,
            key: given
                .take("sslkey")
                .map(PathBuf::from)
                .or_else(|| given.home_file(".postgresql/postgresql.key")),
            revoked: revoked.or_else(|| given.home_file(".postgresql/root.crl")),
            revoked_named,
            send_name: given.one_of("sslsni", &[("1", true), ("0", false)])?,
            version_min: given.one_of(
                "ssl_min_protocol_version",
                &[
                    ("TLSv1.2", TlsVersion::V1_2),
                    ("TLSv1.3", TlsVersion::V1_3),
                    // Older versions are accepted as the minimum, but never negotiated.
                    ("TLSv1", TlsVersion::V1_2),
                    ("TLSv1.1", TlsVersion::V1_2),
                ],
            )?,
            version_max: given.one_of(
                "ssl_max_protocol_version",
                &[("TLSv1.3", TlsVersion::V1_3), ("TLSv1.2", TlsVersion::V1_2)],
            )?,
        };
        options.checked()
    }

    fn checked(self) -> Result<TlsOptions, Error> {
        if self.direct && self.mode < SslMode::Require {
            return Err(Error::Configuration {
                message: "weak sslmode may not be used with sslnegotiation=direct".to_owned(),
                hint: Some("Use sslmode require, verify-ca or verify-full.".to_owned()),
            });
        }
        if self.roots == TrustRoots::System && self.mode != SslMode::VerifyFull {
            return Err(Error::Configuration {
                message: "weak sslmode may not be used with sslrootcert=system".to_owned(),
                hint: Some("Use sslmode verify-full.".to_owned()),
            });
        }
        if self.version_min > self.version_max {
            return Err(Error::configuration("invalid SSL protocol version range"));
        }
        Ok(self)
    }
}

fn mode(given: &mut GivenParameters<'_>, roots: &TrustRoots) -> Result<SslMode, Error> {
    const PREFER: (&str, SslMode) = ("prefer", SslMode::Prefer);
    const FULL: (&str, SslMode) = ("verify-full", SslMode::VerifyFull);
    let default = if *roots == TrustRoots::System {
        FULL
    } else {
        PREFER
    };
    given.one_of(
        "sslmode",
        &[
            default,
            ("disable", SslMode::Disable),
            ("allow", SslMode::Allow),
            PREFER,
            ("require", SslMode::Require),
            ("verify-ca", SslMode::VerifyCa),
            FULL,
        ],
    )
}
