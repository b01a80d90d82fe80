//! Repeats the renames of tables and columns that the stream has lost.
//!
//! A comparison by name takes a rename for a drop and a creation. The subscriber's last inventory
//! has the publisher's OIDs and column numbers, which tell the two apart. Whatever it does not
//! show, such as two columns that exchanged names, is left to the comparison.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::{Member, TableName};
use walbraid_schemas::sql::quote;
use walbraid_subscriber::marks::known_members;
use walbraid_subscriber::store::streams::Stream;

use crate::config::Config;
use crate::operator::Operator;
use crate::schema::schema_diff::SchemaComparer;
use crate::servers::session;
use crate::servers::subscriber::marks;

/// Every relation, with the root of its partition tree or else itself. For a table that is no
/// inheritance child, also its columns.
const RELATIONS: &str = "
SELECT c.oid, nspname::text, relname::text, ARRAY(
    SELECT attname::text FROM pg_attribute
    WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND relkind IN ('r', 'p')
      AND (relispartition OR NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = c.oid))),
    CASE WHEN relispartition THEN pg_partition_root(c.oid)::oid ELSE c.oid END
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace";

/// Renames the subscriber's tables and columns, in one transaction.
pub(super) async fn follow(
    config: &Config,
    servers: &SchemaComparer,
    stream: &Stream,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    let identity = session::identify(config).await?;
    if identity.system_identifier != stream.publisher_system_identifier
        || identity.database.as_ref() != Some(&stream.publisher_database)
    {
        return Ok(());
    }
    let subscriber = &servers.subscriber;
    let mut local = HashMap::<Oid, (TableName, Vec<String>, Oid)>::new();
    for row in subscriber.fetch_all(RELATIONS, &[]).await? {
        let name = TableName::new(row.get::<_, &str>(1), row.get::<_, &str>(2));
        local.insert(row.get(0), (name, row.get(3), row.get(4)));
    }
    let members = marks::inventory(config).await?.members;
    let (mut statements, mut moves) = (Vec::new(), Vec::new());
    let mut altered_roots = BTreeSet::new();
    for (was, relation) in known_members(subscriber, &stream.name).await? {
        let now = members.binary_search_by_key(&was.oid, |one| one.oid).ok();
        let now = now.map(|at| &members[at]);
        let now = now.filter(|now| servers.published.tables.binary_search(now.target()).is_ok());
        let Some((now, (name, columns, root))) = now.zip(local.get(&relation)) else {
            continue;
        };
        // A partition's rows can be in a table that stands for its root.
        let is_own = was.root.is_none() || *name == was.table;
        if is_own {
            moves.push((name.clone(), now.table.clone()));
        }
        // A partition's columns are renamed through its root, unless it has been detached.
        if (now.tree != 0 || is_own && *root == relation)
            && let Some((table, ..)) = local.get(root)
            && let renames = rename_columns(table, columns, (&was, now))
            && !renames.is_empty()
            && altered_roots.insert(*root)
        {
            statements.extend(renames);
        }
    }
    let schemas = subscriber
        .fetch_all("SELECT nspname::text FROM pg_namespace", &[])
        .await?;
    let mut schemas = BTreeSet::<String>::from_iter(schemas.iter().map(|row| row.get(0)));
    let taken = BTreeSet::from_iter(local.into_values().map(|(name, ..)| name));
    for (from, to) in order_moves(moves, taken) {
        let schema = quote::identifier(&to.schema);
        if schemas.insert(to.schema.clone()) {
            statements.push(format!("CREATE SCHEMA {schema}"));
        }
        if from.schema != to.schema {
            let table = quote::qualified(&from.schema, &from.name);
            statements.push(format!("ALTER TABLE {table} SET SCHEMA {schema}"));
        }
        if from.name != to.name {
            let table = quote::qualified(&to.schema, &from.name);
            let name = quote::identifier(&to.name);
            statements.push(format!("ALTER TABLE {table} RENAME TO {name}"));
        }
    }
    statements
        .iter()
        .for_each(|sql| operator.show_statement(sql));
    subscriber.run(&statements.join(";\n")).await
}

fn rename_columns(
    table: &TableName,
    columns: &[String],
    (was, now): (&Member, &Member),
) -> Vec<String> {
    let renames = was.columns.iter().filter_map(|old| {
        let new = now.columns.iter().find(|new| new.number == old.number)?;
        Some((old.name.clone(), new.name.clone()))
    });
    let table = quote::qualified(&table.schema, &table.name);
    let statement = |(from, to): (String, String)| {
        let (from, to) = (quote::identifier(&from), quote::identifier(&to));
        format!("ALTER TABLE {table} RENAME COLUMN {from} TO {to}")
    };
    let ordered = order_renames(renames.collect(), columns.iter().cloned().collect());
    ordered.into_iter().map(statement).collect()
}

/// Like [`order_renames`], but tables that exchange names within a schema get interim names first.
fn order_moves(
    mut moves: Vec<(TableName, TableName)>,
    mut taken: BTreeSet<TableName>,
) -> Vec<(TableName, TableName)> {
    moves.retain(|(from, to)| from != to);
    let in_schema = moves.iter().filter(|(from, to)| from.schema == to.schema);
    let next = BTreeMap::from_iter(in_schema.cloned());
    let mut ordered = Vec::new();
    for (number, (from, _)) in moves.iter_mut().enumerate() {
        let chain = std::iter::successors(next.get(from), |name| next.get(*name));
        if chain.take(next.len()).any(|name| name == from) {
            let name = format!("walbraid_renaming_{number}");
            let interim = TableName::new(from.schema.as_str(), name.as_str());
            taken.remove(from);
            taken.insert(interim.clone());
            ordered.push((std::mem::replace(from, interim.clone()), interim));
        }
    }
    ordered.extend(order_renames(moves, taken));
    ordered
}

/// The renames whose old name is `taken` and whose new name is or becomes free, in that order.
fn order_renames<N: Clone + Ord>(mut renames: Vec<(N, N)>, mut taken: BTreeSet<N>) -> Vec<(N, N)> {
    let mut ordered = Vec::new();
    renames.retain(|(from, to)| from != to && taken.contains(from));
    while let Some(at) = renames.iter().position(|(_, to)| !taken.contains(to)) {
        let (from, to) = renames.swap_remove(at);
        if taken.remove(&from) {
            taken.insert(to.clone());
            ordered.push((from, to));
        }
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_freed_before_it_is_taken_and_an_exchange_is_left_out() {
        let renames = vec![('a', 'b'), ('b', 'c'), ('x', 'y'), ('y', 'x'), ('m', 'n')];
        let ordered = order_renames(renames, BTreeSet::from(['a', 'b', 'x', 'y']));
        assert_eq!(ordered, [('b', 'c'), ('a', 'b')]);
    }
}
