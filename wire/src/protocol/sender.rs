//! The writing half of a session. It buffers messages and sends them in batches.
//!
//! The message methods only append to the buffer. `send` writes all of it in as few system calls as
//! possible. It is cancel safe: the next call writes the rest. Encoding does not allocate once the
//! buffer has grown.
//!
//! A message that cannot be encoded (a zero byte in a name, or a length over the protocol's limit)
//! poisons the sender. `send` then fails and writes nothing more, because a batch with a missing
//! message would have a different effect.
//!
//! A server that is blocked on sending its responses stops reading, which can cause a deadlock. A
//! task that both reads and writes must therefore use `send_reading`, which fills the receiver's
//! buffer while it writes.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use tokio::io::AsyncWriteExt;

use crate::error::Error;
use crate::net::transport::WriteHalf;
use crate::protocol::message::MESSAGE_BYTES_MAX;
use crate::protocol::receiver::Receiver;

/// The buffer capacity that is kept between batches. Any excess is released.
const KEPT_BYTES_MAX: usize = 1024 * 1024;

/// The wire format of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// PostgreSQL's text form.
    Text,
    /// The type's binary form.
    Binary,
}

/// Writes to the server.
pub struct Sender {
    half: WriteHalf,
    buffer: Vec<u8>,
    sent_bytes: usize,
    /// Values that are sent without being copied, each with the buffer offset that it precedes.
    shared: VecDeque<(usize, Bytes)>,
    refused: Option<&'static str>,
}

impl Sender {
    pub(crate) fn new(half: WriteHalf) -> Sender {
        Sender {
            half,
            buffer: Vec::with_capacity(8 * 1024),
            sent_bytes: 0,
            shared: VecDeque::new(),
            refused: None,
        }
    }

    pub(crate) fn into_half(self) -> WriteHalf {
        self.half
    }

    /// Query: one or more statements, simple protocol.
    pub fn query(&mut self, sql: &str) {
        self.message(b'Q', |body| body.c_string(sql));
    }

    /// Parse: prepares a named statement. The server infers the types that are not given.
    pub fn parse(&mut self, name: &str, sql: &str, types: &[u32]) {
        self.message(b'P', |body| {
            body.c_string(name);
            body.c_string(sql);
            body.count(types.len());
            for oid in types {
                body.bytes(&oid.to_be_bytes());
            }
        });
    }

    /// Bind: parameters for a prepared statement, on the unnamed portal; results come as text.
    ///
    /// `formats` is empty (all text), one (for all), or one for each parameter.
    pub fn bind<P: AsRef<[u8]>>(
        &mut self,
        statement: &str,
        formats: &[Format],
        parameters: impl IntoIterator<Item = Option<P>>,
    ) {
        let mut bind = self.bind_with(statement, formats);
        for parameter in parameters {
            match parameter {
                Some(value) => bind.value(value.as_ref()),
                None => bind.null(),
            }
        }
        bind.finish();
    }

