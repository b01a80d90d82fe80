//! The keys that route transactions to lanes.

use std::collections::BTreeMap;

use walbraid_producer::config::Routing;

use super::ConfigValidator;

const TABLE_KEYS: &str = "lanes.table_keys";

pub(super) fn read_routing(check: &mut ConfigValidator) -> Routing {
    let mut routing = Routing {
        key: check.text("lanes.key"),
        table_keys: BTreeMap::new(),
    };
    for entry in check.list(TABLE_KEYS) {
        let pair = entry.rsplit_once('=');
        let problem = match pair.map(|(table, column)| (table.trim(), column.trim())) {
            None | Some(("", _)) => "must have the form TABLE=COLUMN",
            Some((table, column)) => match routing.table_keys.insert(table.into(), column.into()) {
                Some(_) => "names a table for the second time",
                None => continue,
            },
        };
        let message = format!("entry \"{entry}\" of key \"{TABLE_KEYS}\" {problem}");
        let hint = "For example, \"public.tenants=id\". \"public.audit=\" routes by table.";
        check.refuse(Some(TABLE_KEYS), message, Some(hint));
    }
    routing
}
