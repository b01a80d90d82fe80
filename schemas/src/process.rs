//! Runtime support that the producer, the consumer and the exporter share.

pub mod backoff;
pub(crate) mod metric_set;
pub mod sample;
pub mod shell;

use std::num::NonZeroUsize;

/// The size of each cache that has an entry for each table.
pub const CACHED_TABLES_MAX: NonZeroUsize = NonZeroUsize::new(20_000).unwrap();
