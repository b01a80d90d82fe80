//! The tables of the subscriber's `walbraid` schema. Each module owns one table: its row type, its
//! enums and its SQL.

pub mod cleanup;
pub mod clones;
pub mod copy_chunks;
pub mod ddl_state;
pub mod deferred;
pub mod ended_streams;
pub mod equal_tables;
pub mod fan_out;
pub mod former_labels;
pub(crate) mod inventories;
pub mod lanes;
pub mod locations;
pub mod marks;
pub mod parked;
pub mod paused_jobs;
pub mod promotions;
pub mod queries;
pub mod renamed;
pub mod reports;
pub mod schema;
pub mod schema_maps;
pub mod scrubs;
pub mod streams;
pub mod switches;
pub mod table_sync;
pub mod tracking;
pub mod watermarks;
pub mod write_watches;
