//! Refreshes a materialized view as the application would. PostgreSQL runs it as the view's owner.

pub mod requests;

use tokio_postgres::Client;
use tokio_postgres::types::{Oid, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::sandbox::expand_traces;
use walbraid_schemas::sql::quote::literal;

use crate::row_code::{CodeSearch, DEFAULT_SEARCH_PATH};

/// A report's subject has no quotes, not even those that belong to a name.
const FIND: &str = r#"
SELECT c.oid, format('%I.%I', nspname, relname) AS name,
    pg_has_role(relowner, current_user, 'USAGE') AS is_privileged
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind = 'm' AND (c.oid = to_regclass($1)
    OR (replace(nspname, '"', ''), replace(relname, '"', '')) = ($2, $3))"#;

/// A materialized view on the subscriber.
pub struct MaterializedView {
    oid: Oid,
    /// Its quoted name.
    pub name: String,
    /// Its owner has the privileges of the apply role.
    is_privileged: bool,
}

/// The way in which a view is refreshed.
#[derive(Clone, Copy, Debug, Default)]
pub struct RefreshManner<'a> {
    /// The time zone, if not the database's.
    pub zone: Option<&'a str>,
    /// Readers go on meanwhile, if the view allows that.
    pub is_concurrent: bool,
}

impl MaterializedView {
    /// The view with this quoted name.
    pub async fn find(client: &Client, name: &str) -> Result<Option<Self>, Failure> {
        Self::select(client, Some(name), "", "").await
    }

    /// The view with the schema and name that a report's subject has.
    pub async fn find_reported(
        client: &Client,
        schema: &str,
        name: &str,
    ) -> Result<Option<Self>, Failure> {
        Self::select(client, None, schema, name).await
    }

    async fn select(
        client: &Client,
        quoted: Option<&str>,
        schema: &str,
        name: &str,
    ) -> Result<Option<Self>, Failure> {
        let text = Type::TEXT;
        let rows = client
            .query_typed(
                FIND,
                &[
                    (&quoted, text.clone()),
                    (&schema, text.clone()),
                    (&name, text),
                ],
            )
            .await?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        Ok(Some(Self {
            oid: row.try_get("oid")?,
            name: row.try_get("name")?,
            is_privileged: row.try_get("is_privileged")?,
        }))
    }

    /// Why walbraid must not refresh it: an untrusted role's code would gain the apply role's
    /// privileges.
    pub async fn find_obstacle(
        &self,
        client: &Client,
        trusted: &[String],
    ) -> Result<Option<String>, Failure> {
        if !self.is_privileged {
            return Ok(None);
        }
        let search = CodeSearch {
            relations: &[self.oid],
            ..CodeSearch::default()
        };
        let found = search.find_untrusted(client, trusted).await?;
        Ok(found.first().map(|code| {
            let (object, owner) = (&code.object, &code.owner);
            format!("it would run {object}, and role {owner} is not in ddl.trusted_roles")
        }))
    }

    /// The statement that fills it, with the settings of an ordinary session. It fails if the
    /// view's functions write a row or change code, which the stream does if the publisher's did.
    pub fn refresh_sql(&self, manner: RefreshManner<'_>) -> String {
        let refresh = |words: &str| {
            let sql = format!("REFRESH MATERIALIZED VIEW {words}{}", self.name);
            format!("EXECUTE {};", literal(&sql))
        };
        let mut action = refresh("");
        if manner.is_concurrent {
            // That needs rows, a unique index, columns that can be compared, and TEMPORARY.
            action = format!(
                "BEGIN {} EXCEPTION WHEN object_not_in_prerequisite_state OR feature_not_supported
                    OR undefined_function OR insufficient_privilege THEN {action} END;",
                refresh("CONCURRENTLY ")
            );
        }
        let [session_traces, write_traces, refusal] =
            ["{session traces}", "{write traces}", "{refuse traces}"].map(expand_traces);
        let zone = manner.zone.map_or("NULL".to_owned(), literal);
        let block = format!(
            "DECLARE
                names text[] := '{{row_security,enable_seqscan,plan_cache_mode,
                    quote_all_identifiers,TimeZone}}';
                former text[] := ARRAY(SELECT current_setting(one) FROM unnest(names) one);
                former_path text := current_setting('search_path');
                traces text := concat({session_traces}, {write_traces});
             BEGIN
                SET LOCAL TimeZone TO DEFAULT;
                PERFORM set_config(one, value, true)
                FROM unnest(names, ARRAY['on', 'on', 'auto', 'off', {zone}]) u (one, value)
                WHERE value IS NOT NULL;
                PERFORM set_config('search_path', {DEFAULT_SEARCH_PATH}, true);
                {action}
                PERFORM pg_catalog.set_config('search_path', former_path, true);
                PERFORM set_config(one, value, true) FROM unnest(names, former) u (one, value);
                IF traces <> concat({session_traces}, {write_traces}) THEN {refusal} END IF;
             END"
        );
        format!("DO {}", literal(&block))
    }

    /// The statement after which reading it is an error.
    pub fn close_sql(&self) -> String {
        format!("REFRESH MATERIALIZED VIEW {} WITH NO DATA", self.name)
    }
}