    /// Bind, with the parameters written one by one straight into the buffer.
    pub fn bind_with(&mut self, statement: &str, formats: &[Format]) -> Bind<'_> {
        let start = self.buffer.len();
        let mut body = MessageBody::begin(&mut self.buffer, b'B');
        body.c_string("");
        body.c_string(statement);
        body.count(formats.len());
        for format in formats {
            body.bytes(match format {
                Format::Text => &[0, 0],
                Format::Binary => &[0, 1],
            });
        }
        let refused = body.refused;
        let count_at = self.buffer.len();
        self.buffer.extend_from_slice(&[0, 0]);
        Bind {
            sender: self,
            start,
            count_at,
            count: 0,
            refused,
            finished: false,
        }
    }

    /// Execute: runs the unnamed portal; 0 rows means all.
    pub fn execute(&mut self, max_rows: u32) {
        self.message(b'E', |body| {
            body.c_string("");
            body.bytes(&max_rows.to_be_bytes());
        });
    }

    /// Describe: asks for the parameters and the columns of a prepared statement.
    pub fn describe_statement(&mut self, name: &str) {
        self.message(b'D', |body| {
            body.bytes(b"S");
            body.c_string(name);
        });
    }

    /// Close: deallocates a prepared statement.
    pub fn close_statement(&mut self, name: &str) {
        self.message(b'C', |body| {
            body.bytes(b"S");
            body.c_string(name);
        });
    }

    /// Flush: makes the server send its pending output, without ending the implicit transaction.
    pub fn flush_request(&mut self) {
        self.buffer.extend_from_slice(&[b'H', 0, 0, 0, 4]);
    }

    /// Sync: ends a batch. The server answers with ReadyForQuery. After an error, it skips all
    /// messages up to this one.
    pub fn sync(&mut self) {
        self.buffer.extend_from_slice(&[b'S', 0, 0, 0, 4]);
    }

    pub fn copy_data(&mut self, data: &[u8]) {
        self.message(b'd', |body| body.bytes(data));
    }

    /// CopyDone: no more copy data follows.
    pub fn copy_done(&mut self) {
        self.buffer.extend_from_slice(&[b'c', 0, 0, 0, 4]);
    }

    /// Terminate: the session ends.
    pub fn terminate(&mut self) {
        self.buffer.extend_from_slice(&[b'X', 0, 0, 0, 4]);
    }

    /// The number of queued bytes that have not been written.
    pub fn pending_bytes(&self) -> usize {
        self.buffer.len() - self.sent_bytes + self.shared_bytes(0)
    }

    /// The total length of the shared values at or after the buffer offset `start`.
    fn shared_bytes(&self, start: usize) -> usize {
        let behind = self.shared.iter().rev().take_while(|(at, _)| *at >= start);
        behind.map(|(_, value)| value.len()).sum()
    }

    /// Writes all queued messages.
    pub async fn send(&mut self) -> Result<(), Error> {
        if let Some(reason) = self.refused {
            return Err(Error::Protocol(reason.to_owned()));
        }
        loop {
            let end = self.shared.front().map_or(self.buffer.len(), |(at, _)| *at);
            let is_shared = self.sent_bytes == end;
            let rest = match self.shared.front() {
                Some((_, value)) if is_shared => &value[..],
                None if is_shared => break,
                _ => self.buffer.get(self.sent_bytes..end).unwrap_or_default(),
            };
            let count = match self.half.write(rest).await {
                Ok(0) => return Err(Error::Closed { source: None }),
                Ok(count) => count,
                Err(error) => return Err(Error::lost(error)),
            };
            match self.shared.front_mut() {
                Some((_, value)) if is_shared && count < value.len() => value.advance(count),
                Some(_) if is_shared => drop(self.shared.pop_front()),
                _ => self.sent_bytes += count,
            }
        }
        self.half.flush().await.map_err(Error::lost)?;
        self.buffer.clear();
        self.buffer.shrink_to(KEPT_BYTES_MAX);
        self.sent_bytes = 0;
        Ok(())
    }

    /// Writes all queued messages, and meanwhile reads into the receiver's buffer.
    ///
    /// A task that owns both halves can send a batch of any length this way without a deadlock. A
    /// read error is left for the receiver's next read.
    pub async fn send_reading(&mut self, receiver: &mut Receiver) -> Result<(), Error> {
        let mut reading = true;
        let sending = self.send();
        tokio::pin!(sending);
        loop {
            tokio::select! {
                biased;
                sent = &mut sending => return sent,
                filled = receiver.fill(), if reading => reading = filled.is_ok(),
            }
        }
    }

    /// Sends Terminate and shuts down the socket.
    pub async fn close(mut self) -> Result<(), Error> {
        self.terminate();
        self.send().await?;
        self.half.shutdown().await.map_err(Error::lost)
    }

    /// Drops the shared values of a discarded message that began at the buffer offset `start`.
    fn forget_shared(&mut self, start: usize) {
        self.shared.retain(|(at, _)| *at < start);
    }

    fn message(&mut self, kind: u8, write: impl FnOnce(&mut MessageBody<'_>)) {
        let mut body = MessageBody::begin(&mut self.buffer, kind);
        write(&mut body);
        if let Some(reason) = body.end() {
            self.refused.get_or_insert(reason);
        }
    }
}

/// One message being appended.
struct MessageBody<'a> {
    buffer: &'a mut Vec<u8>,
    start: usize,
    refused: Option<&'static str>,
}

