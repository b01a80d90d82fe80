//! Lists what the comparison leaves out, so that no verdict passes over it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use walbraid_catalog::{ObjectId, ObjectKind};
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::OnPublisher;

use super::sharing::list_occupied;
use super::{SchemaComparer, SchemaComparison};
use crate::servers::table_sync::copy_targets::list;

/// The verdict of a comparison that found no difference, but left objects out.
pub const PARTLY_EQUAL: &str = "The compared objects are equal, but those above were not compared.";

/// The kind, name and schema of each object whose catalog or kind the description lacks, also kinds
/// of future versions. Publications, subscriptions and the parts of other objects do not count.
const UNKNOWN_OBJECTS: &str = "
SELECT DISTINCT concat(prefix, i.type), concat(i.identity), (parse_ident(i.schema))[1]
FROM (SELECT classid, objid, 0, '' FROM pg_depend
      WHERE objid >= 16384 AND CASE WHEN classid <> ALL ('{
            pg_am, pg_amop, pg_amproc, pg_attrdef, pg_cast, pg_class,
            pg_collation, pg_constraint, pg_conversion, pg_default_acl, pg_extension,
            pg_foreign_data_wrapper, pg_foreign_server, pg_namespace, pg_opclass, pg_operator,
            pg_opfamily, pg_policy, pg_proc, pg_rewrite, pg_statistic_ext, pg_trigger, pg_ts_config,
            pg_ts_dict, pg_ts_parser, pg_ts_template, pg_type}'::regclass[])
        THEN classid::regclass::text !~ '^\"?pg_(publication|subscription)' END
      UNION ALL SELECT tableoid, oid, 0, '' FROM pg_language WHERE oid >= 16384
      UNION ALL SELECT tableoid, oid, 0, '' FROM pg_class WHERE relkind::text !~ '[rpvmSfciIt]'
      UNION ALL SELECT tableoid, oid, 0, '' FROM pg_type
      WHERE oid >= 16384 AND typtype::text !~ '[bcderm]'
      UNION ALL SELECT tableoid, oid, 0, '' FROM pg_constraint WHERE contype::text !~ '[cfnptux]'
      UNION ALL SELECT classoid, objoid, objsubid, 'security label on ' FROM pg_seclabel
     ) o (class, oid, number, prefix), pg_identify_object(o.class, o.oid, o.number) i
WHERE NOT EXISTS (SELECT FROM pg_depend
                  WHERE (classid, objid) = (o.class, o.oid) AND deptype IN ('e', 'i'))
  AND NOT (i.type = 'event trigger' AND i.identity ~ '^\"?walbraid_')";

/// Something in the scope of the comparison that it does not cover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UncomparedObject {
    /// Its kind and name, for people.
    pub name: String,
    /// Whether only the publisher has an object of this name.
    pub is_missing: bool,
}

impl fmt::Display for UncomparedObject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "not compared: {}", self.name)?;
        if self.is_missing {
            write!(formatter, ", which the subscriber lacks")?;
        }
        Ok(())
    }
}

/// The differences that a comparison has tolerated.
#[derive(Default)]
pub(super) struct ComparisonRemarks {
    /// The tables whose columns are in another order.
    pub(super) reordered: Vec<ObjectId>,
    /// The objects that may have another owner on the subscriber, each after the publisher's.
    pub(super) accepted: Vec<(String, ObjectId)>,
    pub(super) unattributed: Vec<String>,
}

impl ComparisonRemarks {
    pub(super) fn add(&mut self, other: &Self) {
        self.reordered.extend_from_slice(&other.reordered);
        self.accepted.extend_from_slice(&other.accepted);
        self.unattributed.extend_from_slice(&other.unattributed);
    }

