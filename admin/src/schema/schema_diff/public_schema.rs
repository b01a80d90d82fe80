//! Sets aside the differences that come from PostgreSQL's own settings for schema `public`.

use walbraid_catalog::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};
use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote;

use super::SchemaComparer;

/// The role that acts as the owner of schema `public`, unless it is an administrator.
const ACTING_OWNER: &str = "
SELECT quote_ident(r.rolname) FROM pg_namespace n, pg_database d, pg_roles r
WHERE nspname = 'public' AND datname = current_database()
  AND r.oid = CASE nspowner WHEN 'pg_database_owner'::regrole::oid THEN datdba ELSE nspowner END
  AND NOT (rolsuper OR rolcreaterole OR r.oid < 16384)";

/// How the publisher's schema `public` is compared.
#[derive(Hash)]
pub(super) struct PublicSchemaRules {
    /// Its identity on the subscriber. `None` if another schema has taken its name.
    id: Option<ObjectId>,
    /// Exactly one server is older than PostgreSQL 15.
    has_other_defaults: bool,
    is_mapped: bool,
    /// The result of [`ACTING_OWNER`], if the schema is mapped.
    acting_owner: Option<String>,
}

impl PublicSchemaRules {
    pub(super) async fn read(servers: &SchemaComparer) -> Result<Self, Stop> {
        let (map, [first, second]) = (&servers.schema_map, servers.majors());
        let (is_mapped, mut acting_owner) = (map.find_target("public").is_some(), None);
        if is_mapped {
            let rows = servers.publisher.fetch_all(ACTING_OWNER, &[]).await?;
            acting_owner = rows.first().map(|row| row.get(0));
        }
        let name = map.to_subscriber("public").map(quote::identifier);
        Ok(Self {
            id: name.map(|name| ObjectId::new(ObjectKind::Schema, name)),
            has_other_defaults: (first < 15) != (second < 15),
            is_mapped,
            acting_owner,
        })
    }

    pub(super) fn reduce(&self, source: &mut CatalogSchema, target: &mut CatalogSchema) {
        let Some(new) = self.id.as_ref().and_then(|id| source.objects.get_mut(id)) else {
            return;
        };
        let mut old = target.objects.get_mut(&new.id);
        if self.has_other_defaults
            && let Some(old) = &mut old
        {
            ignore_changed_defaults([&mut *new, &mut **old]);
        }
        if self.is_mapped && has_initial_owner(new) && new.facts.remove("owner").is_some() {
            // `pg_database_owner` is another role in a database that several streams share.
            let present = old.and_then(|old| old.fact("owner"));
            if let Some(owner) = self.acting_owner.as_deref().or(present) {
                new.grants.retain(|grant| grant.grantee != owner);
                new.facts.insert("owner".to_owned(), owner.to_owned());
            }
        }
    }
}

fn has_initial_owner(schema: &CatalogObject) -> bool {
    schema.note("initial owner") == "true"
}

/// PostgreSQL 15 changed the owner of the schema, and took CREATE on it from PUBLIC.
fn ignore_changed_defaults(both: [&mut CatalogObject; 2]) {
    let ignores_owner = both.iter().all(|one| has_initial_owner(one));
    for schema in both {
        (schema.grants)
            .retain(|grant| (&*grant.grantee, &*grant.privilege) != ("PUBLIC", "CREATE"));
        if ignores_owner {
            schema.facts.remove("owner");
        }
    }
}
