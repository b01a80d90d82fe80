//! What release b9a24964 added to `walbraid_catalog`.

use walbraid_schemas as schemas;

const _: () = {
    use std::collections::BTreeMap;
    use std::collections::BTreeSet;
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::hash::Hash;
    use walbraid_catalog::{
        ALL_OBJECTS, CatalogAddress, CatalogObject, CatalogSchema, CommandPlan, CommandPlanner,
        CommandStep, CopyNeed, DifferenceKind, MigrationPlan, MigrationStep, ObjectId, ObjectKind,
        PrivilegeGrant, ReplicatedTable, SchemaBuilder, SchemaDifference, SchemaScope,
        SpellingProbe, StepFailure, StepTiming, SubscriberRules, compare, find_respellings,
        former_name, label_subject, listed_objects, omit_tables, pair_values,
    };
    aliases! { CatalogAddress = (u32, u32, i32); }
    calls! {
        compare(&CatalogSchema, &CatalogSchema) -> Vec<SchemaDifference>;
        find_respellings(&CatalogSchema, &CatalogSchema) -> Vec<SpellingProbe>;
        former_name(&schemas::ddl::ChangeSubject) -> Option<schemas::inventory::TableName>;
        label_subject(&schemas::ddl::ChangeSubject) -> String;
        listed_objects() -> String;
        omit_tables(&mut schemas::ddl::SchemaChange, fn(&schemas::inventory::TableName) -> bool)
            -> ();
        pair_values(&[Option<&str>]) -> BTreeMap<String, String>;
    }
    constants! { ALL_OBJECTS: &str; }
    readable! {
        CatalogObject; id: ObjectId, schema: String, parent: Option<ObjectId>,
            facts: BTreeMap<String, String>, notes: BTreeMap<String, String>,
            grants: BTreeSet<PrivilegeGrant>, needs: BTreeSet<ObjectId>
    }
    implements! { CatalogObject; Clone, Debug, Eq, PartialEq, Send, Sync }
    calls! {
        CatalogObject::from_row((&str, &str, &str), BTreeMap<String, String>, BTreeMap<String,
            String>) -> Option<CatalogObject>;
        CatalogObject::new(ObjectId, String) -> CatalogObject;
        CatalogObject::fact(&CatalogObject, &str) -> Option<&str>;
        CatalogObject::note(&CatalogObject, &str) -> &str;
        CatalogObject::table_name(&CatalogObject) -> Option<schemas::inventory::TableName>;
        CatalogObject::partition_parent(&CatalogObject) -> Option<ObjectId>;
    }
    readable! { CatalogSchema; objects: BTreeMap<ObjectId, CatalogObject> }
    implements! { CatalogSchema; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! { CatalogSchema::get(&CatalogSchema, &ObjectId) -> Option<&CatalogObject>; }
    opaque_calls! {
        CatalogSchema::ancestors(&CatalogSchema, &ObjectId)
            -> Iterator<Item = &'static CatalogObject>;
        CatalogSchema::of_kind(&CatalogSchema, ObjectKind)
            -> Iterator<Item = &'static CatalogObject>;
    }
    readable! {
        CommandPlan; guards: Vec<(String, schemas::Stop)>, steps: Vec<CommandStep>,
            reports: Vec<(String, String)>, uncompared_reports: Vec<(String, String)>,
            copies: BTreeSet<schemas::inventory::TableName>,
            created: BTreeSet<schemas::inventory::TableName>, has_more: bool
    }
    implements! { CommandPlan; Clone, Debug, Default, PartialEq, Send, Sync }
    implements! { CommandPlanner; Debug, Send, Sync }
    calls! {
        CommandPlanner::new(&schemas::ddl::SchemaChange, &SubscriberRules) -> CommandPlanner;
        CommandPlanner::related_tables(&CommandPlanner) -> Vec<String>;
        CommandPlanner::plan_objects(&CommandPlanner, CatalogSchema,
            &BTreeSet<schemas::inventory::TableName>) -> Result<CommandPlan, schemas::Stop>;
        CommandPlanner::plan_names(&CommandPlanner) -> CommandPlan;
    }
    readable! {
        CommandStep; object: String, statements: Vec<String>, on_empty_table: Option<String>,
            table: Option<schemas::inventory::TableName>, foreign_key: Option<String>,
            condition: Option<String>, role: Option<String>, failure: StepFailure
    }
    implements! { CommandStep; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        CopyNeed; NewTable(ObjectId), UnknownValues(ObjectId), UnlessNull(ObjectId, String); _
    }
    implements! { CopyNeed; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { DifferenceKind; Missing, Extra, Changed; _ }
    implements! { DifferenceKind; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    calls! { DifferenceKind::name(DifferenceKind) -> &'static str; }
    readable! {
        MigrationPlan; steps: Vec<MigrationStep>, left: Vec<(ObjectId, String)>,
            roles: BTreeSet<String>
    }
    implements! { MigrationPlan; Clone, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! { MigrationPlan::new(&CatalogSchema, &CatalogSchema, bool) -> MigrationPlan; }
    readable! {
        MigrationStep; object: ObjectId, sql: String, timing: StepTiming, copy: Option<CopyNeed>,
            on_empty_table: Option<String>
    }
    implements! { MigrationStep; Clone, Debug, Eq, PartialEq, Send, Sync }
    readable! { ObjectId; kind: ObjectKind, name: String }
    implements! {
        ObjectId; Clone, Debug, Display, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync
    }
    calls! {
        ObjectId::new(ObjectKind, String) -> ObjectId;
        ObjectId::label(&ObjectId) -> String;
    }
    enumerates! {
        ObjectKind; Schema, Extension, Other, Enum, Domain, DomainConstraint, Composite, Routine,
            Sequence, Table, Column, Default, Identity, Constraint, View, MaterializedView, Index,
            ForeignKey, Trigger, Rule, Policy, Statistics, DefaultPrivileges; _
    }
    implements! { ObjectKind; Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync }
    calls! {
        ObjectKind::name(ObjectKind) -> &'static str;
        ObjectKind::named(&str) -> Option<ObjectKind>;
    }
    readable! { PrivilegeGrant; grantee: String, privilege: String, is_grantable: bool }
    implements! { PrivilegeGrant; Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Send, Sync }
    calls! { PrivilegeGrant::new(String, String, bool) -> PrivilegeGrant; }
    readable! { ReplicatedTable; is_filtered: bool, unpublished_columns: Vec<String> }
    implements! { ReplicatedTable; Clone, Debug, Default, Send, Sync }
    implements! { SchemaBuilder; Debug, Default, Send, Sync }
    calls! {
        SchemaBuilder::add_object(&mut SchemaBuilder, CatalogAddress, Option<CatalogAddress>,
            CatalogObject) -> ();
        SchemaBuilder::set_comment(&mut SchemaBuilder, CatalogAddress, &str) -> ();
        SchemaBuilder::set_grants(&mut SchemaBuilder, CatalogAddress,
            std::vec::IntoIter<PrivilegeGrant>) -> ();
        SchemaBuilder::add_dependency(&mut SchemaBuilder, CatalogAddress, CatalogAddress, u8) -> ();
        SchemaBuilder::finish(SchemaBuilder) -> CatalogSchema;
    }
    readable! {
        SchemaDifference; object: ObjectId, kind: DifferenceKind, facts: Vec<(String,
            Option<String>, Option<String>)>, possible_renames: Vec<ObjectId>
    }
    implements! { SchemaDifference; Clone, Debug, Display, Eq, PartialEq, Send, Sync }
    readable! {
        SchemaScope; tables: BTreeMap<schemas::inventory::TableName, ReplicatedTable>,
            whole_schemas: BTreeSet<String>, excluded: BTreeSet<schemas::inventory::TableName>,
            reader: String, writers: BTreeSet<String>
    }
    implements! { SchemaScope; Clone, Debug, Default, Send, Sync }
    calls! { SchemaScope::restrict(&SchemaScope, &mut CatalogSchema, &mut CatalogSchema) -> (); }
    readable! { SpellingProbe; object: ObjectId, fact: &'static str, statements: [String; 2] }
    implements! { SpellingProbe; Clone, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { StepFailure; Stop, StopIfPresent, Report, ReportIfPresent, Ignore; _ }
    implements! { StepFailure; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    enumerates! { StepTiming; First, Early, Late, Cutover; _ }
    implements! { StepTiming; Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Send, Sync }
    readable! {
        SubscriberRules; major: u32, role: String, trusted_roles: Vec<String>, is_two_way: bool
    }
    implements! { SubscriberRules; Clone, Debug, Default, Send, Sync }
};
