//! The reading half of a session.
//!
//! It owns the receive buffer and returns whole messages. Its calls are cancel safe: bytes already
//! read stay in the buffer. The buffer grows once to fit a large message, so nothing is copied
//! twice.
//!
//! An ErrorResponse is returned as a message, not as an error. If the server reports why it ends
//! the session, that message is returned before `Error::Closed`.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncReadExt;

use crate::error::Error;
use crate::error::server_error::ServerError;
use crate::net::transport::ReadHalf;
use crate::net::watched::WatchedHalf;
use crate::options::watch::WatchedSocket;
use crate::protocol::message::{self, BackendMessage, HEADER_BYTES};

/// The default buffer space reserved for each read.
const READ_BYTES: usize = 64 * 1024;

/// Reads what the server sends.
pub struct Receiver {
    half: ReadHalf,
    buffer: BytesMut,
    read_bytes: usize,
    /// The buffer was enlarged for a large message, and has not been shrunk yet.
    is_large: bool,
    ended: bool,
}

impl Receiver {
    pub(crate) fn new(half: ReadHalf, buffer: BytesMut) -> Receiver {
        Receiver {
            half,
            buffer,
            read_bytes: READ_BYTES,
            is_large: false,
            ended: false,
        }
    }

    /// Reports each read to the failover watch.
    pub(crate) fn watched(mut self, socket: Arc<WatchedSocket>) -> Receiver {
        let half = Box::new(self.half);
        self.half = ReadHalf::Watched(WatchedHalf { half, socket });
        self
    }

    /// The socket, and the buffered bytes that have not been consumed.
    pub(crate) fn into_half(self) -> (ReadHalf, Bytes) {
        (self.half, self.buffer.freeze())
    }

    /// Sets the buffer space reserved for each read.
    pub(crate) fn set_read_bytes(&mut self, read_bytes: usize) {
        self.read_bytes = read_bytes;
    }