impl<'a> MessageBody<'a> {
    fn begin(buffer: &'a mut Vec<u8>, kind: u8) -> MessageBody<'a> {
        let start = buffer.len();
        buffer.extend_from_slice(&[kind, 0, 0, 0, 0]);
        MessageBody {
            buffer,
            start,
            refused: None,
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    fn c_string(&mut self, text: &str) {
        if text.as_bytes().contains(&0) {
            self.refused = Some("a name or a statement contains a zero byte");
        }
        self.buffer.extend_from_slice(text.as_bytes());
        self.buffer.push(0);
    }

    fn count(&mut self, count: usize) {
        match u16::try_from(count) {
            Ok(count) => self.buffer.extend_from_slice(&count.to_be_bytes()),
            Err(_) => self.refused = Some("more than 65535 parameters"),
        }
    }

    /// Writes the length, or discards the message and returns the reason.
    fn end(self) -> Option<&'static str> {
        end_message(self.buffer, self.start, 0, self.refused)
    }
}

/// Writes the length of the message that began at `start`, including `shared_bytes` outside the
/// buffer. If the message is invalid, discards it and returns the reason.
fn end_message(
    buffer: &mut Vec<u8>,
    start: usize,
    shared_bytes: usize,
    refused: Option<&'static str>,
) -> Option<&'static str> {
    let length = buffer.len() - start - 1 + shared_bytes;
    let refused = match refused {
        None if length > MESSAGE_BYTES_MAX => Some("a message exceeds 1 GB"),
        other => other,
    };
    match (refused, buffer.get_mut(start + 1..start + 5)) {
        (None, Some(word)) => word.copy_from_slice(&(length as u32).to_be_bytes()),
        _ => buffer.truncate(start),
    }
    refused
}

/// A Bind message whose parameters are being written. Dropping it without `finish` discards it.
pub struct Bind<'a> {
    sender: &'a mut Sender,
    start: usize,
    count_at: usize,
    count: usize,
    refused: Option<&'static str>,
    finished: bool,
}

impl Bind<'_> {
    pub fn null(&mut self) {
        self.count += 1;
        self.sender
            .buffer
            .extend_from_slice(&(-1_i32).to_be_bytes());
    }

    /// Adds a value, which must be in the parameter's format.
    pub fn value(&mut self, value: &[u8]) {
        self.count += 1;
        // The cast may truncate, but `finish` rejects any message over 1 GB.
        self.sender
            .buffer
            .extend_from_slice(&(value.len() as u32).to_be_bytes());
        self.sender.buffer.extend_from_slice(value);
    }

    /// Adds a large value without copying it into the buffer.
    pub fn shared(&mut self, value: Bytes) {
        if value.is_empty() {
            return self.value(&[]);
        }
        self.count += 1;
        let buffer = &mut self.sender.buffer;
        buffer.extend_from_slice(&(value.len() as u32).to_be_bytes());
        self.sender.shared.push_back((buffer.len(), value));
    }

    /// Adds a value that `write` formats directly into the buffer.
    pub fn value_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.count += 1;
        let at = self.sender.buffer.len();
        self.sender.buffer.extend_from_slice(&[0; 4]);
        write(&mut self.sender.buffer);
        let length = self.sender.buffer.len().saturating_sub(at + 4) as u32;
        if let Some(word) = self.sender.buffer.get_mut(at..at + 4) {
            word.copy_from_slice(&length.to_be_bytes());
        }
    }

    /// Ends the message.
    pub fn finish(mut self) {
        self.finished = true;
        let count = u16::try_from(self.count).unwrap_or_else(|_| {
            self.refused = Some("more than 65535 parameters");
            0
        });
        if let Some(word) = self.sender.buffer.get_mut(self.count_at..self.count_at + 2) {
            word.copy_from_slice(&count.to_be_bytes());
        }
        // No format codes for results: all text.
        self.sender.buffer.extend_from_slice(&[0, 0]);
        let shared_bytes = self.sender.shared_bytes(self.start);
        let buffer = &mut self.sender.buffer;
        let refused = end_message(buffer, self.start, shared_bytes, self.refused);
        if let Some(reason) = refused {
            self.sender.refused.get_or_insert(reason);
            self.sender.forget_shared(self.start);
        }
    }
}

