//! Keeps a comparison and its plan to the stream's part of a subscriber with mapped streams.
//!
//! Invariant: an object that only the subscriber has is compared, and so can be dropped, only in a
//! schema to which no other stream can write. Without any mapped stream, nothing here applies.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_catalog::{
    CatalogObject, CatalogSchema, MigrationPlan, ObjectId, ObjectKind, StepAction,
};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::schema_maps;

use crate::config::Config;
use crate::servers::session::Session;

/// The schemas in `$1` that hold more than extensions.
const OCCUPIED_SCHEMAS: &str = "
SELECT nspname::text FROM pg_namespace n WHERE nspname::text = ANY ($1) AND EXISTS (
    SELECT FROM pg_depend d
    WHERE (refclassid, refobjid) = (n.tableoid, n.oid) AND deptype = 'n'
      AND classid <> 'pg_extension'::regclass AND NOT EXISTS (
          SELECT FROM pg_depend
          WHERE (classid, objid) = (d.classid, d.objid) AND deptype IN ('e', 'i')))";

const COMMON_OBJECT_REMEDY: &str =
    "It belongs to the whole database, so others may use it. Change it on the subscriber yourself.";

const USED_OBJECT_REMEDY: &str = "Another stream uses the subscriber's object of that name. Give \
    its schema an entry in \"subscriber.schemas\" or rename it on one publisher, before you set \
    the stream up. If a change suits all streams, make it on the subscriber yourself.";

pub(super) const SHARED_OWNER_REMEDY: &str = "Another stream uses it, and could lose access if \
    its owner changed. Accept the difference in \"ddl.accepted_drift\" and with \
    `cutover --accept`, or give its schema an entry in \"subscriber.schemas\" before setup.";

/// Whose objects a schema of the subscriber holds.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) enum SchemaHolder {
    ThisStream,
    /// This stream's and perhaps others'. So are the objects without a schema.
    Several,
    /// Another stream's or the subscriber's own.
    Others,
}

/// The schema maps of the subscriber's streams.
#[derive(Debug, Default)]
pub(super) struct SubscriberSharing {
    own_map: SchemaMap,
    other_maps: Vec<SchemaMap>,
    /// The targets of the other streams, each with its stream.
    foreign_targets: BTreeMap<String, String>,
    /// Every database begins with schema `public`. A mapped stream does not claim an empty one.
    is_public_unused: bool,
}

/// The objects that no statement changes on a subscriber with mapped streams.
pub(super) struct CommonObjects {
    /// Those that both servers have, and that a database has only once.
    global: BTreeSet<ObjectId>,
    /// Those that other streams use in an unmapped schema, and that the publisher defines in
    /// another way, with their parts.
    colliding: BTreeSet<ObjectId>,
    /// Those that other streams use, and their schemas. Only their owners must stay.
    shared: BTreeSet<ObjectId>,
}

