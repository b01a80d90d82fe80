//! A proxy that alters PostgreSQL's protocol, as the gateways of hosted services do.
//!
//! It forwards only `user`, `database` and `replication` from the startup packet, and replaces the
//! process ID in BackendKeyData. It supports neither TLS nor cancel requests.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::session::with_port;

/// A gateway on a local port.
pub struct Gateway {
    /// The URL to use instead of the server's.
    pub url: String,
    _task: JoinSet<()>,
}

/// A text to find in simple queries, and its replacement.
pub type Rewrite = (&'static str, &'static str);

impl Gateway {
    /// Starts a gateway to the local server of `url`.
    pub async fn to(url: &str, rewrite: Option<Rewrite>) -> Self {
        let port = url.parse::<tokio_postgres::Config>().unwrap().get_ports()[0];
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = with_port(url, listener.local_addr().unwrap().port());
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(serve(client, port, rewrite));
            }
        });
        Self { url, _task: task }
    }
}

async fn serve(mut client: TcpStream, port: u16, rewrite: Option<Rewrite>) -> io::Result<()> {
    let mut startup = read_body(&mut client).await?;
    // SSLRequest has a code and no parameters.
    if startup.len() == 4 {
        client.write_all(b"N").await?;
        startup = read_body(&mut client).await?;
    }
    let parameters = startup.split_off(4);
    let words: Vec<&[u8]> = parameters.split_inclusive(|byte| *byte == 0).collect();
    for pair in words.chunks(2) {
        if matches!(
            pair[0],
            b"user\0" | b"database\0" | b"replication\0" | b"\0"
        ) {
            startup.extend(pair.concat());
        }
    }
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    server.set_nodelay(true)?;
    client.set_nodelay(true)?;
    server.write_all(&frame(&[], &startup)).await?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::select! {
        ended = forward(from_client, to_server, rewrite) => ended,
        ended = forward(from_server, to_client, None) => ended,
    }
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWriteExt + Unpin,
    rewrite: Option<Rewrite>,
) -> io::Result<()> {
    loop {
        let kind = from.read_u8().await?;
        let mut body = read_body(&mut from).await?;
        match (kind, rewrite) {
            (b'K', _) => body[0] ^= 0x40,
            (b'Q', Some((old, new))) => {
                body = String::from_utf8_lossy(&body)
                    .replace(old, new)
                    .into_bytes();
            }
            _ => {}
        }
        to.write_all(&frame(&[kind], &body)).await?;
    }
}

async fn read_body(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut body = vec![0; from.read_u32().await? as usize - 4];
    from.read_exact(&mut body).await?;
    Ok(body)
}

fn frame(kind: &[u8], body: &[u8]) -> Vec<u8> {
    [kind, &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}
