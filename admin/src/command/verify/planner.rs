//! Finds the tables to compare, and builds their plans from both servers' catalogs.
//!
//! Arrays of two hold the publisher's item first.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use tokio_postgres::{Row, Statement};
use walbraid_catalog::SchemaTranslator;
use walbraid_schemas::inventory::{EXCLUSIONS, TableName};
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::quote;
use walbraid_schemas::sql::work_table::is_work_table;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::inspect::PublishedOutline;

use super::accounting;
use super::align::ServerPair;
use super::compare::on_both;
use super::conversion::{self, ColumnType};
use super::outcome::{VerifyOutcome, VerifyStatus};
use super::plan::{ComparedColumn, ComparisonPlan, DirectHash};
use crate::operator::options::diagnosis::selects_name;
use crate::schema::schema_diff::read_translator;
use crate::servers::published::{explain_publisher_name, read_applied_outlines};
use crate::servers::session::{OrStop, Session};

/// One row for each column of a table. `b` is the type below all domains and arrays.
const COLUMNS: &str = "
SELECT c.oid, c.relkind = 'p' AS partitioned, a.attname, a.atttypid, t.typname, b.modifier,
       b.oid AS base_oid, format_type(b.oid, -1) AS base, format_type(b.oid, b.modifier) AS exact,
       b.arrays > 0 AS is_array, b.oid < 10000 AND b.arrays < 2 AS builtin,
       f.pronamespace::regnamespace::text || '.' || quote_ident(f.proname) AS input,
       f.pronargs > 1 AS takes_modifier, t.typtype = 'e' OR b.arrays > 1 AS is_opaque,
       t.typcategory = 'N' AS is_number, a.attgenerated <> '' AS generated,
       (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef
        WHERE adrelid = c.oid AND adnum = a.attnum AND a.attgenerated = 's') AS expression,
       has_column_privilege(c.oid, a.attnum, 'SELECT') AS readable,
       ({exclusions} -> c.oid::text ? a.attname) IS TRUE AS is_excluded,
       (SELECT min(rulename::text) FROM pg_rewrite
        WHERE ev_class = c.oid AND ev_enabled IN ('A', 'R')) AS rule,
       a.attidentity = 'a' AS identity, (a.attnum = ANY (k.columns)) IS TRUE AS key,
       CASE WHEN k.is_ordered THEN array_position(k.columns, a.attnum) END AS key_place,
       (SELECT sum(pg_relation_size(relid))::int8 / 8192
        FROM (SELECT to_regclass($1) UNION SELECT relid FROM pg_partition_tree(to_regclass($1)))
            AS p (relid)) AS pages
FROM pg_class c
LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
LEFT JOIN LATERAL (
    WITH RECURSIVE below (oid, modifier, arrays, depth) AS (
        SELECT a.atttypid, a.atttypmod, 0, 0
        UNION ALL
        SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END,
               CASE typtype WHEN 'd' THEN typtypmod ELSE modifier END,
               arrays + (typtype <> 'd')::int, depth + 1
        -- A join would scan all types for each column.
        FROM below, LATERAL (
            SELECT typtype, typbasetype, typelem, typtypmod, typinput FROM pg_type
            WHERE oid = below.oid OFFSET 0) y
        WHERE typtype = 'd' OR typinput = 'array_in'::regproc)
    SELECT * FROM below ORDER BY depth DESC LIMIT 1) b ON true
LEFT JOIN pg_type t ON t.oid = b.oid
LEFT JOIN pg_proc f ON f.oid = t.typinput
LEFT JOIN LATERAL (
    SELECT indkey[0:indnkeyatts - 1], NOT indisexclusion FROM pg_index
    WHERE indrelid = c.oid AND (indisprimary OR indisreplident)
    ORDER BY indisreplident DESC LIMIT 1) k (columns, is_ordered) ON true
WHERE c.oid = to_regclass($1) AND c.relkind IN ('r', 'p')";

/// PostgreSQL's fast hash function depends on the encoding and the byte order.
const HASH_PROBE: &str =
    "SELECT getdatabaseencoding() || ' ' || hashtextextended('walbraid verify' COLLATE \"C\", 0)
     AS probe";

/// One outcome for each selected table; those that can be compared are pending.
pub(super) async fn read(pair: &ServerPair<'_>) -> Result<Vec<VerifyOutcome>, Stop> {
    let (publisher, patterns) = (pair.publisher.main(), &pair.options.tables);
    let map = pair.config.schema_map();
    let mut tables = read_applied_outlines(pair.config, publisher).await?;
    tables.retain(|one| selects_name(patterns, &one.name.schema, &one.name.name));
    for pattern in patterns.chunks(1) {
        if !tables
            .iter()
            .any(|one| selects_name(pattern, &one.name.schema, &one.name.name))
        {
            let message = format!("no replicated table matches \"{}\"", pattern[0]);
            let unknown = Stop::new(StopKind::Usage, message).hint("Names are case-sensitive.");
            return Err(explain_publisher_name(map, &pattern[0].to_string()).unwrap_or(unknown));
        }
    }
    if tables.is_empty() {
        return Err(
            Stop::new(StopKind::Publication, "the stream has no tables to verify")
                .hint("Check \"publisher.publication\" and \"consumer.exclude_tables\"."),
        );
    }
    let planner = TablePlanner::prepare(pair, [publisher, pair.subscriber.main()]).await?;
    let outcomes = try_join_all(tables.iter().map(|one| planner.plan_table(one))).await?;
    let mut outcomes = Vec::from_iter(outcomes.into_iter().flatten());
    for outcome in outcomes.iter_mut().filter(|_| patterns.is_empty()) {
        if outcome
            .plan
            .take_if(|plan| !plan.published.is_mirrored)
            .is_some()
        {
            outcome.status = VerifyStatus::Skipped;
        }
    }
    Ok(outcomes)
}

