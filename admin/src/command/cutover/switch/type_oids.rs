//! Names the types whose OIDs differ between the servers, because drivers cache those OIDs.

use std::collections::BTreeMap;

use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;

use crate::operator::Operator;
use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::list;

/// The application's types, apart from arrays, tables' row types and the internal types of indexes.
const TYPES: &str = "
SELECT format_type(t.oid, NULL) AS name, t.oid FROM pg_type t
JOIN pg_namespace n ON n.oid = typnamespace LEFT JOIN pg_class c ON c.oid = typrelid
WHERE t.oid >= 16384 AND typarray <> 0 AND coalesce(relkind, 'c') = 'c'
  AND nspname !~ '^(walbraid(_ddl)?$|pg_temp_)'
  AND t.oid NOT IN (SELECT opckeytype FROM pg_opclass EXCEPT SELECT opcintype FROM pg_opclass)";

async fn read_oids(server: &Session) -> Result<BTreeMap<String, Oid>, Stop> {
    let rows = server.fetch_all(TYPES, &[]).await?;
    Ok(rows
        .iter()
        .map(|row: &Row| (row.get("name"), row.get("oid")))
        .collect())
}

pub(super) async fn report_differences(
    publisher: &Session,
    subscriber: &Session,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    let mut differing = read_oids(publisher).await?;
    let present = read_oids(subscriber).await?;
    differing.retain(|name, oid| present.get(name).is_some_and(|other| other != oid));
    if !differing.is_empty() {
        operator.report(&format!(
            "warning   these types have other OIDs on the subscriber: {}. A driver that has cached \
             one can fail or misread values. Restart such applications after the switch, or start \
             from a clone, which keeps the OIDs. See `walbraid help poolers drivers`.",
            list(&Vec::from_iter(differing.keys()))
        ));
    }
    Ok(())
}
