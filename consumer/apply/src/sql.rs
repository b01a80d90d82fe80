//! Generates the SQL statements that apply changes to one table.

pub(crate) mod batch_form;
pub(crate) mod batch_text;
pub mod condition;
pub mod conversion;
pub(crate) mod count_check;
pub mod generated;
pub mod locator;
pub(crate) mod missed_update;
pub mod parameters;
pub mod statement;