    fn describe(mut self) -> Vec<String> {
        let mut phrases = self.unattributed;
        let reordered = self.reordered.iter();
        phrases.extend(reordered.map(|table| format!("the different column order of {table}")));
        self.accepted.sort();
        for group in self.accepted.chunk_by(|one, other| one.0 == other.0) {
            let (owner, objects) = (&group[0].0, Vec::from_iter(group.iter().map(|one| &one.1)));
            let objects = list(&objects);
            phrases.push(format!(
                "the owner {owner}, which the subscriber's role cannot assign, of {objects}"
            ));
        }
        phrases
    }
}

impl SchemaComparer {
    /// The objects of either server that `comparison` leaves out.
    pub async fn list_uncompared(
        &self,
        comparison: &SchemaComparison,
    ) -> Result<Vec<UncomparedObject>, Stop> {
        let mut remarks = ComparisonRemarks {
            reordered: comparison.source.list_reordered_tables(&comparison.target),
            accepted: Vec::new(),
            unattributed: self.unattributed.iter().map(|one| one.0.clone()).collect(),
        };
        for (owner, objects) in &comparison.owners.accepted {
            (remarks.accepted).extend(objects.iter().map(|id| (owner.clone(), id.clone())));
        }
        let tables = comparison.source.of_kind(ObjectKind::Table);
        let schemas: BTreeSet<String> = tables.map(|table| table.schema.clone()).collect();
        self.list_remarks(remarks, &schemas).await
    }

    /// The remarks, and the objects of unknown kinds. `schemas` are those with a compared table.
    pub(super) async fn list_remarks(
        &self,
        remarks: ComparisonRemarks,
        schemas: &BTreeSet<String>,
    ) -> Result<Vec<UncomparedObject>, Stop> {
        let mut found = self.read_unknown(schemas).await?;
        let phrases = remarks.describe().into_iter();
        let phrases = phrases.chain(self.describe_displaced_schemas().await?);
        found.extend(phrases.map(|one| (one, false)));
        let describe = |(name, is_missing)| UncomparedObject { name, is_missing };
        Ok(found.into_iter().map(describe).collect())
    }

    /// A phrase for each published schema that has no place on the subscriber.
    async fn describe_displaced_schemas(&self) -> Result<Vec<String>, Stop> {
        let mut names = self.sharing.list_taken_names();
        names.retain(|name| self.published.covers_source(name));
        let occupied = list_occupied(&self.publisher, &names).await?;
        let describe = |name: String| {
            format!("the publisher's schema {name}, whose name a mapped schema has taken")
        };
        Ok(occupied.into_iter().map(describe).collect())
    }

    /// Each object of an unknown kind, and whether the subscriber lacks it. An object without a
    /// schema counts if any schema is published whole.
    async fn read_unknown(
        &self,
        schemas: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, bool>, Stop> {
        let whole = &self.scope.whole_schemas;
        let is_in_scope = |schema: Option<&str>| match schema {
            None => !whole.is_empty(),
            Some(schema) => whole.contains(schema) || schemas.contains(schema),
        };
        let describe = |kind: &str, id: &ObjectId| format!("{kind} {}", id.label());
        let (translator, mut found) = (self.read_translator().await?, BTreeMap::new());
        for row in self.publisher.fetch_all(UNKNOWN_OBJECTS, &[]).await? {
            let schema: Option<&str> = row.get(2);
            let schema = schema.map(|name| self.schema_map.rename_schema(name));
            let id = ObjectId::new(ObjectKind::Other, row.get::<_, &str>(1));
            if is_in_scope(schema.as_deref())
                && let Some(id) = translator.translate_id(OnPublisher::new(id))
            {
                found.insert(describe(row.get(0), &id), true);
            }
        }
        for row in self.subscriber.fetch_all(UNKNOWN_OBJECTS, &[]).await? {
            let id = ObjectId::new(ObjectKind::Other, row.get::<_, &str>(1));
            let (name, schema): (_, Option<&str>) = (describe(row.get(0), &id), row.get(2));
            let may_be_foreign = schema.is_none() && self.sharing.has_maps();
            if found.contains_key(&name) || is_in_scope(schema) && !may_be_foreign {
                found.insert(name, false);
            }
        }
        Ok(found)
    }
}
