//! Reads the output of `COPY TO STDOUT` in batches of whole rows.

use std::time::Duration;

use crate::error::Error;
use crate::error::server_error::Severity;
use crate::net::socket::set_low_water;
use crate::protocol::message::BackendMessage;
use crate::session::connection::Connection;

const READ_BYTES: usize = 1 << 20;
/// The server flushes every 8 kB, and a wake-up for each flush is expensive on both sides. So a
/// long copy pauses after a read that returned less than this.
const SHORT_READ_BYTES: usize = 64 << 10;
const PAUSE: Duration = Duration::from_millis(1);

/// A running COPY. Unless it is read to its end or to an error, the session must be closed.
#[derive(Debug)]
pub struct CopyOut<'a> {
    connection: &'a mut Connection,
    total_bytes: usize,
    last_read_bytes: usize,
    is_done: bool,
    has_warned: bool,
}

impl Connection {
    /// Sends one `COPY … TO STDOUT` statement.
    pub async fn copy_out(&mut self, sql: &str) -> Result<CopyOut<'_>, Error> {
        self.receiver.set_read_bytes(READ_BYTES);
        self.sender.query(sql);
        self.sender.send().await?;
        Ok(CopyOut {
            connection: self,
            total_bytes: 0,
            last_read_bytes: 0,
            is_done: false,
            has_warned: false,
        })
    }
}

impl CopyOut<'_> {
    /// Replaces the content of `batch` with the next rows and returns their number, or 0 at the
    /// end. A batch exceeds `bytes_max` only if it is a single row.
    pub async fn read(&mut self, batch: &mut Vec<u8>, bytes_max: usize) -> Result<u64, Error> {
        batch.clear();
        let mut rows = 0;
        while !self.is_done {
            let receiver = &mut self.connection.receiver;
            if receiver.take_copy_data(batch, bytes_max, &mut rows)? {
                break;
            }
            match receiver.try_next()? {
                None => self.fill().await?,
                Some(BackendMessage::ReadyForQuery(_)) => self.is_done = true,
                Some(BackendMessage::ErrorResponse(error)) => {
                    self.is_done = true;
                    if !error.ends_session() {
                        while !matches!(receiver.next().await?, BackendMessage::ReadyForQuery(_)) {}
                    }
                    return Err(Error::Server(error));
                }
                Some(BackendMessage::NoticeResponse(notice)) => {
                    self.has_warned |= notice.severity == Severity::Warning;
                }
                Some(_) => {}
            }
        }
        Ok(rows)
    }

    /// The next row without a copy of it, if it is longer than `bytes_min`.
    pub async fn read_large_row(
        &mut self,
        bytes_min: usize,
    ) -> Result<Option<bytes::Bytes>, Error> {
        while !self.is_done {
            let receiver = &mut self.connection.receiver;
            let header = receiver.peek_header()?;
            if header.is_some_and(|(tag, length)| tag != b'd' || length <= bytes_min) {
                break;
            }
            if let Some(BackendMessage::CopyData(row)) = receiver.try_next()? {
                return Ok(Some(row));
            }
            self.fill().await?;
        }
        Ok(None)
    }

    /// Whether the last row has been read.
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Whether the server has sent a warning so far.
    pub fn has_warned(&self) -> bool {
        self.has_warned
    }

    async fn fill(&mut self) -> Result<(), Error> {
        if self.total_bytes > READ_BYTES && self.last_read_bytes < SHORT_READ_BYTES {
            set_low_water(&self.connection.socket, READ_BYTES as i32);
            tokio::time::sleep(PAUSE).await;
            set_low_water(&self.connection.socket, 1);
        }
        self.last_read_bytes = self.connection.receiver.fill().await?;
        self.total_bytes = self.total_bytes.saturating_add(self.last_read_bytes);
        Ok(())
    }
}
