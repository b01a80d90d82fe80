//! How the values of a column are compared if its types differ.
//!
//! The publisher's value is converted as replication converts it: by the output function of one
//! type and the input function of the other. A cast from or to text could be a user's function.
//! A value that loses something in that conversion is a difference, whatever the subscriber holds.

use tokio_postgres::Row;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_subscriber::inspect::{Narrowing, ValueType};

/// A column's type below all domains, including those of an array's elements.
pub(super) struct ColumnType<'a> {
    /// The SQL name of the scalar or element type, without and with its modifier.
    pub(super) base: &'a str,
    pub(super) exact: &'a str,
    pub(super) is_array: bool,
    pub(super) is_builtin: bool,
    /// The `typname`, OID and modifier of the scalar or element type.
    name: &'a str,
    oid: u32,
    modifier: i32,
    /// Its input function, and whether that takes the OID and the modifier.
    input: &'a str,
    takes_modifier: bool,
    is_number: bool,
    /// It is an enum, or has arrays in an array. No input function reads it alone.
    is_opaque: bool,
}

/// The modifier of `varchar` and `bpchar` includes the size of a length header.
const HEADER: i32 = 4;

const FIRST_USER_OID: u32 = 16_384;

impl<'a> ColumnType<'a> {
    /// Reads a row of the plan's catalog query.
    pub(super) fn of(row: &'a Row) -> Self {
        Self {
            base: row.get("base"),
            exact: row.get("exact"),
            is_array: row.get("is_array"),
            is_builtin: row.get("builtin"),
            name: row.get("typname"),
            oid: row.get("base_oid"),
            modifier: row.get("modifier"),
            input: row.get("input"),
            takes_modifier: row.get("takes_modifier"),
            is_number: row.get("is_number"),
            is_opaque: row.get("is_opaque"),
        }
    }

    /// Whether equal values of both types have the same text.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.is_array == other.is_array
            && (self.exact == other.exact || self.is_integer() && other.is_integer())
    }

    /// Like [`Self::is_like`], but a user-defined type may be in a schema that is mapped.
    pub(super) fn is_like_mapped(&self, other: &Self, map: &SchemaMap) -> bool {
        let is_namesake = self.oid.min(other.oid) >= FIRST_USER_OID
            && (self.name, self.modifier, self.is_array)
                == (other.name, other.modifier, other.is_array);
        self.is_like(other) || is_namesake && !map.is_empty()
    }

    pub(super) fn is_integer(&self) -> bool {
        ["smallint", "integer", "bigint"].contains(&self.base)
    }

    fn has_no_zone(&self) -> bool {
        self.is_builtin && ["date", "timestamp"].contains(&self.name)
    }

    /// How `target` can change values of this type. User-defined types need no such check, because
    /// they are compared without a conversion.
    pub(super) fn narrowing(&self, target: &Self) -> Option<Narrowing> {
        Narrowing::between(&self.value_type(), &target.value_type())
    }

    fn value_type(&self) -> ValueType {
        let scalar = || ValueType::builtin(self.name, self.modifier);
        match (self.is_builtin, self.is_array) {
            (false, _) => ValueType::Other,
            (true, false) => scalar(),
            (true, true) => ValueType::Array(Box::new(scalar())),
        }
    }

    /// The value of this type that `text` stands for.
    fn read(&self, text: &str, modifier: i32) -> String {
        let (input, oid) = (self.input, self.oid);
        match (self.is_array, self.takes_modifier) {
            (true, _) => format!("array_in(textout({text}), {oid}, {modifier})"),
            (false, true) => format!("{input}(textout({text}), {oid}, {modifier})"),
            (false, false) => format!("{input}(textout({text}))"),
        }
    }
}

/// The value's text as replication sends it, which a cast to text does not always give.
pub(super) fn output(value: &str) -> String {
    format!("(CASE WHEN num_nulls({value}) = 0 THEN concat({value}) COLLATE \"C\" END)")
}

