//! The socket under a connection: TCP, TCP with TLS, or a Unix socket, whole or in two halves.
//!
//! Invariant: two tasks may use the halves concurrently. Plain sockets need no lock. TLS halves
//! share the session behind tokio's lock, which is held for only one poll. Reading never waits for
//! writing, because rustls defers its replies, such as to a key update, until the next write.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream, tcp, unix};
use tokio_rustls::client::TlsStream;

use crate::net::shared_socket::SharedSocket;
use crate::net::watched::WatchedHalf;

/// A socket that carries one session.
pub(crate) enum SessionTransport {
    Tcp(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    Unix(UnixStream),
}

impl SessionTransport {
    /// A second handle of the socket, to set its options while it is in use.
    pub(crate) fn handle(&self) -> io::Result<OwnedFd> {
        match self {
            SessionTransport::Tcp(stream) => stream.as_fd().try_clone_to_owned(),
            SessionTransport::Tls(stream) => stream.get_ref().0.as_fd().try_clone_to_owned(),
            SessionTransport::Unix(stream) => stream.as_fd().try_clone_to_owned(),
        }
    }

    pub(crate) fn split(self) -> (ReadHalf, WriteHalf) {
        match self {
            SessionTransport::Tcp(stream) => {
                let (read, write) = stream.into_split();
                (ReadHalf::Tcp(read), WriteHalf::Tcp(write))
            }
            SessionTransport::Tls(stream) => {
                let (read, write) = tokio::io::split(*stream);
                (ReadHalf::Tls(read), WriteHalf::Tls(write))
            }
            SessionTransport::Unix(stream) => {
                let (read, write) = stream.into_split();
                (ReadHalf::Unix(read), WriteHalf::Unix(write))
            }
        }
    }
}

pub(crate) enum ReadHalf {
    Tcp(tcp::OwnedReadHalf),
    Tls(tokio::io::ReadHalf<TlsStream<TcpStream>>),
    Unix(unix::OwnedReadHalf),
    Shared(SharedSocket),
    Watched(WatchedHalf),
}

pub(crate) enum WriteHalf {
    Tcp(tcp::OwnedWriteHalf),
    Tls(tokio::io::WriteHalf<TlsStream<TcpStream>>),
    Unix(unix::OwnedWriteHalf),
    Shared(SharedSocket),
}

/// Implements `AsyncRead` for an enum of streams by delegating to its variants.
macro_rules! pass_read {
    ($name:ident, $($variant:ident),*) => {
        impl AsyncRead for $name {
            fn poll_read(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buffer: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $($name::$variant(stream) => Pin::new(stream).poll_read(cx, buffer),)*
                }
            }
        }
    };
}

macro_rules! pass_write {
    ($name:ident, $($variant:ident),*) => {
        impl AsyncWrite for $name {
            fn poll_write(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                match self.get_mut() {
                    $($name::$variant(stream) => Pin::new(stream).poll_write(cx, bytes),)*
                }
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $($name::$variant(stream) => Pin::new(stream).poll_flush(cx),)*
                }
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $($name::$variant(stream) => Pin::new(stream).poll_shutdown(cx),)*
                }
            }
        }
    };
}

pass_read!(SessionTransport, Tcp, Tls, Unix);
pass_write!(SessionTransport, Tcp, Tls, Unix);
pass_read!(ReadHalf, Tcp, Tls, Unix, Shared, Watched);
pass_write!(WriteHalf, Tcp, Tls, Unix, Shared);