/// Builds the plans of single tables from both servers' catalogs.
pub(super) struct TablePlanner<'a> {
    pair: &'a ServerPair<'a>,
    sessions: [&'a Session; 2],
    statements: [Statement; 2],
    translator: SchemaTranslator,
    user_rows: BTreeMap<TableName, Option<[String; 2]>>,
    has_fast_hash: bool,
}

impl<'a> TablePlanner<'a> {
    pub(super) async fn prepare(
        pair: &'a ServerPair<'a>,
        sessions: [&'a Session; 2],
    ) -> Result<Self, Stop> {
        let probes = on_both(async |side| sessions[side].fetch_one(HASH_PROBE, &[]).await).await?;
        let probes = probes.map(|row| row.get::<_, String>("probe"));
        let statements = on_both(async |side| {
            sessions[side]
                .prepare(&COLUMNS.replace("{exclusions}", EXCLUSIONS))
                .await
                .or_stop(sessions[side].server())
        });
        Ok(Self {
            pair,
            sessions,
            statements: statements.await?,
            translator: read_translator(sessions[0], pair.config.schema_map()).await?,
            user_rows: accounting::read_user_rows(pair).await?,
            has_fast_hash: probes[0] == probes[1],
        })
    }

    /// An outcome with a plan or an error. `None` if the table has no rows of the application.
    pub(super) async fn plan_table(
        &self,
        published: &PublishedOutline,
    ) -> Result<Option<VerifyOutcome>, Stop> {
        let catalogs = on_both(async |side| {
            let sql = self.sessions[side];
            sql.query(&self.statements[side], &[&quote_table(published, side)])
                .await
                .or_stop(sql.server())
        })
        .await?;
        let TableName { schema, name, .. } = &published.name;
        if catalogs[0].is_empty() || catalogs[1].is_empty() && is_work_table(schema, name) {
            return Ok(None);
        }
        let user_rows = self.user_rows.get(&published.name);
        // Each server's extension fills such a table, so only --table compares it.
        if user_rows == Some(&None) && self.pair.options.tables.is_empty() {
            return Ok(None);
        }
        let mut outcome = VerifyOutcome {
            name: quote::readable(schema, name),
            ..VerifyOutcome::default()
        };
        let catalogs = catalogs.each_ref().map(Vec::as_slice);
        match build(
            self.pair,
            published,
            catalogs,
            &self.translator,
            self.has_fast_hash,
        ) {
            Err(stop) => outcome.fail(stop),
            Ok(mut plan) => {
                plan.user_rows = user_rows.cloned().flatten();
                outcome.plan = Some(plan);
            }
        }
        Ok(Some(outcome))
    }
}

/// The table's quoted name on one of the servers.
fn quote_table(table: &PublishedOutline, side: usize) -> String {
    let name = [table.publisher_name.publisher_names(), &table.name][side];
    quote::qualified(&name.schema, &name.name)
}

fn build(
    pair: &ServerPair<'_>,
    described: &PublishedOutline,
    catalogs: [&[Row]; 2],
    translator: &SchemaTranslator,
    has_fast_hash: bool,
) -> Result<ComparisonPlan, Stop> {
    let name = described.name.clone();
    let absent = |object: String| {
        Stop::new(
            StopKind::SubscriberShape,
            format!("{object} does not exist on the subscriber"),
        )
        .hint("Run `walbraid schema apply`. `walbraid schema diff` lists the differences.")
    };
    let [Some(source), Some(target)] = catalogs.map(<[Row]>::first) else {
        return Err(absent(format!("table {name}")));
    };
    let mut columns = Vec::new();
    for published in described.columns.iter().map(String::as_str) {
        let is_named = |row: &&Row| row.get::<_, Option<&str>>("attname") == Some(published);
        let [Some(source), Some(target)] = catalogs.map(|rows| rows.iter().find(is_named)) else {
            return Err(absent(format!("column \"{published}\" of table {name}")));
        };
        let options = &pair.config.consumer.replication;
        let narrows = options.allows_narrowing(&name.schema, &name.name, published);
        columns.push(column(published, source, target, narrows, pair));
    }
    let unchecked_columns = add_generated(&mut columns, catalogs, translator, pair);
    let key_width = catalogs[0].iter().filter(|row| row.get("key")).count();
    let pages = |row: &Row| {
        row.get::<_, Option<i64>>("pages")
            .unwrap_or(0)
            .unsigned_abs()
    };
    let own_columns = catalogs[1].iter().filter_map(|row| {
        let name: &str = row.get::<_, Option<&str>>("attname")?;
        let is_published = columns.iter().any(|column| column.name == name);
        (!is_published && !row.get::<_, bool>("generated")).then(|| quote::identifier(name))
    });
    Ok(ComparisonPlan {
        own_columns: own_columns.collect(),
        unchecked_columns,
        rule: target.get("rule"),
        is_partitioned: [source, target].map(|row| row.get("partitioned")),
        oids: [source, target].map(|row| row.get("oid")),
        relations: [(0, source), (1, target)].map(|(side, row)| {
            let only = if row.get("partitioned") { "" } else { "ONLY " };
            format!("{only}{}", quote_table(described, side))
        }),
        published: described.clone(),
        range: None,
        user_rows: None,
        has_key: key_width > 0 && columns.iter().filter(|one| one.is_key).count() == key_width,
        pages: pages(source) + pages(target),
        side_pages: [source, target].map(pages),
        name,
        columns,
        has_fast_hash,
        is_relayed: Cell::new(false),
    })
}

/// Adds the unpublished stored columns that both servers generate from the same values in the same
/// way. They can still differ, as after a function was replaced. Returns the others, quoted.
fn add_generated(
    columns: &mut Vec<ComparedColumn>,
    catalogs: [&[Row]; 2],
    translator: &SchemaTranslator,
    pair: &ServerPair<'_>,
) -> Vec<String> {
    fn text<'r>(row: &'r Row, field: &str) -> Option<&'r str> {
        row.get(field)
    }
    let is_compared = |row: &Row| {
        let name = text(row, "attname");
        columns.iter().any(|one| Some(one.name.as_str()) == name)
    };
    let stored = catalogs[0]
        .iter()
        .filter(|row| !row.get::<_, bool>("is_excluded"));
    let stored = stored.filter(|row| text(row, "expression").is_some() && !is_compared(row));
    let stored = Vec::from_iter(stored);
    if stored.is_empty() {
        return Vec::new();
    }
    let find_alike = |source: &Row| {
        let mut targets = catalogs[1].iter();
        let target = targets.find(|row| text(row, "attname") == text(source, "attname"))?;
        ColumnType::of(source)
            .is_like_mapped(&ColumnType::of(target), translator.map())
            .then_some(target)
    };
    let mut inputs = catalogs[0]
        .iter()
        .filter(|row| !row.get::<_, bool>("generated"));
    let has_same_inputs = inputs.all(|row| is_compared(row) && find_alike(row).is_some());
    let mut unchecked = Vec::new();
    for source in stored {
        let name = source.get("attname");
        match find_alike(source) {
            Some(target)
                if has_same_inputs
                    && (text(source, "expression").zip(text(target, "expression")))
                        .is_some_and(|pair| is_same_expression(translator, pair))
                    && source.get("readable")
                    && target.get("readable") =>
            {
                let mut generated = column(name, source, target, false, pair);
                generated.is_key = false;
                columns.push(generated);
            }
            _ => unchecked.push(quote::identifier(name)),
        }
    }
    unchecked
}

