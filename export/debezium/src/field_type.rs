//! Maps PostgreSQL's types to Debezium's.

pub(crate) mod time;

use walbraid_schemas::Column;
use walbraid_schemas::table::facts::{ColumnFacts, TypeFacts};

use self::time::{TimeUnit, map_date, map_time, map_timestamp};
use crate::schema::{ConnectSchema, ConnectType, DECIMAL, PRECISION};
use crate::settings::{BinaryMode, DecimalMode, EventSettings, UnknownTypeMode};
use crate::writer::ValuePresence;

/// How the values of a column are converted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FieldType {
    Bool,
    Int,
    Float,
    Double,
    /// PostgreSQL's text form, as a string.
    Text,
    /// PostgreSQL's text form, as bytes.
    TextBytes(BinaryMode),
    Bytea(BinaryMode),
    /// A bit string of one bit, as a boolean.
    Bit,
    Bits,
    /// A `numeric`. It has no scale if its column has none.
    Numeric(DecimalMode, Option<i32>),
    Money(DecimalMode),
    Date,
    Time(TimeUnit),
    Timestamp(TimeUnit),
    IsoDate,
    IsoTime,
    IsoTimestamp,
    ZonedTime,
    /// A `timestamptz` with this many digits after the point.
    ZonedTimestamp(u8),
    Interval,
    IsoInterval,
    Hstore,
    Point,
    Geometry,
    /// pgvector's `vector`, with elements of this type.
    Vector(Box<FieldType>),
    Array(Box<ArrayType>),
}

impl FieldType {
    /// Makes it refuse a time that it would round, because two keys could become one.
    pub(crate) fn forbid_rounding(&mut self) {
        match self {
            Self::Time(unit) | Self::Timestamp(unit) if *unit == TimeUnit::WholeMillisecond => {
                *unit = TimeUnit::Millisecond;
            }
            Self::Array(array) => array.element.forbid_rounding(),
            _ => {}
        }
    }

