//! Sockets, TLS and certificates.

pub(crate) mod certificate;
pub(crate) mod certificate_check;
pub(crate) mod endpoint;
pub(crate) mod link;
pub(crate) mod shared_socket;
pub(crate) mod socket;
pub(crate) mod tls;
pub(crate) mod transport;
pub(crate) mod watched;
