//! Table copies, as the commands plan and watch them.

pub(crate) mod copied;
pub mod copy_progress;
pub mod copy_targets;
