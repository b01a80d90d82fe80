//! Tells the producer what the export does not need, and notices when the stream lacks more.

use walbraid_debezium::MaskKind;
use walbraid_schemas::exclusion::{ColumnName, ExportFilter, TableAlias};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table::facts::{HiddenForm, TableFacts};
use walbraid_schemas::{Carrier, Stop, StopKind, Table};

use crate::config::ExportConfig;
use crate::exposure::{find_bypassed_key, is_excluded_by_name, is_included_by_name};

impl ExportFilter for ExportConfig {
    fn describe(&self) -> Vec<String> {
        let (events, mut lines) = (&self.events, Vec::new());
        for (key, patterns) in [
            ("include_tables", &self.include_tables),
            ("exclude_tables", &self.exclude_tables),
            ("include_columns", &events.include_columns),
            ("exclude_columns", &events.exclude_columns),
        ] {
            lines.extend(
                patterns
                    .iter()
                    .map(|one| format!("export.{key} has '{one}'")),
            );
        }
        lines.sort();
        lines.extend(events.masks.columns.iter().map(|mask| {
            let form = match events.masks.choose_form(mask.kind) {
                HiddenForm::Blank => "masked".to_owned(),
                HiddenForm::Truncated(length) => format!("cut to {length}"),
                HiddenForm::Hashed(id) => format!("hashed ({id})"),
            };
            format!("'{}' is {form}", mask.columns)
        }));
        lines
    }

    fn require_settings(&self) -> Result<(), Stop> {
        let masks = &self.events.masks;
        match &masks.salt {
            Err(cause) if masks.columns.iter().any(|mask| mask.kind == MaskKind::Hash) => {
                let message =
                    format!("the producer needs the export's salt to hash columns: {cause}");
                Err(Stop::new(StopKind::Usage, message)
                    .hint("Give the producer the same salt as the exporter."))
            }
            _ => Ok(()),
        }
    }

    fn includes_table(&self, table: &TableName) -> bool {
        self.includes(table)
    }

    fn guards_table(&self, alias: &TableAlias) -> bool {
        match alias {
            TableAlias::Own(name) => is_excluded_by_name(self, name),
            TableAlias::Inherited(TableName { schema, name, .. }) => self
                .exclude_tables
                .iter()
                .any(|one| one.matches_any_case(schema, name, None)),
        }
    }

    fn list_key_columns(&self, table: &Table, facts: &TableFacts) -> Vec<String> {
        self.events.list_key_columns(table, facts)
    }

    fn hide_column(
        &self,
        column: &ColumnName,
        alias: &ColumnName,
        is_key: bool,
    ) -> Option<HiddenForm> {
        let (events, TableName { schema, name, .. }) = (&self.events, &alias.table);
        let is_left_out = column == alias && !events.includes_column(schema, name, &alias.name)
            || find_bypassed_key(self, column, alias).is_some();
        if is_left_out && !is_key {
            return Some(HiddenForm::Blank);
        }
        let mask = events.masks.find_mask(schema, name, &alias.name)?;
        (column == alias || !is_included_by_name(self, &column.table, &column.name))
            .then(|| events.masks.choose_form(mask))
    }

    fn mask_text(&self, form: &HiddenForm, carrier: Carrier, text: &[u8]) -> Option<Vec<u8>> {
        self.events.masks.mask_text(form, carrier, text)
    }

    fn includes_message(&self, prefix: &str) -> bool {
        self.events.includes_message(prefix)
    }
}

