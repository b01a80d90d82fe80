//! A statement with typed parameters that either kind of session can run: a worker writes it into
//! its burst, and every other caller awaits its rows.

use std::borrow::Cow;
use std::error::Error;

use bytes::BytesMut;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Row};
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::{Format, Sender};

use crate::database::session::commit_time;

/// A value in PostgreSQL's binary format, or NULL.
#[derive(Debug)]
struct BinaryParameter<'a>(Option<Cow<'a, [u8]>>);

/// SQL and its parameters. Each builder method appends one parameter.
pub struct StoreQuery<'a> {
    sql: &'static str,
    parameters: Vec<(BinaryParameter<'a>, Type)>,
}

impl<'a> StoreQuery<'a> {
    pub fn new(sql: &'static str) -> Self {
        Self {
            sql,
            parameters: Vec::new(),
        }
    }

    fn with(mut self, kind: Type, value: Option<Cow<'a, [u8]>>) -> Self {
        self.parameters.push((BinaryParameter(value), kind));
        self
    }

    fn fixed<const N: usize>(self, kind: Type, value: Option<[u8; N]>) -> Self {
        self.with(kind, value.map(|value| value.to_vec().into()))
    }

    pub(super) fn int4(self, value: i32) -> Self {
        self.fixed(Type::INT4, Some(value.to_be_bytes()))
    }

    pub(super) fn int8(self, value: impl Into<Option<i64>>) -> Self {
        self.fixed(Type::INT8, value.into().map(i64::to_be_bytes))
    }

    pub fn lsn(self, value: impl Into<Option<Lsn>>) -> Self {
        self.fixed(Type::PG_LSN, value.into().map(|lsn| lsn.0.to_be_bytes()))
    }

    pub fn time(self, unix_us: Option<i64>) -> Self {
        self.fixed(Type::TIMESTAMPTZ, unix_us.map(commit_time))
    }

    pub fn text(self, value: &str) -> Self {
        self.with(Type::TEXT, Some(value.as_bytes().to_vec().into()))
    }

    pub fn bytes(self, value: &'a [u8]) -> Self {
        self.with(Type::BYTEA, Some(value.into()))
    }

    /// Queues the query as the unnamed statement.
    pub fn write(&self, sender: &mut Sender) {
        let types: Vec<u32> = self.parameters.iter().map(|(_, kind)| kind.oid()).collect();
        let values = self.parameters.iter().map(|(value, _)| value.0.as_deref());
        sender.parse("", self.sql, &types);
        sender.bind("", &[Format::Binary], values);
        sender.execute(0);
    }

    /// Runs the query and returns its rows.
    pub async fn run(self, client: &Client) -> Result<Vec<Row>, tokio_postgres::Error> {
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
        for (value, kind) in &self.parameters {
            parameters.push((value, kind.clone()));
        }
        client.query_typed(self.sql, &parameters).await
    }
}

impl ToSql for BinaryParameter<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        let Some(value) = &self.0 else {
            return Ok(IsNull::Yes);
        };
        out.extend_from_slice(value);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}
