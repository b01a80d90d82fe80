//! What the subscriber's catalogue says of conflict keys: SQL in, `apply::keys::Keys` out.
//!
//! Partitions are folded here. **Kin** of a relation are the tables above it, itself, and the
//! tables below it: a change that comes by one of them may meet the indexes, foreign keys and
//! triggers of all of them. Columns of kin meet by name, for their numbers differ.
//!
//! Expressions are recognised as the server stores them: to have it write them out would lock their
//! table.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::try_join4;
use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_apply::table::keys::{
    Call, Firing, ForeignKey, KeyColumn, KeyIndex, KeySource, KeyType, Keys, Reference, Root,
    TypeForm,
};
use walbraid_apply::table::relation::{Column, Relation};
use walbraid_reader::error::Failure;
use walbraid_schemas::StopKind;

use super::keys_sql as sql;
use super::session::Session;

/// The rows that every relation needs, in the order of the relations.
pub(super) struct KeyRows {
    roots: Vec<Vec<Row>>,
    types: Vec<Vec<Row>>,
    indexes: Vec<Vec<Row>>,
    fires: Vec<Vec<Row>>,
}

impl KeyRows {
    pub(super) async fn read(session: &Session, relations: &[Oid]) -> Result<Self, Failure> {
        let (roots, types, indexes, fires) = try_join4(
            session.query_each(sql::ROOT, relations),
            session.query_each(sql::TYPES, relations),
            session.query_each(sql::INDEXES, relations),
            session.query_each(sql::OWN_FIRES, relations),
        )
        .await?;
        Ok(Self {
            roots,
            types,
            indexes,
            fires,
        })
    }
}

/// Reads what the conflict keys of the relation's rows rest on. It has `number` in `found`.
pub(super) async fn read(
    session: &Session,
    relation: &Relation,
    (found, number): (&KeyRows, usize),
    has_firing_keys: bool,
) -> Result<Keys, Failure> {
    let oid = relation.oid;
    let columns = relation.columns.as_slice();
    let place = |name: &str| columns.iter().position(|column| column.name == name);
    let Some(root) = found.roots[number].first() else {
        let message = format!("table \"{}\" was dropped while it was read", relation.name);
        return Err(Failure::definite(StopKind::SubscriberShape, message));
    };
    let row_security = root.try_get("row_security")?;
    let may_fire = has_firing_keys && root.try_get::<_, bool>("may_fire")?;
    let root = root_of(root)?;
    let mut types: HashMap<String, KeyType> = HashMap::with_capacity(columns.len());
    let mut numbered = Vec::new();
    for row in &found.types[number] {
        let name: String = row.try_get("attname")?;
        if row.try_get("numbered")? {
            numbered.extend(place(&name));
        }
        types.insert(name, key_type(row)?);
    }
    let own: Option<Vec<KeyType>> = columns
        .iter()
        .map(|column| types.get(&column.name).cloned())
        .collect();
    let mut keys = Keys {
        root: Some(root).filter(|root| root.oid != oid),
        columns: own.unwrap_or_default(),
        numbered,
        row_security,
        ..Keys::default()
    };
    for row in &found.indexes[number] {
        index_column(row, &mut keys.indexes, place)?;
    }
    // The consumer keeps these for each of thousands of tables.
    keys.indexes.shrink_to_fit();
    for index in &mut keys.indexes {
        index.columns.shrink_to_fit();
    }
    if !may_fire {
        keys.fires = found.fires[number]
            .iter()
            .map(firing)
            .collect::<Result<_, _>>()?;
        return Ok(keys);
    }
    for row in session.query(sql::FOREIGN_KEYS, &[&oid]).await? {
        foreign_key_column(&row, &mut keys.foreign_keys, place)?;
    }
    for row in session.query(sql::REFERENCED, &[&oid]).await? {
        keys.referenced.push(Reference {
            name: text(&row, "conname")?,
            index: row.try_get("index")?,
            cascades: roots(&row)?,
        });
    }
    for row in session.query(sql::FIRES, &[&oid]).await? {
        keys.fires.push(firing(&row)?);
    }
    Ok(keys)
}

/// The topmost tables that reference the relation's, at any distance.
pub(super) async fn read_referencing(session: &Session, oid: Oid) -> Result<Vec<Root>, Failure> {
    let rows = session.query(sql::TRUNCATES, &[&oid]).await?;
    rows.iter().map(root_of).collect()
}

/// The functions that the relation's expressions call, from the rows of [`sql::CALLS`].
pub(super) fn calls(rows: &[Row], columns: &[Column]) -> Result<Vec<Call>, Failure> {
    let place = |name: &str| columns.iter().position(|column| column.name == name);
    let call = |row: &Row| {
        let default_of: Option<&str> = row.try_get("default_of")?;
        Ok(Call {
            function: text(row, "function")?,
            default_of: default_of.and_then(place),
            may_look: row.try_get("may_look")?,
        })
    };
    rows.iter().map(call).collect()
}

