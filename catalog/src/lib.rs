//! Describes the objects of a PostgreSQL database, compares two descriptions, and plans the
//! statements that turn one into the other. The crate does no I/O.
//!
//! The publisher's description is the *source*, and the subscriber's the *target*. Objects match
//! by kind and name, because OIDs mean nothing across servers.

mod builder;
mod column_order;
mod command;
mod constants;
mod creation;
mod deferred;
mod difference;
mod local;
mod name;
mod object;
mod owners;
mod piece;
mod plan;
mod query;
mod scope;
mod spelling;
#[cfg(test)]
mod tests;
mod translation;

pub use builder::{CatalogAddress, SchemaBuilder};
pub use command::{AccessHolder, AccessHolders, AccessPlanner, HolderName, ObjectLabel};
pub use command::{
    CommandPlan, CommandPlanner, CommandStep, StepFailure, SubscriberRules, TRUST_HINT,
    label_subject, omit_tables,
};
pub use constants::{ConstantType, parse_labels, replace_constants};
pub use creation::{CreationBatch, TableCreation};
pub use deferred::{DeferredStatement, IndexBuild};
pub use difference::{DifferenceKind, SchemaDifference, compare};
pub use local::LocalRules;
pub use name::former_name;
pub use object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind, PrivilegeGrant};
pub use owners::{OwnerRules, OwnerSubstitutions, UnassignableRole};
pub use piece::select_piece;
pub use plan::{CopyNeed, MigrationPlan, MigrationStep, StepAction, StepTiming};
pub use query::{listed_objects, listed_parts, objects_without_queries, pair_values};
pub use scope::SharedFacts;
pub use scope::{ReplicatedTable, SchemaScope};
pub use spelling::find_respellings;
pub use translation::{NOT_EVALUATED, SchemaTranslator, TranslationDoubt};
