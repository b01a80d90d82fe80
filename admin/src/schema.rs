//! Makes the subscriber's schema like the publisher's, for `walbraid schema apply`.

pub mod apply;
mod backlog;
mod replicated;

use walbraid_consumer::ddl::DdlReport;

/// The verdict of a comparison that found no difference, given the reports that remain.
pub fn describe_equality(reports: &[DdlReport]) -> &'static str {
    if reports.is_empty() {
        "The schemas are equal."
    } else {
        "The compared objects are equal, but the commands above were not replicated."
    }
}
