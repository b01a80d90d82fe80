//! A reading half that tells the failover watch when bytes arrive.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use crate::net::transport::ReadHalf;
use crate::options::watch::WatchedSocket;

pub(crate) struct WatchedHalf {
    pub half: Box<ReadHalf>,
    pub socket: Arc<WatchedSocket>,
}

impl AsyncRead for WatchedHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        let result = ready!(Pin::new(&mut *this.half).poll_read(cx, buffer));
        if buffer.filled().len() > before {
            this.socket.has_received.store(true, Ordering::Relaxed);
        } else if this.socket.is_abandoned.load(Ordering::Acquire) {
            let reason = "the server does not respond, and its standby has been promoted";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
        }
        Poll::Ready(result)
    }
}
