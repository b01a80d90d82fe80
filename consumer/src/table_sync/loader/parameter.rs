//! Runs the statements of streaming on an ordinary session.

use bytes::BytesMut;
use tokio_postgres::types::{Format, IsNull, Kind, ToSql, Type, to_sql_checked};
use walbraid_apply::statement::Statement;

use crate::error::Failure;
use crate::subscriber::catalog::Session;

pub(crate) async fn prepare(
    session: &Session,
    statement: &Statement,
) -> Result<tokio_postgres::Statement, Failure> {
    let by_oid = |oid: &u32| Type::new(String::new(), *oid, Kind::Simple, String::new());
    let types: Vec<Type> = statement.parameter_types().iter().map(by_oid).collect();
    Ok(session.prepare_typed(statement.sql(), &types).await?)
}

/// A parameter that is already in PostgreSQL's text or binary format.
#[derive(Debug)]
pub(crate) struct EncodedParameter {
    value: Option<Vec<u8>>,
    is_binary: bool,
}

impl EncodedParameter {
    pub(super) fn text(value: Option<Vec<u8>>) -> Self {
        Self {
            value,
            is_binary: false,
        }
    }

    pub(crate) fn all<'a>(
        statement: &Statement,
        values: impl Iterator<Item = Option<&'a [u8]>>,
    ) -> Vec<Self> {
        values
            .enumerate()
            .map(|(at, value)| Self {
                value: value.map(<[u8]>::to_vec),
                is_binary: statement.binary().get(at) == Some(&true),
            })
            .collect()
    }
}

impl ToSql for EncodedParameter {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        let Some(value) = &self.value else {
            return Ok(IsNull::Yes);
        };
        out.extend_from_slice(value);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        if self.is_binary {
            Format::Binary
        } else {
            Format::Text
        }
    }

    to_sql_checked!();
}
