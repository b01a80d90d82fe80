//! JSON forms of the types that control messages share with the main topic.

/// A value as its text. Checksums use it too, because many parsers round 64-bit numbers.
pub(super) mod text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(crate) fn serialize<S: Serializer>(value: &impl Display, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    pub(crate) fn deserialize<'de, D, T>(from: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        String::deserialize(from)?
            .parse()
            .map_err(de::Error::custom)
    }
}

/// A table definition, in a quarter of the size of its Avro schema.
pub(super) mod definition {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::table::{Carrier, Column, Identity, Table};

    #[derive(Deserialize, Serialize)]
    #[serde(remote = "Identity", rename_all = "snake_case")]
    enum IdentityForm {
        Default,
        Nothing,
        Full,
        Index,
    }

    #[derive(Deserialize, Serialize)]
    struct Form {
        schema: String,
        name: String,
        #[serde(with = "IdentityForm")]
        identity: Identity,
        columns: Vec<(String, String, i32, bool)>,
    }

    pub(crate) fn serialize<S: Serializer>(table: &Table, to: S) -> Result<S::Ok, S::Error> {
        let Table {
            schema,
            name,
            identity,
            columns,
        } = table.clone();
        let column = |one: Column| (one.name, one.type_name, one.type_modifier, one.key);
        let columns = columns.into_iter().map(column).collect();
        Form {
            schema,
            name,
            identity,
            columns,
        }
        .serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Table, D::Error> {
        let Form {
            schema,
            name,
            identity,
            columns,
        } = Form::deserialize(from)?;
        let column = |(name, type_name, type_modifier, key): (_, String, _, _)| Column {
            carrier: Carrier::of(&type_name),
            name,
            type_name,
            type_modifier,
            key,
        };
        let columns = columns.into_iter().map(column).collect();
        Ok(Table {
            schema,
            name,
            identity,
            columns,
        })
    }
}
