//! Finds the column types whose values name objects that a schema map renames.

use tokio_postgres::Client;
use walbraid_apply::mapping::ValueType;
use walbraid_reader::error::Failure;

/// The values of these types usually name PostgreSQL's own objects, such as `english`.
const USUALLY_BUILT_IN: [&str; 3] = ["regcollation", "regconfig", "regdictionary"];

/// Whether a value of type `$1` can name an object in the schemas `$2`. A member of an extension
/// keeps its schema.
const HAS_OBJECT: &str = "
SELECT FROM (
    SELECT 'regcollation', tableoid, oid, collnamespace FROM pg_collation
    UNION ALL SELECT 'regconfig', tableoid, oid, cfgnamespace FROM pg_ts_config
    UNION ALL SELECT 'regdictionary', tableoid, oid, dictnamespace FROM pg_ts_dict
) o (kind, class, id, space) JOIN pg_namespace n ON n.oid = space
WHERE kind = $1::text AND nspname::text = ANY ($2::text[])
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (class, id) AND deptype = 'e')
LIMIT 1";

/// The first type in `value_type` whose values can name an object in one of `schemas`. These are
/// the map's sources if `client` is the publisher, or else its targets.
pub async fn find_mapped_reference(
    client: &Client,
    value_type: &ValueType,
    schemas: &[&str],
) -> Result<Option<&'static str>, Failure> {
    for kind in value_type.list_object_references() {
        if !USUALLY_BUILT_IN.contains(&kind)
            || !client
                .query(HAS_OBJECT, &[&kind, &schemas])
                .await?
                .is_empty()
        {
            return Ok(Some(kind));
        }
    }
    Ok(None)
}
