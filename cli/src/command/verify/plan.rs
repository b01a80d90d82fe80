//! The tables to compare, and the SQL expressions that hash their rows alike on both servers.
//!
//! Arrays of two hold the publisher's item first.

use futures_util::future::try_join_all;
use tokio_postgres::Row;
use walbraid_consumer::config::is_work_table;
use walbraid_consumer::inspect::Published;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind, Table, quote};

use super::align::ServerPair;
use super::outcome::{VerifyOutcome, VerifyStatus};
use super::side::VerifySide;
use crate::args::diagnosis::selects;
use crate::servers::session::OrStop;

/// One row for each column of a table. `base` is the type below all domains, without a modifier.
const COLUMNS: &str = "
SELECT c.oid, c.relkind = 'p' AS partitioned, a.attname, format_type(b.oid, -1) AS base,
       format_type(b.oid, b.modifier) AS exact, b.oid < 10000 AS builtin,
       t.typcategory::text AS category, a.attgenerated <> '' AS generated,
       a.attidentity = 'a' AS identity, (a.attnum = ANY (k.columns)) IS TRUE AS key,
       (SELECT sum(pg_relation_size(relid))::int8 / 8192
        FROM (SELECT to_regclass($1) UNION SELECT relid FROM pg_partition_tree(to_regclass($1)))
            AS p (relid)) AS pages
FROM pg_class c
LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
LEFT JOIN LATERAL (
    WITH RECURSIVE below (oid, modifier, depth) AS (
        SELECT a.atttypid, a.atttypmod, 0
        UNION ALL
        SELECT typbasetype, typtypmod, depth + 1 FROM below JOIN pg_type USING (oid)
        WHERE typtype = 'd')
    SELECT * FROM below ORDER BY depth DESC LIMIT 1) b ON true
LEFT JOIN pg_type t ON t.oid = b.oid
LEFT JOIN LATERAL (
    SELECT indkey[0:indnkeyatts - 1] FROM pg_index
    WHERE indrelid = c.oid AND (indisprimary OR indisreplident)
    ORDER BY indisreplident DESC LIMIT 1) k (columns) ON true
WHERE c.oid = to_regclass($1) AND c.relkind IN ('r', 'p')";

/// PostgreSQL's fast hash function depends on the encoding and the byte order.
const HASH_PROBE: &str =
    "SELECT getdatabaseencoding() || ' ' || hashtextextended('walbraid verify' COLLATE \"C\", 0)";

pub(super) struct ComparedColumn {
    pub(super) name: String,
    /// The values to compare.
    values: [String; 2],
    direct: Option<DirectHash>,
    pub(super) is_key: bool,
    /// The subscriber's type, in a form that a cast does not truncate to.
    pub(super) target_type: String,
    /// Both servers can look up the same literal in an index.
    pub(super) is_searchable: bool,
    pub(super) is_generated: bool,
    pub(super) is_identity: bool,
}

impl ComparedColumn {
    pub(super) fn sql(&self) -> String {
        quote::identifier(&self.name)
    }

    pub(super) fn text(&self) -> String {
        output(&self.sql())
    }
}

pub(super) struct ComparisonPlan {
    pub(super) name: TableName,
    pub(super) oids: [u32; 2],
    /// The table for FROM, with ONLY unless it is partitioned.
    pub(super) relations: [String; 2],
    filter: String,
    pub(super) columns: Vec<ComparedColumn>,
    pub(super) has_key: bool,
    /// The size on both servers together.
    pub(super) pages: u64,
    has_fast_hash: bool,
}

impl ComparisonPlan {
    /// The columns that identify a row: the key, or else all.
    pub(super) fn key(&self) -> impl Iterator<Item = &ComparedColumn> {
        self.columns
            .iter()
            .filter(|column| column.is_key || !self.has_key)
    }

    /// `FROM ... WHERE ...` for the rows to compare.
    pub(super) fn rows(&self, side: usize) -> String {
        let filter = if side == 0 { &self.filter } else { "true" };
        format!("FROM {} WHERE ({filter})", self.relations[side])
    }

    pub(super) fn row_hash(&self, side: usize) -> String {
        self.hash(self.columns.iter(), side)
    }

    pub(super) fn key_hash(&self, side: usize) -> String {
        self.hash(self.key(), side)
    }

    /// A number from 0 to `mask` that depends only on the key.
    pub(super) fn bucket(&self, side: usize, mask: usize) -> String {
        format!("({} & {mask})", self.key_hash(side))
    }

