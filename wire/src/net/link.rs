//! Opens a socket to an endpoint, with or without TLS.

use crate::error::Error;
use crate::net::endpoint::Endpoint;
use crate::net::socket::{self, Open};
use crate::net::tls;
use crate::net::transport::Transport;
use crate::options::connect_options::ConnectOptions;

/// An open socket, encrypted if it is to be, on which nothing was said yet.
pub(crate) struct Link {
    pub transport: Transport,
    pub endpoint: Endpoint,
    /// Hash of the server's certificate, for channel binding; nothing without TLS.
    pub server_end_point: Option<Vec<u8>>,
    pub password: Option<String>,
}

/// Opens a socket to an endpoint and encrypts it.
pub(crate) async fn open(
    options: &ConnectOptions,
    endpoint: &Endpoint,
    encrypt: bool,
    receive_buffer_bytes: Option<usize>,
) -> Result<Link, Error> {
    let mut endpoint = endpoint.clone();
    let open = socket::open(&endpoint.address, &options.tcp, receive_buffer_bytes)
        .await
        .map_err(|source| endpoint.unreachable(source))?;
    let password = options.password_for(&endpoint.host);
    let (transport, server_end_point) = match open {
        Open::Unix(stream) => (Transport::Unix(stream), None),
        Open::Tcp(stream) if encrypt => {
            let encrypted = tls::encrypt(stream, &options.tls, &endpoint).await?;
            endpoint.encrypted = matches!(encrypted.transport, Transport::Tls(_));
            (encrypted.transport, encrypted.server_end_point)
        }
        Open::Tcp(stream) => (Transport::Tcp(stream), None),
    };
    Ok(Link {
        transport,
        endpoint,
        server_end_point,
        password,
    })
}
