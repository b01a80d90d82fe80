//! Decodes the server's bytes into backend messages.
//!
//! The decoder does no I/O. It either consumes a whole message or rejects it with an error that
//! names its type. Rows and copy data are slices of the receive buffer, not copies. Messages
//! without a body need no reference count. CommandComplete is parsed in place, because a worker
//! reads one for each change.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};

use crate::error::Error;
use crate::error::server_error::ServerError;

/// The length of a message's type byte and length field.
pub(crate) const HEADER_BYTES: usize = 5;
/// The longest message that is accepted; PostgreSQL's own limit for a row is 1 GB.
pub(crate) const MESSAGE_BYTES_MAX: usize = (1 << 30) + (1 << 20);

/// A message of the server after authentication.
#[derive(Clone, Debug, PartialEq)]
pub enum BackendMessage {
    /// The process ID and secret key for cancel requests.
    BackendKeyData {
        process_id: i32,
        /// The key that a cancel request must include.
        secret_key: Bytes,
    },
    BindComplete,
    CloseComplete,
    CommandComplete(CommandTag),
    /// A chunk of COPY or replication data.
    CopyData(Bytes),
    /// The server sends no more copy data.
    CopyDone,
    /// The server waits for copy data.
    CopyInResponse,
    /// The server will send copy data.
    CopyOutResponse,
    /// Copy data in both directions: replication.
    CopyBothResponse,
    DataRow(DataRow),
    /// The statement was empty.
    EmptyQueryResponse,
    /// The statement or the session failed.
    ErrorResponse(Box<ServerError>),
    /// The statement returns no rows.
    NoData,
    NoticeResponse(Box<ServerError>),
    /// A NOTIFY on a channel that this session listens on.
    NotificationResponse {
        /// The process ID of the notifying backend.
        process_id: i32,
        channel: String,
        payload: String,
    },
    /// Types of a statement's parameters.
    ParameterDescription(Vec<u32>),
    /// The current value of a setting that the server reports.
    ParameterStatus {
        /// The name of the setting.
        name: String,
        value: String,
    },
    ParseComplete,
    /// An Execute reached its row limit.
    PortalSuspended,
    /// The answer to a Sync, or the end of a simple query.
    ReadyForQuery(TransactionStatus),
    /// Names and types of the rows that follow.
    RowDescription(Vec<Field>),
}

/// The transaction status in ReadyForQuery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// `I`: outside a transaction block.
    Idle,
    /// `T`: inside a transaction block.
    InTransaction,
    /// `E`: inside a failed transaction block, which must be rolled back.
    Failed,
}

/// The command in a command tag, without its row count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Begin,
    Commit,
    Rollback,
    PrepareTransaction,
    CommitPrepared,
    RollbackPrepared,
    Insert,
    Update,
    Delete,
    Merge,
    Select,
    TruncateTable,
    Copy,
    Set,
    /// Any other command, as the server spells it.
    Other(Box<str>),
}

/// The tag of a CommandComplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandTag {
    pub command: Command,
    /// The number of affected rows, if the tag has one.
    pub rows: Option<u64>,
}

impl CommandTag {
    fn parse(text: &[u8]) -> Option<CommandTag> {
        let (words, rows) = split_count(text);
        let command = match words {
            b"UPDATE" => Command::Update,
            // The number before the count was the row's OID in tables WITH OIDS. It is always 0.
            b"INSERT 0" => Command::Insert,
            b"DELETE" => Command::Delete,
            b"SELECT" => Command::Select,
            b"BEGIN" => Command::Begin,
            b"COMMIT" => Command::Commit,
            b"ROLLBACK" => Command::Rollback,
            b"PREPARE TRANSACTION" => Command::PrepareTransaction,
            b"COMMIT PREPARED" => Command::CommitPrepared,
            b"ROLLBACK PREPARED" => Command::RollbackPrepared,
            b"MERGE" => Command::Merge,
            b"TRUNCATE TABLE" => Command::TruncateTable,
            b"COPY" => Command::Copy,
            b"SET" => Command::Set,
            _ => Command::Other(std::str::from_utf8(words).ok()?.into()),
        };
        Some(CommandTag { command, rows })
    }
}

/// Splits a trailing number off a tag.
fn split_count(text: &[u8]) -> (&[u8], Option<u64>) {
    let Some(space) = text.iter().rposition(|&byte| byte == b' ') else {
        return (text, None);
    };
    let (words, digits) = (&text[..space], &text[space + 1..]);
    let mut rows: u64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return (text, None);
        }
        let next = rows
            .checked_mul(10)
            .and_then(|rows| rows.checked_add(u64::from(digit - b'0')));
        match next {
            Some(next) => rows = next,
            None => return (text, None),
        }
    }
    if digits.is_empty() {
        (text, None)
    } else {
        (words, Some(rows))
    }
}