    /// Printing a row costs more than reading it. So only the columns without a [`DirectHash`] hash
    /// are printed, and the hash of that text seeds the others.
    fn hash<'a>(&self, columns: impl Iterator<Item = &'a ComparedColumn>, side: usize) -> String {
        let (mut direct, mut printed) = (Vec::new(), Vec::new());
        for column in columns {
            match column.direct.filter(|_| direct.len() < DIRECT_COLUMNS_MAX) {
                Some(kind) if self.has_fast_hash || kind == DirectHash::Integer => {
                    direct.push((kind, column.sql()));
                }
                _ => printed.push(column.values[side].as_str()),
            }
        }
        let text = format!("ROW({})::text", printed.join(", "));
        let seed = match self.has_fast_hash {
            _ if printed.is_empty() => "0::int8".to_owned(),
            true => format!("hashtextextended({text} COLLATE \"C\", 0)"),
            false => {
                format!("('x' || encode(sha256(convert_to({text}, 'UTF8')), 'hex'))::bit(64)::int8")
            }
        };
        direct
            .iter()
            .fold(seed, |seed, (kind, value)| kind.hash(value, &seed))
    }
}

/// The types whose stored values are equal exactly if their texts are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DirectHash {
    Integer,
    Text,
    Padded,
    Uuid,
}

impl DirectHash {
    fn of(base: &str, exact: &str) -> Option<Self> {
        match base {
            "text" | "character varying" => Some(Self::Text),
            // Without a length, trailing spaces can differ, and the hash ignores them.
            "bpchar" if exact != base => Some(Self::Padded),
            "uuid" => Some(Self::Uuid),
            _ => INTEGERS.contains(&base).then_some(Self::Integer),
        }
    }

    fn hash(self, value: &str, seed: &str) -> String {
        let is_null = format!("({value} IS NULL)::int4");
        let (function, empty) = match self {
            // hashint8extended folds its argument to 32 bits. All 64 bits of a seed count.
            Self::Integer => {
                return format!("hashint4extended({is_null}, {seed} # coalesce({value}::int8, 0))");
            }
            Self::Text => ("hashtextextended", "'' COLLATE \"C\""),
            Self::Padded => ("hashbpcharextended", "'' COLLATE \"C\""),
            Self::Uuid => ("uuid_hash_extended", "'00000000000000000000000000000000'"),
        };
        format!("{function}(coalesce({value}, {empty}), {seed} # {is_null})")
    }
}

/// Bounds the nesting of a hash expression.
const DIRECT_COLUMNS_MAX: usize = 100;

const INTEGERS: [&str; 3] = ["smallint", "integer", "bigint"];

/// The suffix of an array type's name.
const ARRAY: [char; 2] = ['[', ']'];

/// The value's text as replication sends it, which a cast to text does not always give.
fn output(value: &str) -> String {
    format!("(CASE WHEN num_nulls({value}) = 0 THEN concat({value}) COLLATE \"C\" END)")
}

/// One outcome for each selected table; those that can be compared are pending.
pub(super) async fn read(pair: &ServerPair<'_>) -> Result<Vec<VerifyOutcome>, Stop> {
    let (publisher, patterns) = (pair.publisher.main(), &pair.options.tables);
    let publications = &pair.config.producer.publisher.publications;
    let mut tables = Published::read(publisher, publications)
        .await
        .or_stop("publisher")?;
    let excludes = |table: &Table| {
        pair.config
            .consumer_options
            .excludes(&table.schema, &table.name)
    };
    tables.retain(|one| selects(patterns, one.table()) && !excludes(one.table()));
    for pattern in patterns.chunks(1) {
        if !tables.iter().any(|one| selects(pattern, one.table())) {
            let message = format!("no replicated table matches \"{}\"", pattern[0]);
            return Err(Stop::new(StopKind::Usage, message).hint("Names are case-sensitive."));
        }
    }
    if tables.is_empty() {
        return Err(
            Stop::new(StopKind::Publication, "the stream has no tables to verify")
                .hint("Check \"publisher.publication\" and \"consumer.exclude_tables\"."),
        );
    }
    let ((source_hash, sources), (target_hash, targets)) = tokio::try_join!(
        describe(&pair.publisher, &tables),
        describe(&pair.subscriber, &tables)
    )?;
    let mut outcomes = Vec::new();
    for ((published, source), target) in tables.iter().zip(sources).zip(targets) {
        let table @ Table { schema, name, .. } = published.table();
        if source.is_empty() || target.is_empty() && is_work_table(schema, name) {
            continue;
        }
        let mut outcome = VerifyOutcome {
            name: quote::readable(schema, name),
            ..VerifyOutcome::default()
        };
        let filter = published.row_filter().unwrap_or("true");
        match build(
            pair,
            table,
            [&source, &target],
            filter,
            source_hash == target_hash,
        ) {
            Err(stop) => outcome.fail(stop),
            Ok(plan) if published.is_mirrored() || !patterns.is_empty() => {
                outcome.plan = Some(plan);
            }
            Ok(_) => outcome.status = VerifyStatus::Skipped,
        }
        outcomes.push(outcome);
    }
    Ok(outcomes)
}

