//! Cancels a statement by sending the process ID and secret key on a second connection.
//!
//! The request is encrypted if the session is, because the key allows anyone to cancel its
//! statements. The server sends no response, and closes the connection after signaling the backend.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::error::Error;
use crate::net::endpoint::ServerEndpoint;
use crate::net::link;
use crate::options::connect_options::ConnectOptions;

/// CancelRequest's code, 1234.5678.
const CANCEL_CODE: i32 = (1234 << 16) | 5678;

/// Cancels the running statement of one session.
#[derive(Clone)]
pub struct CancelToken {
    options: ConnectOptions,
    pub(crate) endpoint: ServerEndpoint,
    process_id: i32,
    secret_key: Bytes,
    /// The failover watch has ended the session, so a request would only wait for its server.
    pub(crate) is_abandoned: Arc<AtomicBool>,
}

impl CancelToken {
    pub(crate) fn new(
        options: ConnectOptions,
        endpoint: ServerEndpoint,
        process_id: i32,
        secret_key: Bytes,
    ) -> CancelToken {
        CancelToken {
            options,
            endpoint,
            process_id,
            secret_key,
            is_abandoned: Arc::default(),
        }
    }

    pub(crate) fn process_id(&self) -> i32 {
        self.process_id
    }

    /// Sends the request, and waits until the server has processed it. Only the session itself
    /// shows whether a statement was canceled.
    pub async fn cancel(&self) -> Result<(), Error> {
        if self.is_abandoned.load(Ordering::Acquire) {
            return Err(Error::Closed { source: None });
        }
        let limit = self.options.connect_timeout.unwrap_or(Duration::MAX);
        match tokio::time::timeout(limit, self.request()).await {
            Ok(result) => result,
            Err(_) => {
                let source = std::io::Error::new(std::io::ErrorKind::TimedOut, "timeout expired");
                Err(self.endpoint.unreachable(source))
            }
        }
    }

    async fn request(&self) -> Result<(), Error> {
        let mut packet = Vec::with_capacity(16);
        packet.extend_from_slice(&(12 + self.secret_key.len() as u32).to_be_bytes());
        packet.extend_from_slice(&CANCEL_CODE.to_be_bytes());
        packet.extend_from_slice(&self.process_id.to_be_bytes());
        packet.extend_from_slice(&self.secret_key);
        let encrypted = self.endpoint.encrypted;
        let link = link::open(&self.options, &self.endpoint, encrypted, None).await?;
        let lost = |source| self.endpoint.unreachable(source);
        let mut transport = link.transport;
        transport.write_all(&packet).await.map_err(lost)?;
        transport.flush().await.map_err(lost)?;
        // Both EOF and a read error mean that the server has processed the request.
        let mut rest = [0; 64];
        while let Ok(count) = transport.read(&mut rest).await {
            if count == 0 {
                break;
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for CancelToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CancelToken(backend {})", self.process_id)
    }
}