impl fmt::Display for CommandTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match &self.command {
            Command::Begin => "BEGIN",
            Command::Commit => "COMMIT",
            Command::Rollback => "ROLLBACK",
            Command::PrepareTransaction => "PREPARE TRANSACTION",
            Command::CommitPrepared => "COMMIT PREPARED",
            Command::RollbackPrepared => "ROLLBACK PREPARED",
            Command::Insert => "INSERT 0",
            Command::Update => "UPDATE",
            Command::Delete => "DELETE",
            Command::Merge => "MERGE",
            Command::Select => "SELECT",
            Command::TruncateTable => "TRUNCATE TABLE",
            Command::Copy => "COPY",
            Command::Set => "SET",
            Command::Other(words) => words,
        };
        match self.rows {
            Some(rows) => write!(f, "{word} {rows}"),
            None => f.write_str(word),
        }
    }
}

/// A result row. Its columns are located on demand.
#[derive(Clone, PartialEq)]
pub struct DataRow {
    /// The column count, then each column's length (-1 for NULL) and bytes. `parse` validates it.
    body: Bytes,
    columns: u16,
}

impl DataRow {
    fn parse(body: Bytes) -> Option<DataRow> {
        let mut rest: &[u8] = &body;
        let columns = u16::try_from(rest.try_get_i16().ok()?).ok()?;
        for _ in 0..columns {
            let length = rest.try_get_i32().ok()?;
            if length != -1 {
                rest = rest.get(usize::try_from(length).ok()?..)?;
            }
        }
        rest.is_empty().then_some(DataRow { body, columns })
    }

    pub fn len(&self) -> usize {
        usize::from(self.columns)
    }

    pub fn is_empty(&self) -> bool {
        self.columns == 0
    }

    /// The columns in order; `None` is NULL.
    pub fn columns(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let mut rest: &[u8] = self.body.get(2..).unwrap_or_default();
        (0..self.columns).map(move |_| {
            let length = usize::try_from(rest.try_get_i32().unwrap_or(-1)).ok()?;
            let (column, after) = rest.split_at_checked(length)?;
            rest = after;
            Some(column)
        })
    }

    /// One column; `None` is NULL, or no such column.
    pub fn column(&self, index: usize) -> Option<&[u8]> {
        self.columns().nth(index).flatten()
    }

    /// One column as text; `None` is NULL, no such column, or not UTF-8.
    pub fn text(&self, index: usize) -> Option<&str> {
        self.column(index)
            .and_then(|bytes| std::str::from_utf8(bytes).ok())
    }
}

impl fmt::Debug for DataRow {
    /// Omits the values, which must not appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "DataRow({} columns, {} bytes)",
            self.columns,
            self.body.len()
        )
    }
}

/// A column of a RowDescription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: String,
    /// The column's table, or 0.
    pub table_oid: u32,
    /// The column's attribute number in that table, or 0.
    pub attribute: i16,
    pub type_oid: u32,
    /// Length of the type; negative for variable length.
    pub(crate) type_length: i16,
    pub type_modifier: i32,
    /// The value is in binary format.
    pub binary: bool,
}

/// The type and the body length of the first message in the buffer.
pub(crate) fn header(buffer: &[u8]) -> Result<Option<(u8, usize)>, Error> {
    let Some((&[kind, a, b, c, d], _)) = buffer.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if !(4..=MESSAGE_BYTES_MAX).contains(&length) {
        let kind = kind.escape_ascii();
        return Err(Error::Protocol(format!(
            "message '{kind}' has invalid length {length}"
        )));
    }
    Ok(Some((kind, length - 4)))
}

/// Takes the next whole message out of the buffer, if there is one.
pub(crate) fn take(buffer: &mut BytesMut) -> Result<Option<BackendMessage>, Error> {
    let Some((kind, length)) = header(buffer)? else {
        return Ok(None);
    };
    if buffer.len() < HEADER_BYTES + length {
        return Ok(None);
    }
    if length == 0
        && let Some(message) = without_body(kind)
    {
        buffer.advance(HEADER_BYTES);
        return Ok(Some(message));
    }
    if let Some(message) = in_place(kind, &buffer[HEADER_BYTES..HEADER_BYTES + length]) {
        buffer.advance(HEADER_BYTES + length);
        return Ok(Some(message));
    }
    buffer.advance(HEADER_BYTES);
    let body = buffer.split_to(length).freeze();
    with_body(kind, body).map(Some).ok_or_else(|| {
        let kind = kind.escape_ascii();
        Error::Protocol(format!("message '{kind}' of {length} bytes is malformed"))
    })
}