    /// The next message; waits for it.
    pub async fn next(&mut self) -> Result<BackendMessage, Error> {
        loop {
            if let Some(message) = self.try_next()? {
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    /// The next message if it has been read already; never waits.
    pub fn try_next(&mut self) -> Result<Option<BackendMessage>, Error> {
        message::take(&mut self.buffer)
    }

    /// The tag and the body's length of the next message, once its header is buffered.
    pub(crate) fn peek_header(&self) -> Result<Option<(u8, usize)>, Error> {
        message::header(&self.buffer)
    }

    /// The bodies of the next CopyData messages, as far as they are buffered. None is taken.
    pub(crate) fn peek_copy_data(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.buffer[..];
        std::iter::from_fn(move || {
            let (tag, length) = message::header(rest).ok()??;
            let (whole, after) = rest.split_at_checked(HEADER_BYTES + length)?;
            rest = after;
            (tag == b'd').then_some(&whole[HEADER_BYTES..])
        })
    }

    /// Appends the bodies of buffered CopyData messages to `batch` and counts them in `rows`.
    /// Returns true if the next one does not fit in `bytes_max`.
    pub(crate) fn take_copy_data(
        &mut self,
        batch: &mut Vec<u8>,
        bytes_max: usize,
        rows: &mut u64,
    ) -> Result<bool, Error> {
        let (mut rest, mut is_full) = (&self.buffer[..], false);
        while let Some((b'd', length)) = message::header(rest)? {
            is_full = *rows > 0 && batch.len() + length > bytes_max;
            if is_full || rest.len() < HEADER_BYTES + length {
                break;
            }
            let (message, after) = rest.split_at(HEADER_BYTES + length);
            batch.extend_from_slice(&message[HEADER_BYTES..]);
            *rows += 1;
            rest = after;
        }
        let taken = self.buffer.len() - rest.len();
        self.buffer.advance(taken);
        Ok(is_full)
    }

    /// Reads once from the socket into the buffer. Returns the number of bytes, which is at least
    /// 1.
    pub async fn fill(&mut self) -> Result<usize, Error> {
        if self.ended {
            return Err(Error::Closed { source: None });
        }
        self.make_room()?;
        match self.half.read_buf(&mut self.buffer).await {
            Ok(0) => {
                self.ended = true;
                Err(Error::Closed { source: None })
            }
            Ok(count) => Ok(count),
            Err(error) => {
                self.ended = true;
                Err(Error::lost(error))
            }
        }
    }

    /// Reads on until the server's fatal error, if it sent one. Use it after a write has failed.
    pub async fn farewell(&mut self) -> Option<Box<ServerError>> {
        loop {
            match self.next().await {
                Ok(BackendMessage::ErrorResponse(error)) if error.ends_session() => {
                    return Some(error);
                }
                Ok(_) => {}
                Err(_) => return None,
            }
        }
    }

    /// The number of buffered bytes that have not been consumed.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    fn make_room(&mut self) -> Result<(), Error> {
        let missing = match message::header(&self.buffer)? {
            Some((_, length)) => (HEADER_BYTES + length).saturating_sub(self.buffer.len()),
            None => 0,
        };
        if self.is_large && missing == 0 && self.buffer.len() < self.read_bytes {
            // Release the memory of a large message, which would otherwise be kept forever.
            let mut small = BytesMut::with_capacity(self.buffer.len() + self.read_bytes);
            small.extend_from_slice(&self.buffer);
            self.buffer = small;
            self.is_large = false;
        }
        let spare = self.buffer.capacity() - self.buffer.len();
        if missing > spare {
            // Reserve space for the whole message at once.
            self.buffer.reserve(missing.max(self.read_bytes));
            self.is_large |= missing > self.read_bytes;
        } else if missing == 0 && spare < self.read_bytes / 4 {
            self.buffer.reserve(self.read_bytes);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::AsyncWriteExt;
    use tokio::net::UnixStream;

    use super::*;
    use crate::net::transport::SessionTransport;

    /// A receiver and the other end of its socket.
    fn pair() -> (Receiver, UnixStream) {
        let (near, far) = UnixStream::pair().unwrap();
        let (read, write) = SessionTransport::Unix(near).split();
        // The test does not write on this side.
        drop(write);
        (Receiver::new(read, BytesMut::new()), far)
    }

    #[tokio::test]
    async fn messages_in_pieces_of_any_size() {
        let stream = b"C\0\0\0\x0eUPDATE 12\0\x32\0\0\0\x04d\0\0\0\x08abcdZ\0\0\0\x05I".repeat(50);
        for piece in [1, 2, 3, 5, 7, 64, 1000, 100_000] {
            let (mut receiver, mut far) = pair();
            receiver.set_read_bytes(16);
            let stream = stream.clone();
            let writer = tokio::spawn(async move {
                for bytes in stream.chunks(piece) {
                    far.write_all(bytes).await.unwrap();
                    tokio::task::yield_now().await;
                }
            });
            let mut kinds = String::new();
            loop {
                match receiver.next().await {
                    Ok(BackendMessage::CommandComplete(tag)) => kinds.push_str(&tag.to_string()),
                    Ok(BackendMessage::BindComplete) => kinds.push('2'),
                    Ok(BackendMessage::CopyData(data)) => {
                        assert_eq!(&data[..], b"abcd");
                        kinds.push('d');
                    }
                    Ok(BackendMessage::ReadyForQuery(_)) => kinds.push('Z'),
                    Err(Error::Closed { source: None }) => break,
                    other => panic!("{other:?}"),
                }
            }
            assert_eq!(kinds, "UPDATE 122dZ".repeat(50), "pieces of {piece}");
            writer.await.unwrap();
        }
    }

    /// The buffer grows once for a large message, and shrinks afterwards.
    #[tokio::test]
    async fn a_large_message_is_read_in_one_piece() {
        const LARGE_BYTES: usize = 32 * 1024 * 1024;
        let (mut receiver, mut far) = pair();
        let writer = tokio::spawn(async move {
            let mut header = vec![b'd'];
            header.extend_from_slice(&(LARGE_BYTES as u32 + 4).to_be_bytes());
            far.write_all(&header).await.unwrap();
            far.write_all(&vec![b'x'; LARGE_BYTES]).await.unwrap();
            far.write_all(b"Z\0\0\0\x05I").await.unwrap();
        });
        let message = receiver.next().await.unwrap();
        assert!(matches!(message, BackendMessage::CopyData(data) if data.len() == LARGE_BYTES));
        receiver.next().await.unwrap();
        writer.await.unwrap();
        assert!(matches!(
            receiver.next().await,
            Err(Error::Closed { source: None })
        ));
        assert!(receiver.buffer.capacity() <= 2 * READ_BYTES);
    }
}