/// Those of the publisher's schemas that hold more than extensions.
pub(super) async fn list_occupied(
    publisher: &Session,
    schemas: &[&str],
) -> Result<Vec<String>, Stop> {
    if schemas.is_empty() {
        return Ok(Vec::new());
    }
    let rows = publisher.fetch_all(OCCUPIED_SCHEMAS, &[&schemas]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

impl SubscriberSharing {
    pub(super) async fn read(
        config: &Config,
        publisher: &Session,
        subscriber: &Session,
    ) -> Result<Self, Stop> {
        let mut sharing = Self {
            own_map: config.schema_map().clone(),
            ..Self::default()
        };
        if !sharing.own_map.is_empty() {
            sharing.is_public_unused = list_occupied(publisher, &["public"]).await?.is_empty();
        }
        for other in schema_maps::list(subscriber).await? {
            if other.stream != config.stream {
                sharing.add_stream(&other.stream, other.map);
            }
        }
        Ok(sharing)
    }

    fn add_stream(&mut self, stream: &str, map: SchemaMap) {
        let targets = map.pairs().map(|(_, target)| target.to_owned());
        (self.foreign_targets).extend(targets.map(|target| (target, stream.to_owned())));
        self.other_maps.push(map);
    }

    /// Whether this stream or another one is mapped.
    pub(super) fn has_maps(&self) -> bool {
        !self.own_map.is_empty() || !self.foreign_targets.is_empty()
    }

    pub(super) fn has_other_streams(&self) -> bool {
        !self.other_maps.is_empty()
    }

    /// The facts besides [`Self::find_holder`] that a comparison depends on.
    pub(super) fn summarize(&self) -> [bool; 2] {
        [self.has_maps(), self.other_maps.is_empty()]
    }

    /// The names that an unmapped schema of the publisher cannot have on the subscriber.
    pub(super) fn list_taken_names(&self) -> Vec<&str> {
        let own = self.own_map.pairs().map(|(_, target)| target);
        let targets = own.chain(self.foreign_targets.keys().map(String::as_str));
        Vec::from_iter(targets.filter(|name| self.own_map.find_target(name).is_none()))
    }

    /// `is_on_publisher` tells whether a schema of the publisher has this name after translation.
    pub(super) fn find_holder(&self, schema: &str, is_on_publisher: bool) -> SchemaHolder {
        let is_unused = !is_on_publisher || schema == "public" && self.is_public_unused;
        let may_write = |map: &SchemaMap| map.to_publisher(schema).is_some();
        if !self.has_maps() || self.own_map.find_source(schema).is_some() {
            SchemaHolder::ThisStream
        } else if schema.is_empty() {
            SchemaHolder::Several
        } else if is_unused || self.foreign_targets.contains_key(schema) {
            SchemaHolder::Others
        } else if self.other_maps.iter().any(may_write) {
            SchemaHolder::Several
        } else {
            SchemaHolder::ThisStream
        }
    }

    /// Call it before the descriptions are restricted. An extension keeps its schema. Whether it is
    /// compared depends on the target of that schema, or on the database if others hold the schema.
    pub(super) fn place_extensions(&self, source: &mut CatalogSchema) {
        let objects = source.objects.values_mut();
        for extension in objects.filter(|one| one.id.kind == ObjectKind::Extension) {
            if let Some(target) = self.own_map.find_target(&extension.schema) {
                target.clone_into(&mut extension.schema);
            } else if self.find_holder(&extension.schema, true) == SchemaHolder::Others {
                extension.schema.clear();
            }
        }
    }

    /// The objects in unmapped schemas on which other streams' targets or the `replicated` tables
    /// of other streams depend, with their schemas. Call it before the description is restricted.
    pub(super) fn list_used(
        &self,
        target: &CatalogSchema,
        replicated: &BTreeSet<&TableName>,
    ) -> BTreeSet<ObjectId> {
        let mut used = BTreeSet::new();
        if !self.has_maps() {
            return used;
        }
        let find_table = |one: &CatalogObject| target.find_whole(&one.id)?.table_name();
        let mut pending = Vec::from_iter(target.objects.values().filter(|one| {
            self.foreign_targets.contains_key(&one.schema)
                || find_table(one).is_some_and(|table| replicated.contains(&table))
        }));
        let parts = target.parts();
        while let Some(user) = pending.pop() {
            // In a mapped routine, the name of a source means that stream's own schema.
            let mut maps = self.other_maps.iter();
            let map = maps.find(|map| map.find_source(&user.schema).is_some());
            let mut named = Vec::from_iter(user.mentions.iter().filter_map(|id| target.get(id)));
            named.retain(|one| map.is_none_or(|map| map.find_target(&one.schema).is_none()));
            let recorded = user.needs.iter().filter_map(|id| target.get(id));
            for needed in recorded.chain(named) {
                let is_helper = needed.id.kind != ObjectKind::Schema
                    && find_table(needed).is_none()
                    && needed.fact("owned by").is_none()
                    && self.own_map.find_source(&needed.schema).is_none();
                if is_helper && used.insert(needed.id.clone()) {
                    let schemas = needed
                        .needs
                        .iter()
                        .filter(|id| id.kind == ObjectKind::Schema);
                    if needed.id.kind != ObjectKind::Extension {
                        used.extend(schemas.cloned());
                    }
                    pending.push(needed);
                    pending.extend(parts.get(&needed.id).into_iter().flatten());
                }
            }
        }
        used
    }

    /// `used` is the result of [`Self::list_used`].
    pub(super) fn list_common(
        &self,
        source: &CatalogSchema,
        target: &CatalogSchema,
        used: &BTreeSet<ObjectId>,
    ) -> CommonObjects {
        let mut colliding = BTreeSet::new();
        for (one, other) in [(source, target), (target, source)] {
            for object in one.objects.values() {
                let whole = object.parent.as_ref().unwrap_or(&object.id);
                if used.contains(whole)
                    && !matches!(whole.kind, ObjectKind::Extension | ObjectKind::Schema)
                    && !(other.get(&object.id)).is_some_and(|other| other.is_defined_as(object))
                {
                    colliding.extend([whole.clone(), object.id.clone()]);
                }
            }
        }
        let others = target.of_kind(ObjectKind::Other);
        let common = (target.of_kind(ObjectKind::Extension))
            .chain(others.filter(|one| one.schema.is_empty()))
            .filter(|_| self.has_maps());
        let global = common.map(|one| one.id.clone()).collect();
        let shared = used.clone();
        CommonObjects {
            global,
            colliding,
            shared,
        }
    }

    /// Removes from the restricted descriptions what is not the stream's. `published` are the
    /// publisher's schemas. Returns a phrase for each object that may be the stream's after all.
    pub(super) fn omit_others(
        &self,
        published: &BTreeSet<String>,
        source: &mut CatalogSchema,
        target: &mut CatalogSchema,
    ) -> Result<Vec<(String, ObjectId)>, Stop> {
        if !self.has_maps() {
            return Ok(Vec::new());
        }
        self.omit_foreign_schemas(source, target)?;
        let find_holder =
            |one: &CatalogObject| self.find_holder(&one.schema, published.contains(&one.schema));
        let (mut omitted, mut unattributed) = (BTreeSet::new(), Vec::new());
        for object in target.objects.values() {
            let whole = target.find_whole(&object.id).unwrap_or(object);
            if source.get(&whole.id).is_some() {
                continue;
            }
            let is_extension = whole.id.kind == ObjectKind::Extension;
            let is_own_partition =
                (target.ancestors(&whole.id)).any(|table| source.get(&table.id).is_some());
            match find_holder(whole) {
                SchemaHolder::ThisStream if !is_extension => continue,
                SchemaHolder::Several if is_own_partition => continue,
                SchemaHolder::Several if !is_extension && !whole.schema.is_empty() => {
                    let text = format!(
                        "the objects that only the subscriber has in schema {}, which other \
                         streams can write to",
                        whole.schema
                    );
                    unattributed.extend(object.parent.is_none().then(|| (text, whole.id.clone())));
                }
                _ => {}
            }
            omitted.insert(object.id.clone());
        }
        target.objects.retain(|id, _| !omitted.contains(id));
        for old in target.objects.values_mut() {
            // Another stream's publisher may be the origin of a further grant.
            if matches!(
                old.id.kind,
                ObjectKind::Schema | ObjectKind::DefaultPrivileges
            ) && !self.other_maps.is_empty()
                && find_holder(old) == SchemaHolder::Several
                && let Some(new) = source.get(&old.id)
            {
                old.grants.retain(|grant| {
                    new.grants.contains(grant)
                        || grant.grantee == "PUBLIC" && grant.privilege == new.note("public")
                });
            }
        }
        Ok(unattributed)
    }

    /// Omits the schemas that are others', although an extension needs them. Fails if the stream
    /// needs more than extensions and their casts in another stream's target.
    fn omit_foreign_schemas(
        &self,
        source: &mut CatalogSchema,
        target: &mut CatalogSchema,
    ) -> Result<(), Stop> {
        let mut schemas = Vec::new();
        for object in source.objects.values() {
            if object.id.kind == ObjectKind::Schema {
                let holder = self.find_holder(&object.schema, true);
                schemas.extend((holder == SchemaHolder::Others).then(|| object.id.clone()));
            } else if let Some(stream) = self.foreign_targets.get(&object.schema)
                && !object.notes.contains_key("cast")
            {
                return Err(schema_maps::describe_foreign_target(&object.schema, stream));
            }
        }
        for id in &schemas {
            source.objects.remove(id);
            target.objects.remove(id);
        }
        Ok(())
    }
}

impl CommonObjects {
    /// Replaces their steps by a remedy.
    pub(super) fn withhold(&self, plan: &mut MigrationPlan) {
        for (objects, remedy) in [
            (&self.global, COMMON_OBJECT_REMEDY),
            (&self.colliding, USED_OBJECT_REMEDY),
        ] {
            let withheld = (plan.steps).extract_if(.., |step| objects.contains(&step.object));
            for id in BTreeSet::from_iter(withheld.map(|step| step.object)) {
                plan.left.push((id, remedy.to_owned()));
            }
        }
        let withheld = plan.steps.extract_if(.., |step| {
            matches!(&step.action, StepAction::Alter(fact) if fact == "owner")
                && self.keeps_owner(&step.object)
        });
        for step in withheld {
            plan.left
                .push((step.object, SHARED_OWNER_REMEDY.to_owned()));
        }
    }

    pub(super) fn keeps_owner(&self, id: &ObjectId) -> bool {
        self.shared.contains(id)
    }

    /// Fails if new objects would use another stream's object instead of the publisher's.
    pub(super) fn refuse_collision(&self, source: &CatalogSchema) -> Result<(), Stop> {
        let mut needs = source
            .objects
            .values()
            .flat_map(CatalogObject::list_required);
        let Some(id) = needs.find(|id| self.colliding.contains(id)) else {
            return Ok(());
        };
        let message = format!("the subscriber has {id} with another definition");
        Err(Stop::new(StopKind::SubscriberShape, message).hint(USED_OBJECT_REMEDY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(own: &[&str], other: Option<&[&str]>) -> SubscriberSharing {
        let mut sharing = SubscriberSharing {
            own_map: SchemaMap::parse(own).unwrap(),
            is_public_unused: own == ["app=billing"],
            ..SubscriberSharing::default()
        };
        if let Some(entries) = other {
            sharing.add_stream("other", SchemaMap::parse(entries).unwrap());
        }
        sharing
    }

    fn describe(objects: &[(ObjectKind, &str, &str)]) -> CatalogSchema {
        let mut described = CatalogSchema::default();
        for &(kind, schema, name) in objects {
            let object = CatalogObject::new(ObjectId::new(kind, name), schema);
            described.objects.insert(object.id.clone(), object);
        }
        described
    }

    #[test]
    fn a_schema_is_the_streams_only_if_no_other_stream_can_write_to_it() {
        use SchemaHolder::{Others, Several, ThisStream};
        let (billing, shop): (&[&str], &[&str]) = (&["public=billing"], &["public=shop"]);
        for (sharing, schema, is_on_publisher, expected) in [
            (share(&[], Some(&[])), "analysts", false, ThisStream),
            (share(billing, None), "billing", false, ThisStream),
            (share(billing, None), "public", false, Others),
            (share(&["app=billing"], None), "public", true, Others),
            (share(billing, None), "analysts", false, Others),
            (share(billing, None), "audit", true, ThisStream),
            (share(billing, Some(shop)), "audit", true, Several),
            (share(billing, Some(shop)), "shop", true, Others),
            (share(billing, Some(shop)), "", true, Several),
            (share(&[], Some(shop)), "public", true, ThisStream),
            (share(&[], Some(shop)), "shop", true, Others),
            (share(&["a=b", "b=a"], Some(shop)), "a", true, ThisStream),
        ] {
            let found = sharing.find_holder(schema, is_on_publisher);
            assert_eq!(found, expected, "{schema} in {sharing:?}");
        }
    }

    #[test]
    fn an_object_that_another_stream_uses_is_not_replaced() {
        use ObjectKind::{Routine, View};
        let function = ObjectId::new(Routine, "priv.tax()");
        let build = |schema: &str, body: &str| {
            let mut all = describe(&[(Routine, "priv", "priv.tax()"), (View, schema, "v")]);
            for object in all.objects.values_mut() {
                if object.id == function {
                    (object.facts).insert("definition".to_owned(), body.to_owned());
                } else {
                    object.needs.insert(function.clone());
                }
            }
            all
        };
        let sharing = share(&["public=billing"], Some(&["public=shop"]));
        for (user, body, collides) in [
            ("shop", "other", true),
            ("shop", "same", false),
            ("billing", "other", false),
        ] {
            let (source, target) = (build("billing", "same"), build(user, body));
            let used = sharing.list_used(&target, &BTreeSet::new());
            let common = sharing.list_common(&source, &target, &used);
            let mut plan = MigrationPlan::new(&source, &target, true);
            common.withhold(&mut plan);
            let is_replaced = plan.steps.iter().any(|step| step.object == function);
            assert_eq!(is_replaced, user == "billing", "{user} {body}");
            assert_eq!(common.refuse_collision(&source).is_err(), collides);
        }
    }

    #[test]
    fn a_name_in_another_streams_routine_is_a_use() {
        let sharing = share(&["app=billing"], Some(&["public=shop"]));
        for (mentioned, expected) in [
            ("priv.rate()", vec!["priv.rate()"]),
            (
                "priv.tax(integer)",
                vec!["priv.rate()", "priv.tax(integer)"],
            ),
            ("public.rate()", vec![]),
            ("billing.rate()", vec![]),
        ] {
            let mut target = CatalogSchema::default();
            for (schema, name, callee) in [
                ("shop", "shop.total()", Some(mentioned)),
                ("priv", "priv.tax(integer)", Some("priv.rate()")),
                ("priv", "priv.rate()", None),
                ("public", "public.rate()", None),
                ("billing", "billing.rate()", None),
            ] {
                let id = ObjectId::new(ObjectKind::Routine, name);
                let mut routine = CatalogObject::new(id.clone(), schema);
                routine
                    .mentions
                    .extend(callee.map(|name| ObjectId::new(id.kind, name)));
                target.objects.insert(id, routine);
            }
            let used = sharing.list_used(&target, &BTreeSet::new());
            let used = Vec::from_iter(used.iter().map(|id| id.name.as_str()));
            assert_eq!(used, expected, "{mentioned}");
        }
    }

    #[test]
    fn only_the_streams_own_extra_objects_can_be_dropped() {
        use ObjectKind::{Extension, Other, View};
        let sharing = share(&["public=billing"], Some(&["public=shop"]));
        let published = BTreeSet::from(["billing", "audit"].map(str::to_owned));
        let mut target = describe(&[
            (View, "billing", "billing.v"),
            (View, "public", "public.v"),
            (View, "shop", "shop.v"),
            (View, "audit", "audit.v"),
            (Extension, "billing", "citext"),
            (Other, "", "SERVER s"),
        ]);
        let listed = sharing.omit_others(&published, &mut describe(&[]), &mut target);
        let listed = Vec::from_iter(listed.unwrap().into_iter().map(|(_, id)| id.name));
        assert_eq!(listed, ["audit.v"]);
        assert_eq!(target, describe(&[(View, "billing", "billing.v")]));

        let mut intruder = describe(&[(View, "shop", "shop.v")]);
        let refused = sharing.omit_others(&published, &mut intruder, &mut target);
        assert!(refused.unwrap_err().message.contains("shop"));
    }
}