/// The expression with which the subscriber reads the publisher's text in `column`. A value of
/// another type stays text, because [`values`] converts it.
pub(super) fn reread(
    column: &str,
    [source, target]: [&ColumnType<'_>; 2],
    map: &SchemaMap,
) -> String {
    let is_alike = source.is_like_mapped(target, map);
    if source.is_builtin && (is_alike || source.has_no_zone()) {
        let brackets = if source.is_array { "[]" } else { "" };
        format!("{column}::{}{brackets}", source.base)
    } else if is_alike && !target.is_opaque {
        output(&target.read(column, -1))
    } else {
        column.to_owned()
    }
}

/// For each server, an expression that prints alike if the subscriber has the converted value.
/// `zone` is the time zone in which the consumer reads values that have none.
pub(super) fn values(
    column: &str,
    [source, target]: [&ColumnType<'_>; 2],
    may_narrow: bool,
    zone: &str,
) -> [String; 2] {
    let text = output(column);
    if source.is_like(target) {
        return [column.to_owned(), column.to_owned()];
    }
    if !target.is_builtin {
        return [text.clone(), text];
    }
    if target.name == "timestamptz" && source.has_no_zone() && source.is_array == target.is_array {
        let to = if may_narrow {
            target.exact
        } else {
            target.base
        };
        let zoned = |value: &str| format!("({value}::timestamp AT TIME ZONE {zone})::{to}");
        let elements =
            |e| format!("ROW(array_dims({column}), ARRAY(SELECT {e} FROM unnest({column}) e))");
        return match target.is_array {
            true => [zoned("e"), "e".to_owned()].map(elements),
            false => [zoned(column), column.to_owned()],
        };
    }
    // The modifier pads the elements of these arrays. Elsewhere it can only round or refuse.
    let is_padded = target.is_array && ["numeric", "bpchar"].contains(&target.name);
    let modifier = if may_narrow || is_padded {
        target.modifier
    } else {
        -1
    };
    let cut = match modifier {
        HEADER.. => format!("left({text}, {})", modifier - HEADER),
        _ => text.clone(),
    };
    let converted = [target.read(&text, modifier), column.to_owned()];
    match target.name {
        _ if target.is_array => converted.map(|value| output(&value)),
        "numeric" => converted.map(|value| format!("trim_scale({value})")),
        "bpchar" => [cut, text].map(|value| format!("rtrim({value}, ' ')")),
        "varchar" => [cut, text],
        // The publisher's number may be out of the range of `real`.
        "float4" if source.is_number && !may_narrow => {
            [(); 2].map(|()| format!("float8in(textout({text}))"))
        }
        _ => converted.map(|value| output(&value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe((exact, oid): (&str, u32)) -> ColumnType<'_> {
        ColumnType {
            base: exact,
            exact,
            is_array: false,
            is_builtin: oid < FIRST_USER_OID,
            name: exact.rsplit('.').next().unwrap_or(exact),
            oid,
            modifier: -1,
            input: "",
            takes_modifier: false,
            is_number: false,
            is_opaque: false,
        }
    }

    #[test]
    fn only_a_user_defined_type_is_like_its_namesake_and_only_under_a_map() {
        let user = FIRST_USER_OID;
        for (source, target, expected) in [
            (("public.mood", user), ("billing.mood", user + 1), true),
            (("public.mood", user), ("public.state", user), false),
            (("public.date", user), ("date", 1082), false),
            (("date", 1082), ("date", 1082), true),
        ] {
            let is_like = |map: &SchemaMap| describe(source).is_like_mapped(&describe(target), map);
            let map = SchemaMap::parse(&["public=billing"]).unwrap();
            assert_eq!(is_like(&map), expected, "{source:?} {target:?}");
            assert_eq!(is_like(&SchemaMap::default()), source == target);
        }
    }
}