    /// The encoding of its bytes in a string, which the schema does not show.
    pub(crate) fn name_encoding(&self) -> Option<&'static str> {
        match self {
            Self::Bytea(mode) | Self::TextBytes(mode) => match mode {
                BinaryMode::Bytes => None,
                BinaryMode::Base64 => Some("base64"),
                BinaryMode::Base64UrlSafe => Some("base64-url-safe"),
                BinaryMode::Hex => Some("hex"),
            },
            Self::Array(array) => array.element.name_encoding(),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ArrayType {
    pub(crate) element: FieldType,
    pub(crate) presence: ValuePresence,
    /// The characters that can separate elements in the text form.
    pub(crate) delimiters: &'static [u8],
    pub(crate) placeholder: Option<ArrayPlaceholder>,
}

/// The content of an array in place of an unchanged TOAST value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArrayPlaceholder {
    /// The placeholder of its element type.
    Element,
    /// One number for each byte of the placeholder.
    Numbers,
    /// A UUID derived from the placeholder.
    Uuid,
}

/// A conversion with the schema of its results in a NOT NULL column.
pub(crate) type TypeMapping = (FieldType, ConnectSchema);

/// The digits of `money` after the point, under `lc_monetary = C`.
pub(crate) const MONEY_SCALE: i32 = 2;

pub(crate) fn map_as_text() -> TypeMapping {
    (FieldType::Text, ConnectType::String.required())
}

/// Maps a column's type. `None` means that Debezium does not support it, and that the settings give
/// it no other form. `facts` must be those of the same type.
pub(crate) fn map_column(
    column: &Column,
    facts: Option<&ColumnFacts>,
    settings: &EventSettings,
) -> Option<TypeMapping> {
    let modifier = find_modifier(column, facts);
    let map = |name: &str, type_facts: Option<&TypeFacts>| match type_facts
        .and_then(|facts| facts.labels.as_ref())
    {
        Some(labels) => Some((FieldType::Text, enum_schema(&labels.join(",")))),
        None => match name.strip_prefix("pg_catalog.") {
            Some(name) => map_built_in(name, modifier, settings),
            None => map_extension(strip_schema(name)),
        },
    };
    let element_facts = facts.and_then(|facts| facts.element_type.as_ref());
    let element_name = match facts {
        Some(_) => element_facts.map(|element| element.name.clone()),
        None => guess_element_name(&column.type_name),
    };
    let supported = match &element_name {
        None => map(&column.type_name, facts.map(|facts| &facts.column_type)),
        Some(_) if element_facts.is_some_and(|element| element.domain.is_some()) => None,
        Some(name) => map(name, element_facts).and_then(|mapping| {
            let is_enum = element_facts.is_some_and(|element| element.labels.is_some());
            let presence = if is_enum {
                ValuePresence::Required
            } else {
                element_presence(name)?
            };
            Some(map_array(name, mapping, presence))
        }),
    };
    let binary = settings.binary;
    let bytes = || {
        (
            FieldType::TextBytes(binary),
            ConnectType::of_binary(binary).required(),
        )
    };
    supported.or_else(|| match (settings.unknown_types, element_name) {
        // The column has since been dropped or altered. Its type could be an enum, which is text.
        _ if facts.is_none() && !column.type_name.starts_with("pg_catalog.") => Some(map_as_text()),
        (UnknownTypeMode::Stop | UnknownTypeMode::Omit, _) => None,
        (UnknownTypeMode::Text, _) => Some(map_as_text()),
        (UnknownTypeMode::Bytes, None) => Some(bytes()),
        (UnknownTypeMode::Bytes, Some(name)) => {
            Some(map_array(&name, bytes(), ValuePresence::Required))
        }
    })
}

/// The type modifier of the column, or else of its domain.
pub(crate) fn find_modifier(column: &Column, facts: Option<&ColumnFacts>) -> Option<i32> {
    let domain_modifier = facts.and_then(|facts| facts.column_type.modifier);
    Some(column.type_modifier)
        .filter(|set| *set >= 0)
        .or(domain_modifier)
}

pub(crate) fn enum_schema(allowed: &str) -> ConnectSchema {
    ConnectType::String
        .named("io.debezium.data.Enum")
        .with_parameter("allowed", allowed)
}

fn strip_schema(type_name: &str) -> &str {
    type_name.rsplit('.').next().unwrap_or(type_name)
}

/// PostgreSQL names an array type after its element type, with a leading underscore.
fn guess_element_name(type_name: &str) -> Option<String> {
    let (schema, name) = type_name.rsplit_once('.')?;
    Some(format!("{schema}.{}", name.strip_prefix('_')?))
}

fn map_built_in(
    name: &str,
    modifier: Option<i32>,
    settings: &EventSettings,
) -> Option<TypeMapping> {
    use ConnectType::{Boolean, Bytes, Double, Float, Int16, Int32, Int64, String};
    let text = |logical_name| (FieldType::Text, String.named(logical_name));
    let (decimals, binary) = (settings.decimals, settings.binary);
    let precision = modifier.map_or(6, |digits| digits.clamp(0, 6) as u8);
    Some(match name {
        "bool" => (FieldType::Bool, Boolean.required()),
        "int2" => (FieldType::Int, Int16.required()),
        "int4" => (FieldType::Int, Int32.required()),
        "int8" | "oid" => (FieldType::Int, Int64.required()),
        "float4" => (FieldType::Float, Float.required()),
        "float8" => (FieldType::Double, Double.required()),
        "text" | "varchar" | "bpchar" | "char" | "name" | "inet" | "cidr" | "macaddr"
        | "macaddr8" | "int4range" | "int8range" | "numrange" | "daterange" | "tsrange"
        | "tstzrange" => map_as_text(),
        "json" | "jsonb" => text("io.debezium.data.Json"),
        "uuid" => text("io.debezium.data.Uuid"),
        "xml" => text("io.debezium.data.Xml"),
        "tsvector" => text("io.debezium.data.Tsvector"),
        "bytea" => (
            FieldType::Bytea(binary),
            ConnectType::of_binary(binary).required(),
        ),
        "bit" | "varbit" if modifier == Some(1) => (FieldType::Bit, Boolean.required()),
        "bit" | "varbit" => {
            let schema = Bytes.named("io.debezium.data.Bits");
            (
                FieldType::Bits,
                schema.with_parameter("length", modifier.unwrap_or(i32::MAX)),
            )
        }
        "numeric" => map_numeric(modifier, decimals),
        "money" => {
            let precise = Bytes.named(DECIMAL).with_parameter("scale", MONEY_SCALE);
            (
                FieldType::Money(decimals),
                choose_decimal_schema(precise, decimals),
            )
        }
        "date" => map_date(settings.times),
        "time" => map_time(settings.times, precision),
        "timestamp" => map_timestamp(settings.times, precision),
        "timetz" => (
            FieldType::ZonedTime,
            String.named("io.debezium.time.ZonedTime"),
        ),
        "timestamptz" => (
            FieldType::ZonedTimestamp(precision),
            String.named("io.debezium.time.ZonedTimestamp"),
        ),
        "interval" if settings.has_interval_strings => (
            FieldType::IsoInterval,
            String.named("io.debezium.time.Interval"),
        ),
        "interval" => (
            FieldType::Interval,
            Int64.named("io.debezium.time.MicroDuration"),
        ),
        "point" => {
            let fields = ConnectType::of_fields([
                ("x", Double.required()),
                ("y", Double.required()),
                ("wkb", Bytes.optional()),
                ("srid", Int32.optional()),
            ]);
            let schema = fields.named("io.debezium.data.geometry.Point");
            (FieldType::Point, schema.with_doc("Geometry (POINT)"))
        }
        _ => return None,
    })
}

/// The precision and the scale of a `numeric`.
pub(crate) fn unpack_numeric(modifier: Option<i32>) -> Option<(i32, i32)> {
    // After an offset of 4, the modifier has the precision in its high half, and the scale as a
    // signed number in its 11 lowest bits.
    let packed = modifier
        .filter(|modifier| *modifier >= 4)
        .map(|modifier| modifier - 4);
    packed.map(|packed| (packed >> 16, packed << 21 >> 21))
}

fn map_numeric(modifier: Option<i32>, decimals: DecimalMode) -> TypeMapping {
    let limits = unpack_numeric(modifier);
    let precise = match limits {
        Some((precision, scale)) => ConnectType::Bytes
            .named(DECIMAL)
            .with_parameter("scale", scale)
            .with_parameter(PRECISION, precision),
        None => ConnectType::of_fields([
            ("scale", ConnectType::Int32.required()),
            ("value", ConnectType::Bytes.required()),
        ])
        .named("io.debezium.data.VariableScaleDecimal")
        .with_doc("Variable scaled decimal"),
    };
    let scale = limits.map(|(_, scale)| scale);
    (
        FieldType::Numeric(decimals, scale),
        choose_decimal_schema(precise, decimals),
    )
}

fn choose_decimal_schema(precise: ConnectSchema, decimals: DecimalMode) -> ConnectSchema {
    match decimals {
        DecimalMode::Precise => precise,
        DecimalMode::Double => ConnectType::Double.required(),
        DecimalMode::String => ConnectType::String.required(),
    }
}

/// Like Debezium, this recognizes an extension's type by its name, in any schema.
fn map_extension(name: &str) -> Option<TypeMapping> {
    let geometry = |doc| {
        let fields = ConnectType::of_fields([
            ("wkb", ConnectType::Bytes.required()),
            ("srid", ConnectType::Int32.optional()),
        ]);
        let schema = fields.named(&format!("io.debezium.data.geometry.{doc}"));
        schema.with_doc(doc)
    };
    let vector = |element, items: ConnectType, logical_name| {
        let schema = ConnectType::Array(Box::new(items.required())).named(logical_name);
        (FieldType::Vector(Box::new(element)), schema)
    };
    Some(match name {
        "citext" | "isbn" => map_as_text(),
        "ltree" => (
            FieldType::Text,
            ConnectType::String.named("io.debezium.data.Ltree"),
        ),
        "hstore" => (
            FieldType::Hstore,
            ConnectType::String.named("io.debezium.data.Json"),
        ),
        // Debezium makes this type optional even in a NOT NULL column.
        "geometry" => (FieldType::Geometry, geometry("Geometry").into_optional()),
        "geography" => (FieldType::Geometry, geometry("Geography")),
        "vector" => vector(
            FieldType::Double,
            ConnectType::Double,
            "io.debezium.data.DoubleVector",
        ),
        "halfvec" => vector(
            FieldType::Float,
            ConnectType::Float,
            "io.debezium.data.FloatVector",
        ),
        _ => return None,
    })
}

/// Whether Debezium's array of a supported type can hold NULL, or `None` if it has no such array.
fn element_presence(element_name: &str) -> Option<ValuePresence> {
    match strip_schema(element_name) {
        "money" | "name" | "interval" | "bit" | "varbit" | "xml" | "point" => None,
        "tsvector" | "isbn" | "vector" | "halfvec" => Some(ValuePresence::Required),
        _ => Some(ValuePresence::Optional),
    }
}

fn map_array(
    element_name: &str,
    (element, mut items): TypeMapping,
    presence: ValuePresence,
) -> TypeMapping {
    items.is_optional = presence != ValuePresence::Required;
    let delimiters: &[u8] = match element_name {
        "pg_catalog.box" => b";",
        // PostGIS declares a colon. Neither character occurs in a geometry's text.
        _ if element == FieldType::Geometry => b":,",
        _ => b",",
    };
    let placeholder = match element_name {
        _ if matches!(element, FieldType::TextBytes(_)) => Some(ArrayPlaceholder::Element),
        "pg_catalog.int4" | "pg_catalog.int8" => Some(ArrayPlaceholder::Numbers),
        _ if element == FieldType::Date => Some(ArrayPlaceholder::Numbers),
        "pg_catalog.uuid" => Some(ArrayPlaceholder::Uuid),
        _ => matches!(element, FieldType::Text | FieldType::Bytea(_))
            .then_some(ArrayPlaceholder::Element),
    };
    let array = ArrayType {
        element,
        presence,
        delimiters,
        placeholder,
    };
    (
        FieldType::Array(Box::new(array)),
        ConnectType::Array(Box::new(items)).required(),
    )
}
