//! Reads the subject from a label, for the rows and documents that have nothing else.
//!
//! The forms are those of release 0.4.0. A label has a subject only if it has a single reading.

use super::{KINDS, LabelForm, ReportSubject, SubjectClass, shorten_types, unquote};

impl ReportSubject {
    /// The subject of a label such as `the grants on table public.t`.
    pub(in crate::store::reports) fn from_old_label(label: &str) -> Option<Self> {
        let label = unquote(label);
        let aspect = label.strip_prefix("the ");
        let aspect = aspect.and_then(|rest| rest.split_once(" on "));
        let owned = label.strip_prefix("the owner of ");
        let about = owned.or(aspect.map(|(_, object)| object));
        let subject = Self::read_object(about.unwrap_or(label.as_str()))?;
        let is_aspect = about.is_some();
        (!label.ends_with(" and others")).then_some(Self {
            is_aspect,
            ..subject
        })
    }

    fn new(class: SubjectClass, kind: &str, [schema, name]: [&str; 2], part: Option<&str>) -> Self {
        Self {
            class,
            kind: kind.to_owned(),
            schema: schema.to_owned(),
            name: name.to_owned(),
            part: part.map(str::to_owned),
            is_aspect: false,
        }
    }

    fn read_object(label: &str) -> Option<Self> {
        use SubjectClass::{Object, Other, Routine, Schema};
        if let Some(objects) = label.strip_prefix("future ") {
            let (part, schema) = objects.split_once(" in schema ")?;
            return Some(Self::new(Schema, "future", [schema, ""], Some(part)));
        } else if label.starts_with("default privileges ") {
            return None;
        }
        let kinds = KINDS
            .iter()
            .flat_map(|(form, all)| all.split(',').map(move |one| (*form, one)));
        let readings = kinds.filter_map(|(form, kind)| {
            Some((form, kind, label.strip_prefix(kind)?.strip_prefix(' ')?))
        });
        let (form, kind, rest) = readings.max_by_key(|(_, kind, _)| kind.len())?;
        let split = |name: &str, part: Option<&str>, class: SubjectClass| {
            let (schema, name) = name
                .split_once('.')
                .filter(|(_, name)| !name.is_empty() && !name.contains('.'))?;
            Some(Self::new(class, kind, [schema, name], part))
        };
        if let Some((part, whole)) = rest.split_once(" of ")
            && let Some(whole) = Self::read_object(whole).filter(|one| one.class == Object)
        {
            return Some(Self::new(
                Object,
                kind,
                [&whole.schema, &whole.name],
                Some(part),
            ));
        }
        match form {
            LabelForm::Schema => Some(Self::new(Schema, kind, [rest, ""], None)),
            LabelForm::Qualified => split(rest, None, Object),
            LabelForm::Routine => match rest.split_once('(') {
                Some((name, types)) => split(
                    name,
                    Some(&shorten_types(types.strip_suffix(')')?)),
                    Routine,
                ),
                None => split(rest, None, Routine),
            },
            LabelForm::Column => {
                let (table, column) = rest.rsplit_once('.')?;
                split(table, Some(column), Object)
            }
            LabelForm::Part => {
                let rest = rest.replace(" ON DOMAIN ", " on ").replace(" ON ", " on ");
                let (part, table) = rest.split_once(" on ")?;
                split(table, Some(part), Object).filter(|_| !table.contains(" on "))
            }
            LabelForm::Other => Some(Self::new(Other, kind, ["", rest], None)),
        }
    }
}
