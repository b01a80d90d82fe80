//! Plans a command's changes to privileges, row-level security and comments.
//!
//! Restrictions come first. PostgreSQL only warns of a revocation that does nothing, so the caller
//! reads the holders again and plans the restrictions once more, which must then find nothing.
//!
//! Only the publisher's differences are repeated, so the subscriber's own grants stay. An object
//! that the command created keeps no privilege that a role of the publisher lacks there.

mod holder;
mod privileges;

use std::collections::BTreeSet;

use walbraid_schemas::ddl::{
    AccessChange, AccessRules, ChangeSubject, ObjectPart, PublicationMove,
};
use walbraid_schemas::sql::quote::{identifier, literal};
use walbraid_schemas::{Stop, StopKind};

pub(super) use self::holder::DEFAULT_PRIVILEGES;
pub use self::holder::{AccessHolder, AccessHolders, HolderName};
use super::{CommandPlan, CommandPlanner, CommandStep, ObjectLabel, StepFailure, is_carried};
use crate::builder::CatalogAddress;
use crate::name::former_name;
use crate::object::CatalogObject;

/// A step that takes access away.
#[derive(Debug)]
pub struct RestrictionStep {
    /// The statement. Its failure is ignored, because the next plan shows it.
    pub step: CommandStep,
    /// Without it, a role would read more than on the publisher.
    pub hides_rows: bool,
}

/// Plans the access rules and comments of one schema change.
#[derive(Debug)]
pub struct AccessPlanner<'a> {
    command: &'a CommandPlanner<'a>,
    entries: Vec<&'a AccessChange>,
    /// The holders as they were before the command.
    before: AccessHolders,
}

/// One entry's rules, with their holder on the subscriber.
struct HeldRules<'a> {
    subject: &'a ChangeSubject,
    name: HolderName,
    label: ObjectLabel,
    holder: &'a AccessHolder,
    now: &'a AccessRules,
    /// `None` if the subscriber has had none of the rules.
    former: Option<&'a AccessRules>,
    is_created: bool,
}

impl<'a> AccessPlanner<'a> {
    /// A planner that knows of no holder yet.
    pub fn new(command: &'a CommandPlanner<'a>) -> Self {
        let entries = command.change.list_access().iter();
        let entries = entries.filter(|one| is_carried(&one.subject));
        Self {
            command,
            entries: entries.collect(),
            before: AccessHolders::new(),
        }
    }

    /// Sets the holders that existed before the command.
    pub fn set_before(&mut self, before: AccessHolders) {
        self.before = before;
    }

    /// The holders to look for, under their present and former names.
    pub fn list_names(&self) -> BTreeSet<HolderName> {
        let mut names = BTreeSet::from_iter(self.list_code().map(|one| HolderName::new(one, None)));
        for entry in &self.entries {
            let rules = entry.rules.iter().map(|one| one.part.as_ref());
            let parts = rules.chain(entry.comments.iter().map(|one| one.part.as_ref()));
            names.extend((parts.chain([None])).map(|part| HolderName::new(&entry.subject, part)));
        }
        for subject in self.command.subjects() {
            let current = names.iter().filter(|one| {
                (&one.kind, &one.schema, &one.name)
                    == (&subject.kind, &subject.schema, &subject.name)
            });
            let former = Vec::from_iter(current.filter_map(|one| name_formerly(subject, one)));
            names.extend(former);
        }
        names
    }

    fn list_code(&self) -> impl Iterator<Item = &'a ChangeSubject> + use<'a> {
        let is_code = |kind: &str| matches!(kind, "VIEW" | "MATERIALIZED VIEW" | "ROUTINE");
        (self.command.subjects()).filter(move |one| is_code(&one.kind))
    }

