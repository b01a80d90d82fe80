//! Builds a description from catalog rows, which refer to each other by OID.

use std::collections::{BTreeSet, HashMap};

use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind, PrivilegeGrant};
use crate::plan::grants::REVOKED_FROM_OWNER;

/// The OID of a system catalog, the OID of an object in it, and a column number or 0.
pub type CatalogAddress = (u32, u32, i32);

/// Bounds a chain of internal dependencies, such as array type, row type, table, extension.
const OWNERS_MAX: usize = 8;

/// Collects the objects of one server. Objects must be added before what refers to them.
#[derive(Debug, Default)]
pub struct SchemaBuilder {
    objects: Vec<CatalogObject>,
    places: HashMap<CatalogAddress, usize>,
    parents: Vec<(usize, CatalogAddress)>,
    /// For an object that is not described, the one that it is an implementation detail of.
    owners: HashMap<CatalogAddress, CatalogAddress>,
    dependencies: Vec<(CatalogAddress, CatalogAddress, bool)>,
    mentions: Vec<(CatalogAddress, CatalogAddress)>,
}

impl SchemaBuilder {
    /// Adds an object, which may be part of another.
    pub fn add_object(
        &mut self,
        address: CatalogAddress,
        parent: Option<CatalogAddress>,
        mut object: CatalogObject,
    ) {
        object.grants = object.initial_grants();
        if object.notes.contains_key("partitioned") {
            (object.notes).insert("oid".to_owned(), address.1.to_string());
        }
        let place = self.objects.len();
        self.objects.push(object);
        self.places.insert(address, place);
        self.parents.extend(parent.map(|parent| (place, parent)));
    }

    /// Sets the comment of an object.
    pub fn set_comment(&mut self, address: CatalogAddress, comment: &str) {
        let Some(&place) = self.places.get(&address) else {
            return;
        };
        let object = &mut self.objects[place];
        // An extension brings its own comment, which changes with its version.
        if object.kind() != ObjectKind::Extension {
            object
                .facts
                .insert("comment".to_owned(), comment.to_owned());
        }
    }

    /// Replaces the initial privileges of an object.
    pub fn set_grants(
        &mut self,
        address: CatalogAddress,
        grants: impl Iterator<Item = PrivilegeGrant>,
    ) {
        if let Some(&place) = self.places.get(&address) {
            let object = &mut self.objects[place];
            let owner = object.owner().to_owned();
            object.grants = grants.filter(|grant| grant.grantee != owner).collect();
        }
    }

    /// Sets the privileges, separated by commas, that an object's owner has given up.
    pub fn set_owner_revocations(&mut self, address: CatalogAddress, privileges: &str) {
        if let Some(&place) = self.places.get(&address) {
            let facts = &mut self.objects[place].facts;
            facts.insert(REVOKED_FROM_OWNER.to_owned(), privileges.to_owned());
        }
    }

    /// Adds a row of `pg_depend`, whose `deptype` is `kind`.
    pub fn add_dependency(&mut self, from: CatalogAddress, to: CatalogAddress, kind: u8) {
        match kind {
            b'i' | b'e' => drop(self.owners.insert(from, to)),
            b'n' | b'a' | b'P' => self.dependencies.push((from, to, kind == b'a')),
            _ => {}
        }
    }

    /// Records that the text of a routine names an object.
    pub fn add_mention(&mut self, routine: CatalogAddress, object: CatalogAddress) {
        self.mentions.push((routine, object));
    }

    fn resolve(&self, mut address: CatalogAddress) -> Option<usize> {
        for _ in 0..OWNERS_MAX {
            let whole = (address.0, address.1, 0);
            if let Some(place) = self
                .places
                .get(&address)
                .or_else(|| self.places.get(&whole))
            {
                return Some(*place);
            }
            address = *self.owners.get(&whole)?;
        }
        None
    }

    /// PostgreSQL records that an expression uses a cast's function, but not the cast. A cast
    /// without a function may be used by any expression that uses its types.
    fn link_casts(&mut self) {
        use ObjectKind::{Column, Composite, Enum, Extension, Other, Routine, Sequence, Table};
        let mut casts = Vec::new();
        for cast in (self.objects.iter()).filter(|one| one.notes.contains_key("cast")) {
            let mut signs: BTreeSet<ObjectId> = cast.needs.clone();
            if signs.iter().any(|id| id.kind == Routine) {
                signs.retain(|id| id.kind == Routine);
            }
            casts.extend((!signs.is_empty()).then(|| (cast.id.clone(), signs)));
        }
        for object in &mut self.objects {
            let has_expressions = match object.kind() {
                Column => object.fact("generated").is_some(),
                Routine => object.notes.contains_key("parsed body"),
                Composite | Enum | Extension | Other | Sequence | Table => false,
                _ => true,
            };
            for (cast, signs) in casts.iter().filter(|_| has_expressions) {
                if signs.is_subset(&object.needs) {
                    object.needs.insert(cast.clone());
                }
            }
        }
    }

    /// Links the objects, and returns them.
    pub fn finish(mut self) -> CatalogSchema {
        let mut orphans = vec![false; self.objects.len()];
        for (place, parent) in std::mem::take(&mut self.parents) {
            match self.places.get(&parent).filter(|parent| !orphans[**parent]) {
                Some(&parent) => {
                    let id = self.objects[parent].id.clone();
                    self.objects[place].needs.insert(id.clone());
                    self.objects[place].parent = Some(id);
                }
                // Its table belongs to an extension.
                None => orphans[place] = true,
            }
        }
        for (from, to, is_automatic) in std::mem::take(&mut self.dependencies) {
            let Some((from, to)) = self.resolve(from).zip(self.resolve(to)) else {
                continue;
            };
            let is_owned_by = is_automatic && self.objects[from].kind() == ObjectKind::Sequence;
            if from != to && !is_owned_by && !orphans[to] {
                let id = self.objects[to].id.clone();
                self.objects[from].needs.insert(id);
            }
        }
        for (from, to) in std::mem::take(&mut self.mentions) {
            if let Some((from, to)) = self.resolve(from).zip(self.resolve(to)) {
                let id = self.objects[to].id.clone();
                self.objects[from].mentions.insert(id);
            }
        }
        self.link_casts();
        let schemas = self
            .objects
            .iter()
            .filter(|one| one.kind() == ObjectKind::Schema);
        let schemas: HashMap<String, ObjectId> = schemas
            .map(|one| (one.schema.clone(), one.id.clone()))
            .collect();
        let described = self.objects.into_iter().zip(orphans);
        let objects = described
            .filter(|(_, is_orphan)| !is_orphan)
            .map(|(mut object, _)| {
                // PostgreSQL records no dependency on some built-in schemas.
                if object.parent.is_none() && object.kind() != ObjectKind::Schema {
                    object.needs.extend(schemas.get(&object.schema).cloned());
                }
                (object.id.clone(), object)
            });
        CatalogSchema {
            objects: objects.collect(),
        }
    }
}
