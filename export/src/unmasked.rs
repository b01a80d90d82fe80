//! Refuses a table whose events could hold the original of a column that should have a mask.

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Stop, StopKind, Table};

use crate::config::ExportConfig;

/// Fails at the first column that needs a mask, has none, and can be in an event. `explain_need`
/// returns the error's detail for a column that needs one.
pub(crate) fn require_masks(
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
    explain_need: impl Fn(&Column) -> Option<String>,
    hint: &str,
) -> Result<(), Stop> {
    let name = TableName::new(&table.schema, &table.name);
    for column in &table.columns {
        if let Some(detail) = explain_need(column)
            && !config.is_masked(&name, &column.name)
            && config.may_export((table, facts), column)
        {
            let column = &column.name;
            let message =
                format!("cannot export column \"{column}\" of table {name} without a mask");
            let stop = Stop::new(StopKind::SubscriberShape, message);
            return Err(stop.detail(detail).hint(hint));
        }
    }
    Ok(())
}