impl ExportConfig {
    /// Names the rows or the column that the events need and the producer has withheld.
    pub(crate) fn find_withheld(&self, table: &Table, facts: &TableFacts) -> Option<String> {
        if facts.is_withheld {
            return Some("its rows".to_owned());
        }
        let key = self.list_key_columns(table, facts);
        let is_lacking = |name: &String, form: &HiddenForm| {
            let own = ColumnName {
                table: TableName::new(&table.schema, &table.name),
                name: name.clone(),
            };
            match (self.hide_column(&own, &own, key.contains(name)), form) {
                (Some(HiddenForm::Blank), _) => false,
                (Some(HiddenForm::Truncated(needed)), HiddenForm::Truncated(kept)) => {
                    needed > *kept
                }
                (needed, _) => needed.as_ref() != Some(form),
            }
        };
        let mut columns = table.columns.iter().map(|one| &one.name);
        let name = columns.find(|name| {
            facts
                .hidden
                .get(*name)
                .is_some_and(|form| is_lacking(name, form))
        })?;
        Some(format!("the values of column \"{name}\""))
    }

    /// Fails if these settings too hide the table or a column only because of another name. No copy
    /// could then bring what the producer has withheld.
    pub(crate) fn check_aliases(&self, table: &Table, facts: &TableFacts) -> Result<(), Stop> {
        let name = TableName::new(&table.schema, &table.name);
        let refuse = |what: &str, alias: String| {
            let message = format!("cannot export {what}table {name}, which is hidden as {alias}");
            let hint = "Add a pattern for the present name, or remove the one for the other name. \
                        Then restart the producer and the exporter.";
            Err(Stop::new(StopKind::SubscriberShape, message).hint(hint))
        };
        let aliases = &facts.hidden_as;
        if let Some(alias) = aliases.table.as_ref().filter(|one| self.guards_table(one)) {
            return refuse("", alias.name().to_string());
        }
        let key = self.list_key_columns(table, facts);
        for (column, alias) in &aliases.columns {
            let own = ColumnName {
                table: name.clone(),
                name: column.clone(),
            };
            let is_hidden = |by| self.hide_column(&own, by, key.contains(column)).is_some();
            if is_hidden(alias) && !is_hidden(&own) {
                let alias = format!("{}.{}", alias.table, alias.name);
                return refuse(&format!("column \"{column}\" of "), alias);
            }
        }
        Ok(())
    }
}

/// The error for a copy that lacks `what`, although it was requested with the present settings.
pub(crate) fn refuse_withheld_copy(table: &TableName, what: &str) -> Stop {
    let message = format!("cannot export table {table}, because the producer withholds {what}");
    Stop::new(StopKind::SubscriberShape, message)
        .detail(
            "A filter or mask of the producer's [export] section matches this name, an \
            earlier one, or a parent's.",
        )
        .hint(
            "Restart the producer with the exporter's settings. If they are the same, add a \
             pattern for the present name, or remove the one for the other name.",
        )
}

#[cfg(test)]
mod tests {
    use walbraid_debezium::ColumnMask;
    use walbraid_schemas::sql::pattern::Pattern;

    use super::*;

    #[test]
    fn a_column_is_hidden_by_its_own_name_or_by_another() {
        let pattern = |text| Pattern::of_columns(text).unwrap();
        let mut config = ExportConfig::default();
        config.events.exclude_columns = vec![pattern("s.t.card")];
        config.events.include_columns = vec![pattern("s.t.*"), pattern("s.t.wanted")];
        config.events.masks.columns = vec![ColumnMask {
            columns: pattern("s.t.email"),
            kind: MaskKind::Truncated(2),
        }];
        let name = |name: &str| ColumnName {
            table: TableName::new("s", "t"),
            name: name.to_owned(),
        };
        let (blank, cut) = (Some(HiddenForm::Blank), Some(HiddenForm::Truncated(2)));
        for (own, alias, is_key, expected) in [
            ("plain", "plain", false, &None),
            ("card", "card", false, &blank),
            ("card", "card", true, &None),
            ("renamed", "card", false, &blank),
            ("wanted", "card", false, &None),
            ("email", "email", false, &cut),
            ("renamed", "email", true, &cut),
            ("wanted", "email", false, &None),
        ] {
            assert_eq!(
                &config.hide_column(&name(own), &name(alias), is_key),
                expected,
                "{own} {alias}"
            );
        }
    }
}
