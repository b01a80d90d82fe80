//! The SQL that describes local objects, and the body of the administrator's function.

use std::sync::LazyLock;

use walbraid_schemas::sandbox::RUN_IN_SANDBOX;
use walbraid_schemas::sql::restricted_calls::expand_restricted_calls;

/// The statements of the administrator's function, whose parameters are `step` and `view_id`.
pub static RUN_STEP: LazyLock<String> = LazyLock::new(|| {
    expand_restricted_calls(include_str!("run_step.sql")).replace("{sandbox}", &RUN_IN_SANDBOX)
});

/// The query that the function has in `view_description`.
pub static DESCRIBE_VIEW: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("describe_view.sql")));

/// The query that the function has in `routine_description`.
pub static DESCRIBE_ROUTINE: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("describe_routine.sql")));

pub(super) static PLAIN_INDEXES: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("plain_indexes.sql")));

pub(super) static RECHECKED_PARTS: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("rechecked_parts.sql")));

/// Fills in the schemas of the `=` operators that the objects in the column `parts` use.
fn expand(template: &str) -> String {
    template.replace("{operator schemas}", include_str!("operator_schemas.sql"))
}
