//! Opens a socket to an endpoint, with or without TLS.

use crate::error::Error;
use crate::net::endpoint::ServerEndpoint;
use crate::net::socket::{self, OpenSocket};
use crate::net::tls;
use crate::net::transport::SessionTransport;
use crate::options::connect_options::ConnectOptions;

/// An open socket after TLS negotiation and before the startup packet.
pub(crate) struct ServerLink {
    pub transport: SessionTransport,
    pub endpoint: ServerEndpoint,
    /// The hash of the server's certificate, for channel binding. `None` without TLS.
    pub(crate) server_end_point: Option<Vec<u8>>,
    pub password: Option<String>,
}

/// Opens a socket to an endpoint. With `encrypt`, it negotiates TLS on a TCP socket.
pub(crate) async fn open(
    options: &ConnectOptions,
    endpoint: &ServerEndpoint,
    encrypt: bool,
    receive_buffer_bytes: Option<usize>,
) -> Result<ServerLink, Error> {
    let mut endpoint = endpoint.clone();
    let open = socket::open(&endpoint.address, &options.tcp, receive_buffer_bytes)
        .await
        .map_err(|source| endpoint.unreachable(source))?;
    let password = options.password_for(&endpoint.host);
    let (transport, server_end_point) = match open {
        OpenSocket::Unix(stream) => (SessionTransport::Unix(stream), None),
        OpenSocket::Tcp(stream) if encrypt => {
            let encrypted = tls::encrypt(stream, &options.tls, &endpoint).await?;
            endpoint.encrypted = matches!(encrypted.transport, SessionTransport::Tls(_));
            (encrypted.transport, encrypted.server_end_point)
        }
        OpenSocket::Tcp(stream) => (SessionTransport::Tcp(stream), None),
    };
    Ok(ServerLink {
        transport,
        endpoint,
        server_end_point,
        password,
    })
}
