//! The released interface for reading the topic. [`TransactionReader`] can also resume.

use walbraid_reader::config::{Config, Options};
use walbraid_reader::error::Failure;
use walbraid_reader::log::transactions::TransactionReader;
pub use walbraid_reader::log::transactions::{Piece, Start};

/// A [`TransactionReader`] without a position.
pub struct Tail(TransactionReader);

impl Tail {
    /// See [`TransactionReader::open`].
    pub async fn open(
        config: &Config,
        options: &Options,
        start: Start,
        follows: bool,
    ) -> Result<Option<Self>, Failure> {
        let reader = TransactionReader::open(config, options, start, follows).await?;
        Ok(reader.map(Self))
    }

    /// See [`TransactionReader::next_piece`].
    pub async fn next_piece(&mut self) -> Result<Option<Piece>, Failure> {
        self.0.next_piece().await
    }
}
