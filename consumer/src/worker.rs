//! Apply workers and their pool.

mod conflicts;
pub(crate) mod driver;
pub(crate) mod loss;
pub(crate) mod parked;
pub(crate) mod pool;
mod reporter;
mod sink;