    /// The views and routines that the command has left different from the publisher's, each with
    /// its label and address. `is_refused` says whether the object with this label was only
    /// reported.
    pub fn find_stale(
        &self,
        holders: &AccessHolders,
        is_refused: impl Fn(&str) -> bool,
    ) -> Vec<(ObjectLabel, CatalogAddress)> {
        let mut stale = Vec::new();
        for subject in self.list_code() {
            let name = HolderName::new(subject, None);
            let label = ObjectLabel::from(subject);
            let former = name_formerly(subject, &name).and_then(|one| holders.get(&one));
            let Some(holder) = former.or(holders.get(&name)) else {
                continue;
            };
            let whole = subject.objects.iter().find(|one| one.parent.is_none());
            let described = whole.and_then(|one| {
                let names = (one.kind.as_str(), one.schema.as_str(), one.name.as_str());
                CatalogObject::from_row(names, one.facts.clone(), one.notes.clone())
            });
            let was_so = (self.before.values()).any(|one| {
                one.address == holder.address && one.runs_as_owner && !self.changes_owner(subject)
            });
            // Only the subscriber's own objects still use a function that could not be dropped.
            if subject.is_dropped() && subject.kind == "ROUTINE" && !holder.runs_as_owner {
                continue;
            }
            if is_refused(&label.text)
                || described.is_some_and(|one| is_refused(&one.id.to_string()))
                || has_other_privileges(subject, holder) && !was_so
            {
                stale.push((label, holder.address));
            }
        }
        stale
    }

    fn changes_owner(&self, subject: &ChangeSubject) -> bool {
        let entries = self
            .entries
            .iter()
            .filter(|one| one.subject.is_same(subject));
        let mut rules = entries.flat_map(|one| &one.rules);
        rules.any(|one| (one.former.as_ref()).is_some_and(|former| former.owner != one.now.owner))
    }

    fn is_created(&self, address: CatalogAddress) -> bool {
        self.before.values().all(|one| one.address != address)
    }

    /// Whether the subject enters the stream, although the subscriber may have had it before.
    fn enters(&self, subject: &ChangeSubject) -> bool {
        self.command.subjects().any(|one| {
            one.is_same(subject) && (one.is_new || one.moves == Some(PublicationMove::Joins))
        })
    }

    fn list_rules<'b>(&'b self, holders: &'b AccessHolders) -> Vec<HeldRules<'b>> {
        let mut all = Vec::new();
        for AccessChange { subject, rules, .. } in &self.entries {
            for one in rules {
                let name = HolderName::new(subject, one.part.as_ref());
                let Some(holder) = holders.get(&name) else {
                    continue;
                };
                let is_created = self.is_created(holder.address);
                let is_first = is_created || self.enters(subject);
                all.push(HeldRules {
                    subject,
                    name,
                    label: label_part(subject, one.part.as_ref()),
                    holder,
                    now: &one.now,
                    former: one.former.as_ref().filter(|_| !is_first),
                    is_created,
                });
            }
        }
        all
    }

    /// The steps that take access away. Fails if the apply role could then not write a table.
    pub fn plan_restrictions(&self, holders: &AccessHolders) -> Result<Vec<RestrictionStep>, Stop> {
        let mut steps = Vec::new();
        for rules in self.list_rules(holders) {
            let (holder, label) = (rules.holder, &rules.label);
            let mut push = |sql: String| {
                let step = CommandStep::new(label.clone(), sql, StepFailure::Ignore);
                let hides_rows = true;
                steps.push(RestrictionStep { step, hides_rows });
            };
            for (is_on, is_present, action) in rules.list_security_changes() {
                if is_on && holder.filters_apply_role {
                    return Err(self.refuse_row_security(label));
                } else if is_on && !is_present {
                    push(format!("ALTER TABLE {} {action}", holder.identity));
                }
            }
            // The new owner was refused, and the former one would keep reading every row.
            let former_owner = rules.former.map(|one| &one.owner);
            if former_owner == Some(&holder.owner)
                && ![&rules.now.owner, &self.command.rules.role].contains(&&holder.owner)
                && matches!(&*holder.keyword, "TABLE" | "VIEW" | "MATERIALIZED VIEW")
            {
                let table = &holder.identity;
                push(format!("ALTER TABLE {table} OWNER TO CURRENT_USER"));
            }
            steps.extend(self.plan_revocations(&rules));
        }
        Ok(steps)
    }

    fn refuse_row_security(&self, label: &ObjectLabel) -> Stop {
        let message = format!("row-level security on {label} would apply to the apply role");
        let role = identifier(&self.command.rules.role);
        Stop::new(StopKind::SubscriberShape, message)
            .detail("The role could then not write the table's rows.")
            .hint(format!(
                "On the subscriber, run `ALTER ROLE {role} BYPASSRLS`."
            ))
    }