impl Drop for Bind<'_> {
    fn drop(&mut self) {
        if !self.finished {
            self.sender.buffer.truncate(self.start);
            self.sender.forget_shared(self.start);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use tokio::io::AsyncReadExt;
    use tokio::net::UnixStream;

    use super::*;
    use crate::net::transport::SessionTransport;

    /// The bytes that the sender writes after these calls.
    async fn sent(calls: impl FnOnce(&mut Sender)) -> Result<Vec<u8>, String> {
        let (near, mut far) = UnixStream::pair().unwrap();
        let (_read, write) = SessionTransport::Unix(near).split();
        let mut sender = Sender::new(write);
        calls(&mut sender);
        let pending_bytes = sender.pending_bytes();
        sender.send().await.map_err(|error| error.to_string())?;
        drop((sender, _read));
        let mut bytes = Vec::new();
        far.read_to_end(&mut bytes).await.unwrap();
        assert_eq!(bytes.len(), pending_bytes);
        Ok(bytes)
    }

    #[tokio::test]
    async fn the_bytes_of_messages() {
        async fn check(calls: impl FnOnce(&mut Sender), expected: &[u8]) {
            assert_eq!(
                sent(calls).await.unwrap().escape_ascii().to_string(),
                expected.escape_ascii().to_string()
            );
        }
        check(|s| s.query("SELECT 1"), b"Q\0\0\0\x0dSELECT 1\0").await;
        check(
            |s| s.parse("a", "B $1", &[23, 0]),
            b"P\0\0\0\x15a\0B $1\0\0\x02\0\0\0\x17\0\0\0\0",
        )
        .await;
        check(|s| s.parse("", "B", &[]), b"P\0\0\0\x09\0B\0\0\0").await;
        check(
            |s| s.bind("a", &[], [Some("xy"), None, Some("")]),
            b"B\0\0\0\x1b\0a\0\0\0\0\x03\0\0\0\x02xy\xff\xff\xff\xff\0\0\0\0\0\0",
        )
        .await;
        check(
            |s| s.bind("a", &[Format::Binary, Format::Text], [Some([1, 2])]),
            b"B\0\0\0\x17\0a\0\0\x02\0\x01\0\0\0\x01\0\0\0\x02\x01\x02\0\0",
        )
        .await;
        check(
            |s| {
                let mut bind = s.bind_with("", &[]);
                bind.value_with(|buffer| buffer.extend_from_slice(b"12"));
                bind.finish();
            },
            b"B\0\0\0\x12\0\0\0\0\0\x01\0\0\0\x0212\0\0",
        )
        .await;
        check(|s| s.execute(0), b"E\0\0\0\x09\0\0\0\0\0").await;
        check(|s| s.execute(7), b"E\0\0\0\x09\0\0\0\0\x07").await;
        check(|s| s.describe_statement("a"), b"D\0\0\0\x07Sa\0").await;
        check(|s| s.close_statement("a"), b"C\0\0\0\x07Sa\0").await;
        check(Sender::flush_request, b"H\0\0\0\x04").await;
        check(Sender::sync, b"S\0\0\0\x04").await;
        check(Sender::copy_done, b"c\0\0\0\x04").await;
        check(Sender::terminate, b"X\0\0\0\x04").await;
        check(|s| s.copy_data(b"abc"), b"d\0\0\0\x07abc").await;
        check(
            |s| {
                s.sync();
                let mut bind = s.bind_with("a", &[]);
                bind.value(b"given up");
                drop(bind);
                s.sync();
            },
            b"S\0\0\0\x04S\0\0\0\x04",
        )
        .await;
    }

    /// A Bind of these values, each followed by a small one.
    fn bind<'a>(sender: &'a mut Sender, values: [&Bytes; 3], is_shared: bool) -> Bind<'a> {
        let mut bind = sender.bind_with("a", &[]);
        for value in values {
            match is_shared {
                true => bind.shared(value.clone()),
                false => bind.value(value),
            }
            bind.value(b"between");
        }
        bind
    }

    /// The values exceed the socket's buffer, and one Bind is discarded between two others.
    #[tokio::test]
    async fn shared_values_go_out_in_their_place() {
        let large = |byte: u8| Bytes::from(vec![byte; 3_000_000]);
        let (one, two, none) = (large(1), large(2), Bytes::new());
        let mut written = Vec::new();
        for is_shared in [false, true] {
            let (near, mut far) = UnixStream::pair().unwrap();
            let (_read, half) = SessionTransport::Unix(near).split();
            let mut sender = Sender::new(half);
            bind(&mut sender, [&one, &none, &two], is_shared).finish();
            drop(bind(&mut sender, [&two, &one, &none], is_shared));
            bind(&mut sender, [&none, &two, &two], is_shared).finish();
            sender.sync();
            let pending_bytes = sender.pending_bytes();
            let reading = tokio::spawn(async move {
                let mut bytes = Vec::new();
                far.read_to_end(&mut bytes).await.map(|_| bytes)
            });
            // Cancel `send` repeatedly, as a caller's `select!` would.
            while tokio::time::timeout(Duration::from_micros(50), sender.send())
                .await
                .is_err()
            {}
            assert_eq!(sender.pending_bytes(), 0);
            drop((sender, _read));
            written.push(reading.await.unwrap().unwrap());
            assert_eq!(written[0].len(), pending_bytes);
        }
        assert!(written[0] == written[1]);
    }

    #[tokio::test]
    async fn what_cannot_be_encoded_is_refused() {
        async fn check(calls: impl FnOnce(&mut Sender), expected: &str) {
            assert_eq!(
                sent(calls).await,
                Err(format!("protocol error: {expected}"))
            );
        }
        let zero = "a name or a statement contains a zero byte";
        check(|s| s.query("a\0"), zero).await;
        check(|s| s.parse("a\0", "b", &[]), zero).await;
        check(|s| s.bind("a\0", &[], [Some("")]), zero).await;
        check(
            |s| s.bind("a", &[], vec![None::<&str>; 70_000]),
            "more than 65535 parameters",
        )
        .await;
    }
}
