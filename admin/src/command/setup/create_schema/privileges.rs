//! Keeps new objects from giving a role more privileges than it has on the publisher.
//!
//! The objects belong to the subscriber's role, whose privileges a SECURITY DEFINER function would
//! use. The servers are asked directly, because the planner does not see an extension's members.

use std::collections::BTreeSet;

use tokio_postgres::Row;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::{Stop, StopKind};

use crate::schema::schema_diff::SchemaComparer;
use crate::servers::session::Session;

/// Each statement that can restrict an object: a key that is the same on both servers, whether the
/// publisher needs it, and whether it would have an effect. Only older versions quote `json`.
const RESTRICTIONS: &str = "
SELECT replace(sql, '\"json\"', 'json') AS key, sql, replace(name, '\"', '') AS name,
       kind = 'definer' AS is_definer, has_effect = (kind = 'definer') AS is_needed, has_effect,
       kind
FROM (SELECT 'definer', oid::regprocedure::text, prosecdef FROM pg_proc
      WHERE oid >= 16384
        AND (tableoid, oid) NOT IN (SELECT classid, objid FROM pg_depend WHERE deptype = 'e')
      UNION ALL
      SELECT 'ROUTINE', oid::regprocedure::text, has_function_privilege('public', oid, 'EXECUTE')
      FROM pg_proc WHERE oid >= 16384
      UNION ALL
      SELECT 'TYPE', format_type(oid, NULL),
             typacl IS NULL OR has_type_privilege('public', oid, 'USAGE')
      FROM pg_type WHERE oid >= 16384
      UNION ALL
      SELECT 'LANGUAGE', quote_ident(lanname), has_language_privilege('public', oid, 'USAGE')
      FROM pg_language WHERE oid >= 16384 AND lanpltrusted) o (kind, name, has_effect),
     concat(CASE kind WHEN 'definer' THEN format('ALTER ROUTINE %s SECURITY INVOKER', name)
                      ELSE format('REVOKE ALL ON %s %s FROM PUBLIC', kind, name) END) AS sql";

/// The restrictions of the objects that the subscriber does not have yet.
pub(super) struct PrivilegeGuard {
    pending: BTreeSet<String>,
    /// Whether the publisher restricts a type.
    has_types: bool,
    /// The SECURITY DEFINER functions that were created as SECURITY INVOKER.
    pub(super) invokers: Vec<String>,
}

impl PrivilegeGuard {
    /// Must be called before any object is created.
    pub(super) async fn read(servers: &SchemaComparer) -> Result<Self, Stop> {
        let select = format!("SELECT key, kind = 'TYPE' FROM ({RESTRICTIONS}) r WHERE is_needed");
        let needed = servers.publisher.fetch_all(&select, &[]).await?;
        let translator = servers.read_translator().await?;
        let mut pending = BTreeSet::new();
        for row in &needed {
            // Of the objects with an uncertain name, only an extension's members are created. They
            // keep their names.
            let key: &str = row.get(0);
            let translated = translator.translate_expression(OnPublisher::new(key));
            pending.insert(translated.unwrap_or_else(|_| key.to_owned()));
        }
        for row in servers.subscriber.fetch_all(RESTRICTIONS, &[]).await? {
            pending.remove(row.get::<_, &str>("key"));
        }
        Ok(Self {
            pending,
            has_types: needed.iter().any(|row| row.get(1)),
            invokers: Vec::new(),
        })
    }

    /// Restricts the objects that the open transaction has created.
    pub(super) async fn restrict(&mut self, subscriber: &Session) -> Result<(), Stop> {
        let found = self.find_unrestricted(subscriber).await?;
        for row in &found {
            subscriber.run(row.get("sql")).await?;
            if row.get("is_definer") {
                self.invokers.push(row.get("name"));
            }
        }
        // An extension's member may belong to a superuser. REVOKE then only warns.
        if !found.is_empty()
            && let Some(row) = self.find_unrestricted(subscriber).await?.first()
        {
            let name: &str = row.get("name");
            let message = format!("cannot revoke the privileges of PUBLIC on {name}");
            return Err(Stop::new(StopKind::MissingRight, message)
                .hint("Create its extension as a superuser, then repeat the command."));
        }
        Ok(())
    }

    async fn find_unrestricted(&self, subscriber: &Session) -> Result<Vec<Row>, Stop> {
        if self.pending.is_empty() {
            return Ok(Vec::new());
        }
        // Every table has two types, so reading them after each batch would take quadratic time.
        let select = format!(
            "SELECT * FROM ({RESTRICTIONS}) r
             WHERE has_effect AND key = ANY ($1) AND (kind <> 'TYPE' OR $2)"
        );
        let keys = Vec::from_iter(&self.pending);
        subscriber
            .fetch_all(&select, &[&keys, &self.has_types])
            .await
    }
}
