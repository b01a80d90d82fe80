//! What `status`, its page and `doctor` tell the operator.

mod doctor;
mod page;
mod retention;
