//! Generates the SQL statements that apply changes to one table.

pub mod batch_form;
pub mod batch_text;
pub mod condition;
pub mod conversion;
pub mod count_check;
pub mod generated;
pub mod locator;
pub mod missed_update;
pub mod parameters;
pub mod statement;
