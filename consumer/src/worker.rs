//! Apply workers and their pool.

mod conflicts;
mod driver;
pub(crate) mod loss;
pub(crate) mod old_values;
pub(crate) mod pool;
mod reporter;
mod sink;
