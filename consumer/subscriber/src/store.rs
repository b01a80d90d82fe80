//! The tables of the subscriber's `walbraid` schema. Each module owns one table: its row type, its
//! enums and its SQL.

pub mod fan_out;
pub mod former_labels;
pub mod lanes;
pub mod promotions;
pub mod queries;
pub mod renamed;
pub mod schema;
pub mod streams;
pub mod watermarks;
