//! Omits the moves between schemas that the subscriber cannot repeat.
//!
//! An unpublished schema can be missing on the subscriber, or belong to someone else there.

use walbraid_catalog::former_name;
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{PublicationMove, SchemaChange};
use walbraid_subscriber::database::catalog::Session;

/// A row if schema `$1` exists, and the role cannot use it.
const IS_UNUSABLE: &str = "
SELECT FROM pg_namespace WHERE nspname = $1 AND NOT has_schema_privilege(oid, 'USAGE')";

/// A row if the role can move table `$3` from schema `$1` to `$2`, or the user has done so.
const CAN_RECEIVE: &str = "
SELECT FROM pg_namespace target
WHERE nspname = $2 AND has_schema_privilege(oid, 'USAGE') AND (
    NOT EXISTS (
        SELECT FROM pg_class JOIN pg_namespace source ON source.oid = relnamespace
        WHERE relname = $3 AND source.nspname = $1)
    OR has_schema_privilege(oid, 'CREATE')
        AND NOT EXISTS (SELECT FROM pg_class WHERE relname = $3 AND relnamespace = target.oid))";

/// A leaving table that cannot follow stays where it is, and is marked there. An object that comes
/// from a schema which the role cannot use is not the subscriber's object of that name.
pub(super) async fn omit_impossible_moves(
    session: &Session,
    change: &mut SchemaChange,
) -> Result<(), Failure> {
    let mut has_staying_table = false;
    for mut subject in std::mem::take(&mut change.subjects) {
        let joining = subject.joining_rename.as_ref();
        let former = (joining.and_then(|one| one.schema.clone()))
            .or_else(|| former_name(&subject).map(|one| one.schema));
        match former {
            Some(former) if former == subject.schema || subject.kind == "SCHEMA" => {}
            Some(former) if subject.moves == Some(PublicationMove::Leaves) => {
                let rows = session
                    .query(CAN_RECEIVE, &[&former, &subject.schema, &subject.name])
                    .await?;
                if rows.is_empty() {
                    has_staying_table = true;
                    if subject.former_target != Some(subject.table_name()) {
                        continue;
                    }
                    // The table now moves to its own schema, which changes nothing.
                    subject.schema = former;
                    subject.former_target = Some(subject.table_name());
                    subject.objects.clear();
                }
            }
            Some(former) if joining.is_some() || !subject.is_table() => {
                let rows = session.query(IS_UNUSABLE, &[&former]).await?;
                if !rows.is_empty() {
                    subject.joining_rename = None;
                    subject.renames.retain(|one| one.schema.is_none());
                }
            }
            _ => {}
        }
        change.subjects.push(subject);
    }
    if has_staying_table {
        (change.subjects).retain(|one| one.kind != "SEQUENCE" || former_name(one).is_none());
    }
    Ok(())
}