fn without_body(kind: u8) -> Option<BackendMessage> {
    Some(match kind {
        b'1' => BackendMessage::ParseComplete,
        b'2' => BackendMessage::BindComplete,
        b'3' => BackendMessage::CloseComplete,
        b'c' => BackendMessage::CopyDone,
        b'I' => BackendMessage::EmptyQueryResponse,
        b'n' => BackendMessage::NoData,
        b's' => BackendMessage::PortalSuspended,
        _ => return None,
    })
}

/// Parses the small messages of the hot path without splitting the buffer.
fn in_place(kind: u8, body: &[u8]) -> Option<BackendMessage> {
    match (kind, body) {
        (b'C', [text @ .., 0]) => Some(BackendMessage::CommandComplete(CommandTag::parse(text)?)),
        (b'Z', [status]) => Some(BackendMessage::ReadyForQuery(match status {
            b'I' => TransactionStatus::Idle,
            b'T' => TransactionStatus::InTransaction,
            b'E' => TransactionStatus::Failed,
            _ => return None,
        })),
        _ => None,
    }
}

fn with_body(kind: u8, body: Bytes) -> Option<BackendMessage> {
    let mut rest: &[u8] = &body;
    let message = match kind {
        b'd' => return Some(BackendMessage::CopyData(body)),
        b'D' => return DataRow::parse(body).map(BackendMessage::DataRow),
        b'E' => {
            return ServerError::parse(rest)
                .map(Box::new)
                .map(BackendMessage::ErrorResponse);
        }
        b'N' => {
            return ServerError::parse(rest)
                .map(Box::new)
                .map(BackendMessage::NoticeResponse);
        }
        b'G' => copy_formats(&mut rest).map(|()| BackendMessage::CopyInResponse)?,
        b'H' => copy_formats(&mut rest).map(|()| BackendMessage::CopyOutResponse)?,
        b'W' => copy_formats(&mut rest).map(|()| BackendMessage::CopyBothResponse)?,
        b'K' => {
            let process_id = rest.try_get_i32().ok()?;
            let secret_key = body.slice_ref(std::mem::take(&mut rest));
            BackendMessage::BackendKeyData {
                process_id,
                secret_key,
            }
        }
        b'A' => BackendMessage::NotificationResponse {
            process_id: rest.try_get_i32().ok()?,
            channel: text(&mut rest)?,
            payload: text(&mut rest)?,
        },
        b'S' => BackendMessage::ParameterStatus {
            name: text(&mut rest)?,
            value: text(&mut rest)?,
        },
        b't' => {
            let count = rest.try_get_i16().ok()?;
            // The count is unsigned: a statement may have more than 32767 parameters.
            let types = (0..count as u16)
                .map(|_| rest.try_get_u32().ok())
                .collect::<Option<_>>();
            BackendMessage::ParameterDescription(types?)
        }
        b'T' => {
            let count = u16::try_from(rest.try_get_i16().ok()?).ok()?;
            let fields = (0..count).map(|_| field(&mut rest)).collect::<Option<_>>();
            BackendMessage::RowDescription(fields?)
        }
        _ => return None,
    };
    rest.is_empty().then_some(message)
}

/// Skips the format codes of a COPY response.
fn copy_formats(rest: &mut &[u8]) -> Option<()> {
    let _overall = rest.try_get_u8().ok()?;
    let columns = usize::try_from(rest.try_get_i16().ok()?).ok()?;
    *rest = rest.get(columns * 2..)?;
    Some(())
}

fn field(rest: &mut &[u8]) -> Option<Field> {
    Some(Field {
        name: text(rest)?,
        table_oid: rest.try_get_u32().ok()?,
        attribute: rest.try_get_i16().ok()?,
        type_oid: rest.try_get_u32().ok()?,
        type_length: rest.try_get_i16().ok()?,
        type_modifier: rest.try_get_i32().ok()?,
        binary: rest.try_get_i16().ok()? == 1,
    })
}

/// Consumes a zero-terminated string.
fn text(rest: &mut &[u8]) -> Option<String> {
    let end = rest.iter().position(|&byte| byte == 0)?;
    let text = String::from_utf8_lossy(&rest[..end]).into_owned();
    *rest = &rest[end + 1..];
    Some(text)
}

#[cfg(test)]
mod tests;
