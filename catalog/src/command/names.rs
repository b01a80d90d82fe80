//! The drops and renames of a command. They need no description of the subscriber.

use walbraid_schemas::Stop;
use walbraid_schemas::ddl::{ChangeSubject, ObjectDrop, ObjectRename, PublicationMove};
use walbraid_schemas::sql::quote::{identifier, literal, qualified};

use super::admission::{has_row_code, occupied};
use super::{CommandPlan, CommandPlanner, CommandStep, ObjectLabel, StepFailure, reference};
use crate::name::former_name;

/// Kinds that the apply role drops and renames for any owner. A policy may be a substitute.
const STRUCTURE: [&str; 17] = [
    "ATTRIBUTE",
    "COLLATION",
    "COLUMN",
    "CONSTRAINT",
    "DEFAULT",
    "DOMAIN",
    "INDEX",
    "POLICY",
    "PRIMARY KEY",
    "SCHEMA",
    "SEQUENCE",
    "STATISTICS",
    "TABLE",
    "TRIGGER",
    "TYPE",
    "UNIQUE",
    "VALUE",
];

impl CommandPlanner<'_> {
    /// The drops, never with CASCADE, and then the renames.
    pub fn plan_names(&self) -> CommandPlan {
        let (mut drops, mut renames) = (Vec::new(), Vec::new());
        for subject in self.subjects() {
            for one in &subject.drops {
                drops.push((one.is_implied, self.plan_drop(subject, one)));
            }
            for one in &subject.renames {
                // A sequence moves with the table that owns it.
                let is_implied = one.is_implied || one.kind == "SEQUENCE";
                renames.push((is_implied, self.plan_rename(subject, one)));
            }
        }
        drops.sort_by_key(|(is_implied, step)| *is_implied && step.table.is_some());
        renames.sort_by_key(|(is_implied, _)| *is_implied);
        let (mut steps, retyping) = self.plan_untyping();
        let (adoptions, guards) = self.plan_adoptions();
        steps.extend(adoptions);
        steps.extend(drops.into_iter().chain(renames).map(|(_, step)| step));
        steps.extend(retyping);
        CommandPlan {
            guards,
            steps,
            ..CommandPlan::default()
        }
    }

    /// An untrusted owner changes only its own views and routines. It first gets those that belong
    /// to the apply role, as after a restore without owners. Also returns the guards that keep a
    /// rename from passing for done because the subscriber has another object of the new name.
    fn plan_adoptions(&self) -> (Vec<CommandStep>, Vec<(String, Stop)>) {
        let (mut steps, mut guards) = (Vec::new(), Vec::new());
        for subject in self.subjects() {
            if has_row_code(subject) || subject.is_new || subject.is_needed || self.trusts(subject)
            {
                continue;
            }
            // The arguments of a dropped routine are only in its identity.
            let identity = subject.drops.iter().find_map(|one| one.identity.clone());
            let present = reference(subject, &subject.schema, &subject.name);
            let former = former_name(subject).map(|one| reference(subject, &one.schema, &one.name));
            let select_owner = |name: &str| match subject.kind.as_str() {
                "ROUTINE" => format!(
                    "SELECT FROM pg_proc WHERE oid = to_regprocedure({}) \
                     AND pg_get_userbyid(proowner)",
                    literal(name)
                ),
                _ => format!(
                    "SELECT FROM pg_class WHERE oid = to_regclass({}) \
                     AND pg_get_userbyid(relowner)",
                    literal(name)
                ),
            };
            if former.is_some() {
                let select = format!("{} <> {}", select_owner(&present), literal(&subject.owner));
                guards.push((select, occupied(subject, "belongs to another role")));
            }
            let name = (identity.filter(|_| subject.is_dropped()).or(former)).unwrap_or(present);
            let (kind, owner) = (&subject.kind, identifier(&subject.owner));
            let sql = format!("ALTER {kind} {name} OWNER TO {owner}");
            let mut step = CommandStep::new(subject, sql, StepFailure::Ignore);
            step.condition = Some(format!("{} = current_user", select_owner(&name)));
            steps.push(step);
        }
        (steps, guards)
    }

    /// A typed table leaves its type while that changes, so no statement needs CASCADE. Returns the
    /// steps before and after the drops and renames. The planner binds a described table again.
    fn plan_untyping(&self) -> (Vec<CommandStep>, Vec<CommandStep>) {
        let (mut before, mut after) = (Vec::new(), Vec::new());
        if !self.subjects().any(|one| one.kind == "TYPE") {
            return (before, after);
        }
        for table in self.subjects().filter(|one| !one.is_new) {
            let alter = |action: &str| {
                let name = qualified(&table.schema, &table.name);
                let sql = format!("ALTER TABLE {name} {action}");
                CommandStep::new(table, sql, StepFailure::Ignore)
            };
            // The captures of 0.3.0 to 0.7.0 have stored the fact as a note.
            let is_described = (table.objects.iter())
                .any(|one| one.facts.contains_key("of type") || one.notes.contains_key("+of type"));
            if is_described || table.of_type.is_some() {
                before.push(alter("NOT OF"));
            }
            after.extend((table.of_type.iter()).map(|name| alter(&format!("OF {name}"))));
        }
        (before, after)
    }

    fn plan_drop(&self, subject: &ChangeSubject, dropped: &ObjectDrop) -> CommandStep {
        let whole = reference(subject, &subject.schema, &subject.name);
        let (kind, owning) = (dropped.kind.as_str(), subject.kind.as_str());
        let part = dropped.part.as_deref();
        let sql = match (kind, part.map(identifier), &dropped.identity) {
            ("DEFAULT", Some(part), _) => format!("ALTER TABLE {whole} ALTER {part} DROP DEFAULT"),
            ("POLICY", Some(part), _) => format!("DROP POLICY IF EXISTS {part} ON {whole}"),
            (_, _, Some(identity)) => format!("DROP {kind} IF EXISTS {identity}"),
            (_, None, _) => format!("DROP {kind} IF EXISTS {whole}"),
            ("INDEX", Some(part), _) => {
                format!("DROP INDEX {}.{part}", identifier(&subject.schema))
            }
            ("TRIGGER", Some(part), _) => format!("DROP TRIGGER IF EXISTS {part} ON {whole}"),
            (_, Some(part), _) => format!("ALTER {owning} {whole} DROP {kind} IF EXISTS {part}"),
        };
        let holds_rows = matches!(kind, "TABLE" | "COLUMN" | "CONSTRAINT" | "ATTRIBUTE");
        let failure = match kind {
            _ if dropped.is_implied => StepFailure::Ignore,
            _ if holds_rows || kind == "POLICY" => StepFailure::StopIfPresent,
            _ => StepFailure::ReportIfPresent,
        };
        let mut step = CommandStep::new(ObjectLabel::of_part(subject, kind, part), sql, failure);
        step.is_drop = kind != "DEFAULT";
        step.table = holds_rows.then(|| subject.table_name());
        step.condition = part.and_then(|part| owns_part(subject, kind, part));
        let is_carried = part.is_some() || dropped.identity.is_none();
        step.role = self.acting_role(subject, is_carried && STRUCTURE.contains(&kind));
        // The capture knows the owner of a routine.
        if !is_carried && kind != "ROUTINE" {
            self.drop_as_owner(&mut step, subject);
        }
        step
    }

    fn plan_rename(&self, subject: &ChangeSubject, renamed: &ObjectRename) -> CommandStep {
        let whole = reference(subject, &subject.schema, &subject.name);
        let (kind, owning) = (renamed.kind.as_str(), subject.kind.as_str());
        let (from, to) = (identifier(&renamed.from), identifier(&renamed.to));
        let sql = match (kind, &renamed.schema) {
            (_, Some(schema)) => {
                let former = reference(subject, schema, &renamed.from);
                if renamed.from == renamed.to {
                    let schema = identifier(&subject.schema);
                    format!("ALTER {kind} {former} SET SCHEMA {schema}")
                } else {
                    format!("ALTER {kind} {former} RENAME TO {to}")
                }
            }
            ("VALUE", _) => {
                let (from, to) = (literal(&renamed.from), literal(&renamed.to));
                format!("ALTER TYPE {whole} RENAME VALUE {from} TO {to}")
            }
            ("INDEX", _) => {
                let index = qualified(&subject.schema, &renamed.from);
                format!("ALTER INDEX {index} RENAME TO {to}")
            }
            ("PRIMARY KEY" | "UNIQUE", _) => {
                format!("ALTER TABLE {whole} ADD CONSTRAINT {to} {kind} USING INDEX {from}")
            }
            ("TRIGGER" | "POLICY", _) => format!("ALTER {kind} {from} ON {whole} RENAME TO {to}"),
            _ => format!("ALTER {owning} {whole} RENAME {kind} {from} TO {to}"),
        };
        let is_structure = STRUCTURE.contains(&kind) && STRUCTURE.contains(&owning);
        let failure = match kind {
            // The constraint is created with its own index instead.
            "PRIMARY KEY" | "UNIQUE" => StepFailure::Ignore,
            _ if is_structure && !matches!(kind, "INDEX" | "TRIGGER") => StepFailure::StopIfPresent,
            _ => StepFailure::ReportIfPresent,
        };
        let part = renamed.schema.is_none().then_some(renamed.from.as_str());
        let mut step = CommandStep::new(ObjectLabel::of_part(subject, kind, part), sql, failure);
        let may_stay = renamed.from == renamed.to || self.has_joining_table();
        step.condition = match kind {
            "VALUE" => Some(format!(
                "SELECT FROM pg_enum WHERE enumtypid = to_regtype({}) AND enumlabel = {}",
                literal(&whole),
                literal(&renamed.from)
            )),
            // A table can stay in the former schema, with its sequences: one that is excluded, or a
            // joining table's namesake.
            "SEQUENCE" if may_stay => renamed.schema.as_ref().map(|schema| {
                format!(
                    "SELECT WHERE NOT EXISTS (SELECT FROM pg_depend \
                     WHERE classid = 'pg_class'::regclass AND objid = to_regclass({}) \
                     AND refclassid = classid AND deptype IN ('a', 'i'))",
                    literal(&qualified(schema, &renamed.from))
                )
            }),
            _ => owns_part(subject, kind, &renamed.from),
        };
        step.role = self.acting_role(subject, is_structure || kind == "INDEX");
        step
    }

    fn has_joining_table(&self) -> bool {
        self.subjects()
            .any(|one| one.moves == Some(PublicationMove::Joins))
    }

    /// The subscriber's namesake of a view, routine or rarer object may be someone else's.
    fn acting_role(&self, subject: &ChangeSubject, is_carried: bool) -> Option<String> {
        (!is_carried && !self.trusts(subject)).then(|| identifier(&subject.owner))
    }
}

/// The name of an index or of statistics does not say which table they belong to.
fn owns_part(subject: &ChangeSubject, kind: &str, part: &str) -> Option<String> {
    let [index, table] =
        [part, &subject.name].map(|name| literal(&qualified(&subject.schema, name)));
    match kind {
        "INDEX" => Some(format!(
            "SELECT FROM pg_index \
             WHERE (indexrelid, indrelid) = (to_regclass({index}), to_regclass({table}))"
        )),
        "STATISTICS" => Some(format!(
            "SELECT FROM pg_statistic_ext WHERE (stxname, stxrelid) = ({}, to_regclass({table}))",
            literal(part)
        )),
        _ => None,
    }
}
