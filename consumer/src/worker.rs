//! Apply workers and their pool.

pub(crate) mod batch;
pub(crate) mod burst;
pub(crate) mod completion;
pub(crate) mod driver;
pub(crate) mod flight;
pub(crate) mod locating;
pub(crate) mod lock_timeout;
pub(crate) mod loss;
pub(crate) mod old_values;
pub(crate) mod order;
pub(crate) mod pool;
pub(crate) mod pruning;
pub(crate) mod rollback;
pub(crate) mod sending;
pub(crate) mod statement_cache;
