//! Gives a new target of schema `public` the comment and the grant that PostgreSQL gives that one.
//!
//! No command on the publisher has made them, so replicated DDL would never bring them.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::{identifier, literal};

use crate::command::setup::SetupRun;

const SCHEMA: &str = "
SELECT obj_description(n.oid, 'pg_namespace') AS comment,
    has_schema_privilege('public', n.oid, 'USAGE') AS is_open,
    pg_has_role(nspowner, 'USAGE') AS is_owned,
    EXISTS (SELECT FROM pg_depend
            WHERE (refclassid, refobjid, deptype) = (n.tableoid, n.oid, 'n')) AS has_objects
FROM pg_namespace n WHERE nspname = $1::text::name";

impl SetupRun<'_> {
    /// The target of `public`, if DDL is replicated and that schema holds nothing yet.
    pub(super) async fn find_new_public_target(&self) -> Result<Option<&str>, Stop> {
        let target = self.config.schema_map().find_target("public");
        let Some(target) = target.filter(|_| self.config.consumer.replication.replicates_ddl)
        else {
            return Ok(None);
        };
        let rows = self.subscriber.fetch_all(SCHEMA, &[&target]).await?;
        let has_objects = rows.iter().any(|row| row.get("has_objects"));
        Ok((!has_objects).then_some(target))
    }

    /// Does nothing if the schema is missing or another role's. The comparison then reports it.
    pub(super) async fn complete_public_target(&self, target: &str) -> Result<(), Stop> {
        let wanted = self.publisher.fetch_all(SCHEMA, &[&"public"]).await?;
        let present = self.subscriber.fetch_all(SCHEMA, &[&target]).await?;
        let owned = present.iter().find(|row| row.get("is_owned"));
        let Some((wanted, present)) = wanted.first().zip(owned) else {
            return Ok(());
        };
        let schema = identifier(target);
        if let Some(comment) = wanted.get::<_, Option<&str>>("comment")
            && present.get::<_, Option<&str>>("comment").is_none()
        {
            let sql = format!("COMMENT ON SCHEMA {schema} IS {}", literal(comment));
            self.subscriber.run(&sql).await?;
        }
        if self.config.consumer.replication.replicates_grants && wanted.get("is_open") {
            let sql = format!("GRANT USAGE ON SCHEMA {schema} TO PUBLIC");
            self.subscriber.run(&sql).await?;
        }
        Ok(())
    }
}
