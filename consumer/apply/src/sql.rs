//! Generates the SQL statements that apply changes to one table.

pub(crate) mod batch_form;
pub(crate) mod batch_text;
pub(crate) mod condition;
pub(crate) mod conversion;
pub(crate) mod count_check;
pub mod generated;
pub(crate) mod locator;
pub(crate) mod missed_update;
pub mod parameters;
pub mod statement;
