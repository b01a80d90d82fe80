//! The statements with which a repair writes the publisher's rows to the subscriber.
//!
//! As in streaming, each value is a parameter of its column's type, so that the type's input
//! function reads it. Columns that only the subscriber has keep their values.

use bytes::BytesMut;
use tokio_postgres::types::{Format, IsNull, Kind, ToSql, Type, to_sql_checked};
use walbraid_schemas::sql::quote;

use super::compare::DifferenceKind;
use super::plan::{ComparedColumn, ComparisonPlan};

/// The columns whose values are the first parameters of an INSERT or UPDATE.
pub(super) fn written(plan: &ComparisonPlan) -> impl Iterator<Item = &ComparedColumn> {
    plan.columns.iter().filter(|column| !column.is_generated)
}

/// The statement for one row, and its parameter types. After the values, an INSERT takes the number
/// of copies, and the others take the row's `tableoid` and `ctid`.
pub(super) fn statement(plan: &ComparisonPlan, kind: DifferenceKind) -> (String, Vec<Type>) {
    let columns = Vec::from_iter(written(plan).filter(|_| kind != DifferenceKind::Extra));
    let by_oid = |oid| Type::new(String::new(), oid, Kind::Simple, String::new());
    let mut types = Vec::from_iter(columns.iter().map(|column| by_oid(column.type_oid)));
    let next = columns.len() + 1;
    let at = format!("tableoid = ${next} AND ctid = ${}", next + 1);
    let sql = match kind {
        DifferenceKind::Extra => format!("DELETE FROM {} WHERE {at}", plan.relations[1]),
        DifferenceKind::Changed => update(plan, &at),
        DifferenceKind::Missing => insert(plan, &[], &format!("generate_series(1, ${next})")),
    };
    match kind {
        DifferenceKind::Missing => types.push(Type::INT8),
        _ => types.extend([Type::OID, Type::TID]),
    }
    (sql, types)
}

/// Inserts the parameters once for each row of `source`, together with its columns `kept`.
fn insert(plan: &ComparisonPlan, kept: &[String], source: &str) -> String {
    let (mut names, mut values): (Vec<_>, Vec<_>) = written(plan)
        .zip(1..)
        .map(|(column, number)| (column.sql(), format!("${number}")))
        .unzip();
    names.extend_from_slice(kept);
    values.extend_from_slice(kept);
    let list = match names.is_empty() {
        true => String::new(),
        false => format!("({}) OVERRIDING SYSTEM VALUE", names.join(", ")),
    };
    let table = quote::qualified(&plan.name.schema, &plan.name.name);
    let values = values.join(", ");
    format!("INSERT INTO {table} {list} SELECT {values} FROM {source}")
}

/// An UPDATE cannot set a `GENERATED ALWAYS AS IDENTITY` column. If one differs, the row is deleted
/// and inserted again.
fn update(plan: &ComparisonPlan, at: &str) -> String {
    let (mut identities, mut assignments) = (Vec::new(), Vec::new());
    for (column, number) in written(plan).zip(1..) {
        let term = format!("{} = ${number}", column.sql());
        match column.is_identity {
            true => identities.push(term),
            false => assignments.push(term),
        }
    }
    let target = &plan.relations[1];
    let update = match assignments.is_empty() {
        true => format!("SELECT FROM {target} WHERE {at}"),
        false => format!("UPDATE {target} SET {} WHERE {at}", assignments.join(", ")),
    };
    if identities.is_empty() {
        return update;
    }
    let same = identities.join(" AND ");
    let returning = if assignments.is_empty() {
        ""
    } else {
        "RETURNING 1"
    };
    format!(
        "WITH stays AS ({update} AND {same} {returning}),
         gone AS (DELETE FROM {target} WHERE {at} AND ({same}) IS NOT TRUE RETURNING *),
         came AS ({} RETURNING 1)
         SELECT FROM stays UNION ALL SELECT FROM came",
        insert(plan, &plan.own_columns, "gone")
    )
}

/// A parameter of any type, in text format.
#[derive(Debug)]
pub(super) struct TextParameter(pub(super) Option<String>);

impl ToSql for TextParameter {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        self.0.to_sql(&Type::TEXT, out)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}