fn text(row: &Row, name: &str) -> Result<Arc<str>, Failure> {
    Ok(row.try_get::<_, &str>(name)?.into())
}

fn root_of(row: &Row) -> Result<Root, Failure> {
    Ok(Root {
        oid: row.try_get("root")?,
        name: text(row, "root_name")?,
    })
}

fn roots(row: &Row) -> Result<Vec<Root>, Failure> {
    let oids: Vec<Oid> = row.try_get("cascades")?;
    let names: Vec<String> = row.try_get("cascade_names")?;
    let root = |(oid, name): (Oid, String)| Root {
        oid,
        name: name.into(),
    };
    Ok(oids.into_iter().zip(names).map(root).collect())
}

/// A type as the columns `type_oid`, `type_name`, … describe it.
fn key_type(row: &Row) -> Result<KeyType, Failure> {
    let modifier = row.try_get("modifier")?;
    let deterministic = row.try_get("deterministic")?;
    let stock_equality = row.try_get("stock_equality")?;
    let element: Option<Oid> = row.try_get("element_oid")?;
    let made = |oid, name, form| KeyType {
        oid,
        name,
        modifier,
        form,
        deterministic,
        stock_equality,
    };
    let form = match element {
        None => form(row, "type_form")?,
        Some(element) => {
            let name = text(row, "element_name")?;
            let element = made(element, name, form(row, "element_form")?);
            TypeForm::Array(Box::new(element))
        }
    };
    Ok(made(
        row.try_get("type_oid")?,
        text(row, "type_name")?,
        form,
    ))
}

fn form(row: &Row, name: &str) -> Result<TypeForm, Failure> {
    Ok(match row.try_get::<_, &str>(name)? {
        "enum" => TypeForm::Enum,
        "citext" => TypeForm::Citext,
        _ => TypeForm::Base,
    })
}

/// One key column of an index; rows of one index follow each other.
fn index_column(
    row: &Row,
    indexes: &mut Vec<KeyIndex>,
    place: impl Fn(&str) -> Option<usize>,
) -> Result<(), Failure> {
    let oid: Oid = row.try_get("index")?;
    if indexes.last().is_none_or(|index| index.oid != oid) {
        indexes.push(KeyIndex {
            oid,
            name: text(row, "index_name")?,
            columns: Vec::new(),
            nulls_distinct: row.try_get("nulls_distinct")?,
            partial: row.try_get("partial")?,
            exclusion: row.try_get("exclusion")?,
            branch: row.try_get("branch")?,
        });
    }
    let Some(index) = indexes.last_mut() else {
        return Ok(());
    };
    if row.try_get::<_, bool>("compared_otherwise")? {
        return Ok(());
    }
    let column: Option<&str> = row.try_get("attname")?;
    let lower: bool = row.try_get("lower")?;
    let source = match column.and_then(place) {
        Some(place) if lower => KeySource::Lower(place),
        Some(place) => KeySource::Column(place),
        None => KeySource::Expression,
    };
    let key_type = key_type(row)?;
    index.columns.push(KeyColumn { source, key_type });
    Ok(())
}

/// One column of a foreign key; rows of one key follow each other, in the order of the index.
fn foreign_key_column(
    row: &Row,
    keys: &mut Vec<ForeignKey>,
    place: impl Fn(&str) -> Option<usize>,
) -> Result<(), Failure> {
    let first: bool = row.try_get("first")?;
    if first || keys.is_empty() {
        keys.push(ForeignKey {
            name: text(row, "conname")?,
            parent: root_of(row)?,
            index: row.try_get("index")?,
            index_name: text(row, "index_name")?,
            columns: Vec::new(),
            key_types: Vec::new(),
        });
    }
    let column: &str = row.try_get("attname")?;
    let Some(key) = keys.last_mut() else {
        return Ok(());
    };
    key.columns.extend(place(column));
    // Of a period it is not equality that decides.
    if !row.try_get::<_, bool>("period")? {
        key.key_types.push(key_type(row)?);
    }
    Ok(())
}

/// Trigger bits: 4 = INSERT, 8 = DELETE, 16 = UPDATE, 32 = TRUNCATE.
fn firing(row: &Row) -> Result<Firing, Failure> {
    let bits: i32 = row.try_get("bits")?;
    Ok(Firing {
        name: text(row, "name")?,
        insert: bits & 4 != 0,
        delete: bits & 8 != 0,
        update: bits & 16 != 0,
        truncate: bits & 32 != 0,
    })
}