/// The server's hash probe, and the rows of [`COLUMNS`] for each table.
async fn describe(
    side: &VerifySide,
    tables: &[Published],
) -> Result<(String, Vec<Vec<Row>>), Stop> {
    let sql = side.main();
    let probe = sql.query_one(HASH_PROBE, &[]).await.or_stop(side.name)?;
    let statement = sql.prepare(COLUMNS).await.or_stop(side.name)?;
    let columns =
        tables
            .iter()
            .map(Published::table)
            .map(async |Table { schema, name, .. }: &Table| {
                sql.query(&statement, &[&quote::qualified(schema, name)])
                    .await
            });
    Ok((
        probe.get(0),
        try_join_all(columns).await.or_stop(side.name)?,
    ))
}

fn build(
    pair: &ServerPair<'_>,
    table: &Table,
    catalogs: [&[Row]; 2],
    filter: &str,
    has_fast_hash: bool,
) -> Result<ComparisonPlan, Stop> {
    let name = TableName::new(&table.schema, &table.name);
    let absent = |object: String| {
        Stop::new(
            StopKind::SubscriberShape,
            format!("{object} does not exist on the subscriber"),
        )
        .hint("Run walbraid check.")
    };
    let [Some(source), Some(target)] = catalogs.map(<[Row]>::first) else {
        return Err(absent(format!("table {name}")));
    };
    let mut columns = Vec::new();
    for published in table.columns.iter().map(|column| column.name.as_str()) {
        let is_named = |row: &&Row| row.get::<_, Option<&str>>("attname") == Some(published);
        let [Some(source), Some(target)] = catalogs.map(|rows| rows.iter().find(is_named)) else {
            return Err(absent(format!("column \"{published}\" of table {name}")));
        };
        let options = &pair.config.consumer_options;
        let narrows = options.allows_narrowing(&table.schema, &table.name, published);
        columns.push(column(published, source, target, narrows, &pair.zone));
    }
    let key_width = catalogs[0].iter().filter(|row| row.get("key")).count();
    let pages = |row: &Row| {
        row.get::<_, Option<i64>>("pages")
            .unwrap_or(0)
            .unsigned_abs()
    };
    Ok(ComparisonPlan {
        oids: [source, target].map(|row| row.get("oid")),
        relations: [source, target].map(|row| {
            let only = if row.get("partitioned") { "" } else { "ONLY " };
            format!("{only}{}", quote::qualified(&name.schema, &name.name))
        }),
        filter: filter.to_owned(),
        has_key: key_width > 0 && columns.iter().filter(|one| one.is_key).count() == key_width,
        pages: pages(source) + pages(target),
        name,
        columns,
        has_fast_hash,
    })
}

/// Different types are compared by value: a wider column is equal, and one that rounded is not.
fn column(name: &str, source: &Row, target: &Row, may_narrow: bool, zone: &str) -> ComparedColumn {
    let both = |field: &str| [source, target].map(|row| row.get::<_, &str>(field));
    let (base, exact, category) = (both("base"), both("exact"), both("category"));
    let (sql, is_builtin): (String, bool) = (quote::identifier(name), target.get("builtin"));
    let is_alike = exact[0] == exact[1] || base.iter().all(|base| INTEGERS.contains(base));
    let converted = |to: &str| [format!("{}::{to}", output(&sql)), sql.clone()];
    let has_no_zone =
        ["date", "timestamp without time zone"].contains(&base[0].trim_matches(ARRAY));
    let zoned = |value: &str| {
        let target = if may_narrow { exact[1] } else { base[1] }.trim_matches(ARRAY);
        format!("({value}::timestamp AT TIME ZONE {zone})::{target}")
    };
    let values = match base[1] {
        _ if is_alike || !is_builtin => [sql.clone(), sql.clone()],
        "timestamp with time zone" if has_no_zone => [zoned(&sql), sql.clone()],
        "timestamp with time zone[]" if has_no_zone => [zoned("e"), "e".to_owned()]
            .map(|e| format!("ROW(array_dims({sql}), ARRAY(SELECT {e} FROM unnest({sql}) e))")),
        _ if may_narrow || category[1] == "A" => converted(exact[1]),
        "numeric" => converted("numeric").map(|value| format!("trim_scale({value})")),
        "bpchar" => converted("bpchar").map(|value| format!("{value}::text")),
        "real" if category[0] == "N" => [(); 2].map(|()| format!("{sql}::text::float8")),
        other => converted(other),
    };
    ComparedColumn {
        name: name.to_owned(),
        values,
        direct: DirectHash::of(base[1], exact[1]).filter(|_| is_alike && is_builtin),
        is_key: source.get("key"),
        target_type: base[1].to_owned(),
        is_searchable: is_builtin && (is_alike || base[0] == base[1] && !may_narrow),
        is_generated: target.get("generated"),
        is_identity: target.get("identity"),
    }
}
