//! One socket with two users that take turns: a tokio-postgres client, and a pipeline.
//!
//! The client's task reads whenever data arrives. It is therefore paused for the pipeline's turn,
//! and the pause is checked under the same lock as each read and write.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::net::transport::{ReadHalf, WriteHalf};

struct SocketState {
    read: ReadHalf,
    write: WriteHalf,
    is_client_paused: bool,
    /// Wakes the client's task after a pause, because the pipeline replaces its waker in the
    /// reactor.
    waiting_client: Option<Waker>,
}

/// One user's handle of the socket, which closes with the last one.
#[derive(Clone)]
pub(crate) struct SharedSocket {
    state: Arc<Mutex<SocketState>>,
    is_client: bool,
}

/// Makes handles for a pipeline, without keeping the socket open.
pub(crate) struct SocketLender(Weak<Mutex<SocketState>>);

/// While it exists, the client neither reads nor writes.
pub struct ClientPause(SharedSocket);

impl SharedSocket {
    /// Returns the client's handle.
    pub(crate) fn new(read: ReadHalf, write: WriteHalf) -> (Self, SocketLender) {
        let state = Arc::new(Mutex::new(SocketState {
            read,
            write,
            is_client_paused: false,
            waiting_client: None,
        }));
        let lender = SocketLender(Arc::downgrade(&state));
        let is_client = true;
        (Self { state, is_client }, lender)
    }

    pub(crate) fn pause_client(self) -> ClientPause {
        self.lock().is_client_paused = true;
        ClientPause(self)
    }

    fn lock(&self) -> MutexGuard<'_, SocketState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poll_in_turn<T>(
        &self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut SocketState, &mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let mut state = self.lock();
        if self.is_client {
            state.waiting_client = Some(cx.waker().clone());
            if state.is_client_paused {
                return Poll::Pending;
            }
        }
        poll(&mut state, cx)
    }
}

impl SocketLender {
    /// `None` if the socket is closed.
    pub(crate) fn lend(&self) -> Option<SharedSocket> {
        let (state, is_client) = (self.0.upgrade()?, false);
        Some(SharedSocket { state, is_client })
    }
}

impl Drop for ClientPause {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_client_paused = false;
        if let Some(client) = state.waiting_client.take() {
            client.wake();
        }
    }
}

impl AsyncRead for SharedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_in_turn(cx, |it, cx| Pin::new(&mut it.read).poll_read(cx, buffer))
    }
}

impl AsyncWrite for SharedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_in_turn(cx, |it, cx| Pin::new(&mut it.write).poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_in_turn(cx, |it, cx| Pin::new(&mut it.write).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_in_turn(cx, |it, cx| Pin::new(&mut it.write).poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    use super::*;
    use crate::net::transport::SessionTransport;

    #[tokio::test]
    async fn a_paused_client_leaves_the_replies_to_the_pipeline() {
        let (near, mut server) = UnixStream::pair().unwrap();
        let (read, write) = SessionTransport::Unix(near).split();
        let (mut client, lender) = SharedSocket::new(read, write);
        let mut pipeline = lender.lend().unwrap();
        let client = tokio::spawn(async move { client.read_u8().await.unwrap() });
        tokio::task::yield_now().await;
        let pause = pipeline.clone().pause_client();
        server.write_u8(1).await.unwrap();
        tokio::task::yield_now().await;
        assert_eq!(pipeline.read_u8().await.unwrap(), 1);
        drop((pause, pipeline));
        server.write_u8(2).await.unwrap();
        assert_eq!(client.await.unwrap(), 2);
        assert!(lender.lend().is_none());
    }
}