    /// The steps that give access, and the comments.
    pub fn plan_rest(&self, holders: &AccessHolders) -> CommandPlan {
        let mut plan = CommandPlan::default();
        for rules in self.list_rules(holders) {
            for (is_on, is_present, action) in rules.list_security_changes() {
                if !is_on && is_present {
                    let sql = format!("ALTER TABLE {} {action}", rules.holder.identity);
                    let step = CommandStep::new(rules.label.clone(), sql, StepFailure::Report);
                    plan.steps.push(step);
                }
            }
            self.plan_grants(&rules, &mut plan);
            self.plan_default_grants(&rules, &mut plan);
            if rules.now.withheld != rules.former.map_or(&[][..], |one| &one.withheld) {
                let reason = "its owner's own privileges changed, and the apply role may need them";
                plan.report(rules.label, reason.to_owned());
            }
        }
        for entry in &self.entries {
            let subject = &entry.subject;
            if holders.contains_key(&HolderName::new(subject, None)) {
                self.plan_comments(entry, holders, &mut plan);
            } else if subject.kind == DEFAULT_PRIVILEGES {
                let reason = "the subscriber lacks their role or schema".to_owned();
                plan.report(subject, reason);
            }
        }
        plan
    }

    fn plan_comments(&self, entry: &AccessChange, holders: &AccessHolders, plan: &mut CommandPlan) {
        let subject = &entry.subject;
        // An extension brings its own comment, which depends on its version.
        let is_installed = subject.kind == "EXTENSION" && self.command.subjects().next().is_some();
        for comment in entry.comments.iter().filter(|_| !is_installed) {
            let label = label_part(subject, comment.part.as_ref()).to_aspect("the comment on");
            let Some(holder) = holders.get(&HolderName::new(subject, comment.part.as_ref())) else {
                if comment.is_changed && comment.text.is_some() {
                    let reason = "the subscriber lacks that object".to_owned();
                    plan.report(label, reason);
                }
                continue;
            };
            let is_due =
                comment.is_changed || self.is_created(holder.address) || self.enters(subject);
            if is_due && holder.comment != comment.text {
                let text = comment.text.as_deref().map_or("NULL".to_owned(), literal);
                let sql = format!(
                    "COMMENT ON {} {} IS {text}",
                    holder.keyword, holder.identity
                );
                let step = CommandStep::new(label, sql, StepFailure::Report);
                plan.steps.push(step);
            }
        }
    }
}

impl HeldRules<'_> {
    /// For each setting of row-level security that the publisher changed: its new value, its value
    /// on the subscriber, and the action of ALTER TABLE.
    fn list_security_changes(&self) -> Vec<(bool, bool, String)> {
        let read = |one: &AccessRules| [one.has_row_security, one.forces_row_security];
        let (now, former) = (read(self.now), self.former.map(read).unwrap_or_default());
        let present = [
            self.holder.has_row_security,
            self.holder.forces_row_security,
        ];
        let verbs = [["DISABLE", "ENABLE"], ["NO FORCE", "FORCE"]];
        let changed = (0..2).filter(|at| now[*at] != former[*at]);
        let describe = |at: usize| {
            let verb = verbs[at][usize::from(now[at])];
            (now[at], present[at], format!("{verb} ROW LEVEL SECURITY"))
        };
        changed.map(describe).collect()
    }
}

/// Whether a view or routine would read with privileges that it may not have on the publisher.
fn has_other_privileges(subject: &ChangeSubject, holder: &AccessHolder) -> bool {
    holder.runs_as_owner && holder.owner != subject.owner && !subject.is_superuser
}

/// The name that a holder in this subject had before the command, if that was another one.
fn name_formerly(subject: &ChangeSubject, holder: &HolderName) -> Option<HolderName> {
    let former = former_name(subject)?;
    Some(HolderName {
        schema: former.schema,
        name: former.name,
        ..holder.clone()
    })
}

fn label_part(subject: &ChangeSubject, part: Option<&ObjectPart>) -> ObjectLabel {
    let (kind, name) = part
        .map(|one| (one.kind.as_str(), one.name.as_str()))
        .unzip();
    ObjectLabel::of_part(subject, kind.unwrap_or_default(), name)
}
