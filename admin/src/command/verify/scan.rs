//! Runs a query over the hashes of one server's rows.
//!
//! A server hashes its own text of a value, and equal values can have different texts. The order of
//! a `jsonb` value's keys depends on the encoding, for example. If the rows of a table show such a
//! difference, the table is *relayed*: the subscriber reads the publisher's values, as it does in
//! replication, and hashes those.

use std::cell::RefCell;

use tokio_postgres::Row;
use tokio_postgres::types::Type;
use walbraid_schemas::{Stop, StopKind};

use super::align::ServerPair;
use super::plan::{ComparedColumn, ComparisonPlan};
use crate::servers::session::OrStop;

/// The SQLSTATE classes with which a type refuses a value.
const REFUSAL_CLASSES: [&str; 2] = ["22", "23"];

/// An aggregate query whose results for the parts of a table can be merged.
pub(super) struct HashQuery {
    pub(super) outputs: String,
    /// A condition on the hashes.
    pub(super) condition: String,
    pub(super) groups: &'static str,
}

impl HashQuery {
    /// `rows` is `FROM ... WHERE ...`.
    fn write(&self, rows: &str) -> String {
        let Self {
            outputs,
            condition,
            groups,
        } = self;
        format!("SELECT {outputs} {rows} AND {condition} GROUP BY {groups}")
    }
}

/// Runs `query` over the rows that meet the condition `range`, or else over all in chunks.
pub(super) async fn scan_rows(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    side: usize,
    range: Option<&str>,
    query: &HashQuery,
    receive: impl FnMut(&Row),
) -> Result<(), Stop> {
    let receive = RefCell::new(receive);
    let relayed = (side == 0 && plan.is_relayed.get()).then(|| query.write(&unpack_lines(plan)));
    let select = |range: &str| {
        let rows = format!("{} AND {range}", plan.rows(side));
        match relayed {
            Some(_) => format!("SELECT {} AS line {rows}", pack_line(plan)),
            None => query.write(&rows),
        }
    };
    let pass_on = async |mut rows: Vec<Row>| {
        if let Some(relayed) = &relayed {
            rows = relay_lines(pair, plan, relayed, &rows).await?;
        }
        rows.iter().for_each(&mut *receive.borrow_mut());
        Ok(())
    };
    let scan = pair.sides()[side].scan(plan, side, range, &pair.meter, select, pass_on);
    Box::pin(scan).await
}

/// The text of an array with a row's place and values.
fn pack_line(plan: &ComparisonPlan) -> String {
    let texts = String::from_iter(plan.columns.iter().map(|one| format!(", {}", one.text())));
    format!("ARRAY[tableoid::text, ctid::text{texts}]::text")
}

/// `FROM ... WHERE ...` for the rows whose lines are in `$1`.
fn unpack_lines(plan: &ComparisonPlan) -> String {
    let numbered = plan.columns.iter().zip(3..);
    let texts = String::from_iter(numbered.map(|(one, at)| format!(", v[{at}] AS {}", one.sql())));
    let reread = |one: &ComparedColumn| format!(", {} AS {}", one.reread, one.sql());
    let values = String::from_iter(plan.columns.iter().map(reread));
    // OFFSET keeps the planner from repeating each conversion wherever its result is used.
    format!(
        "FROM (SELECT tableoid, ctid{values} FROM (
             SELECT v[1]::oid AS tableoid, v[2]::tid AS ctid{texts}
             FROM (SELECT unnest($1)::text[] OFFSET 0) t (v)) t OFFSET 0) t WHERE true"
    )
}

async fn relay_lines(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    select: &str,
    rows: &[Row],
) -> Result<Vec<Row>, Stop> {
    let lines = Vec::from_iter(rows.iter().map(|row| row.get::<_, &str>("line")));
    let values = [(&lines as _, Type::TEXT_ARRAY)];
    let hashed = pair.subscriber.query_with(select, &values).await;
    let state = hashed.as_ref().err().and_then(tokio_postgres::Error::code);
    if state.is_some_and(|state| REFUSAL_CLASSES.contains(&&state.code()[..2])) {
        // The server's message would contain the value.
        let message = format!("the subscriber cannot read a value of table {}", plan.name);
        return Err(Stop::new(StopKind::SubscriberShape, message)
            .hint("Compare the servers' encodings, and run `walbraid schema diff`."));
    }
    hashed.or_stop("subscriber")
}