/// The translator may quote a schema that the subscriber prints without quotes.
fn is_same_expression(translator: &SchemaTranslator, (source, target): (&str, &str)) -> bool {
    if translator.map().is_empty() {
        return source == target;
    }
    let unquote = |sql: &str| {
        let targets = translator.map().pairs().map(|(_, schema)| schema);
        targets.fold(sql.to_owned(), |sql, schema| {
            sql.replace(&quote::identifier(schema), schema)
        })
    };
    let translated = translator.translate_expression(OnPublisher::new(source));
    translated.is_ok_and(|source| unquote(&source) == unquote(target))
}

/// Different types are compared by value: a wider column is equal, and one that rounded is not.
fn column(
    name: &str,
    source: &Row,
    target: &Row,
    may_narrow: bool,
    pair: &ServerPair<'_>,
) -> ComparedColumn {
    let quoted = quote::identifier(name);
    let (from, to) = (ColumnType::of(source), ColumnType::of(target));
    let is_alike = from.is_like(&to);
    let is_scalar = to.is_builtin && !from.is_array && !to.is_array;
    let is_searchable = is_scalar && (is_alike || from.base == to.base && !may_narrow);
    ComparedColumn {
        name: name.to_owned(),
        values: conversion::values(&quoted, [&from, &to], may_narrow, &pair.zone),
        reread: conversion::reread(&quoted, [&from, &to], pair.config.schema_map()),
        direct: is_alike.then(|| DirectHash::of(&to)),
        is_key: source.get("key"),
        key_place: source
            .get::<_, Option<i32>>("key_place")
            .filter(|place| Some(*place) == target.get("key_place")),
        type_oid: target.get("atttypid"),
        search_type: is_searchable.then(|| to.base.to_owned()),
        narrowing: from.narrowing(&to).filter(|_| !is_alike && !may_narrow),
        is_narrowed: Cell::new(false),
        is_generated: target.get("generated"),
        is_identity: target.get("identity"),
    }
}
