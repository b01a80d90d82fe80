//! Decides which of the publisher's scheduled jobs can move, and to which job of the subscriber.

use walbraid_schemas::sql::quote::identifier;

use crate::command::cutover::obstacle::{CutoverObstacle, describe_refusal};
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::extensions::jobs::{JobTable, ScheduledJob};

const GRANT_HINT: &str = "On both servers, give that role BYPASSRLS, USAGE on schema cron and \
    UPDATE (active) on cron.job. Or move the jobs yourself, and accept this.";

pub(super) struct JobMove {
    pub(super) source: ScheduledJob,
    /// The ID of the subscriber's equal job, once it has one.
    pub(super) target: Option<i64>,
}

#[derive(Default)]
pub(super) struct JobPlan {
    pub(super) moves: Vec<JobMove>,
    pub(super) obstacles: Vec<CutoverObstacle>,
}

impl JobPlan {
    /// `limit` says why the subscriber does not replace the whole database, if it does not.
    pub(super) fn decide(
        source: &JobTable,
        target: Option<&JobTable>,
        limit: Option<&str>,
    ) -> Self {
        let mut plan = Self::default();
        if !source.is_readable {
            let text = format!("walbraid's role cannot read all of pg_cron's table. {GRANT_HINT}");
            plan.refuse("", text);
        }
        for job in target.iter().flat_map(|one| one.list_doubled(source)) {
            plan.refuse("doubled", describe_refusal(job.describe_doubled()));
        }
        for job in source
            .jobs
            .iter()
            .filter(|one| one.definition.is_for_this_database)
        {
            let problem = match (limit, target) {
                (Some(limit), _) => Some(format!("{limit}. Move it yourself if it belongs there.")),
                (_, None) => Some("the subscriber lacks pg_cron. Create it there.".to_owned()),
                (_, Some(target)) if source.is_switchable && target.is_switchable => {
                    plan.add_move(job, target).err()
                }
                _ => Some(format!(
                    "walbraid's role may not switch it on and off. {GRANT_HINT}"
                )),
            };
            if let Some(problem) = problem {
                let id = job.id.to_string();
                let text = format!("pg_cron job {id} stays on the publisher, because {problem}");
                plan.refuse(&id, text);
            }
        }
        plan
    }

    fn refuse(&mut self, name: &str, text: String) {
        self.obstacles
            .push(CutoverObstacle::new(ObstacleKind::Job, name, text));
    }

    /// The error is the cause and the remedy.
    fn add_move(&mut self, job: &ScheduledJob, target: &JobTable) -> Result<(), String> {
        let wanted = &job.definition;
        // Jobs without a name can be equal, and each needs its own counterpart.
        let is_free = |one: &&ScheduledJob| self.moves.iter().all(|to| to.target != Some(one.id));
        let equal = target
            .jobs
            .iter()
            .filter(is_free)
            .find(|one| one.definition == *wanted);
        let namesake = target.jobs.iter().find(|ScheduledJob { definition, .. }| {
            wanted.name.is_some()
                && definition.name == wanted.name
                && definition.role == wanted.role
        });
        match namesake {
            _ if !target.is_running => {
                return Err("pg_cron starts no jobs on the subscriber. Turn it on.".to_owned());
            }
            _ if !job.has_other_port && equal.is_some_and(|one| one.has_other_port) => {
                return Err(
                    "its copy on the subscriber has another server's port. Correct \
                    cron.job.nodeport there."
                        .to_owned(),
                );
            }
            _ if equal.is_some() => {}
            // An earlier cutover has moved it, and it has been changed since.
            Some(other) if other.is_active && !job.is_active => return Ok(()),
            Some(other) if other.is_active || !other.definition.is_for_this_database => {
                return Err(format!(
                    "the subscriber's job {} has its name. Rename one.",
                    other.id
                ));
            }
            _ if job.is_remote || !target.usable_roles.contains(&wanted.role) => {
                return Err(format!(
                    "walbraid cannot create it on the subscriber as role {}. Create it there as an \
                     inactive job, as `walbraid help extensions scheduled-jobs` shows.",
                    identifier(&wanted.role)
                ));
            }
            _ => {}
        }
        self.moves.push(JobMove {
            source: job.clone(),
            target: equal.map(|one| one.id),
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::extensions::jobs::JobDefinition;

    /// Each job is "ROLE NAME COMMAND STATE".
    fn parse_jobs(text: &str) -> JobTable {
        let parse = |(id, text): (i64, &str)| {
            let words = Vec::from_iter(text.split(' '));
            ScheduledJob {
                id,
                definition: JobDefinition {
                    role: words[0].to_owned(),
                    name: (words[1] != "-").then(|| words[1].to_owned()),
                    schedule: "@daily".to_owned(),
                    command: words[2].to_owned(),
                    is_for_this_database: words[3] != "elsewhere",
                },
                is_active: words[3] == "on",
                is_remote: words[3] == "remote",
                has_other_port: words[3] == "cloned",
            }
        };
        JobTable {
            jobs: (1..).zip(text.split_terminator(", ")).map(parse).collect(),
            is_readable: true,
            is_switchable: true,
            is_running: true,
            usable_roles: vec!["app".to_owned()],
        }
    }

    #[test]
    fn a_job_moves_only_as_its_own_role_and_replaces_no_running_job() {
        for (source, target, targets, refused) in [
            ("app a x on", "", &[None][..], ""),
            ("app a x on", "app a x off", &[Some(1)], ""),
            ("app a x on", "app a x on", &[Some(1)], "doubled"),
            ("app a x off", "app a x on", &[Some(1)], ""),
            ("app a x on", "app a y off", &[None], ""),
            ("app a x on", "app a y on", &[], "1"),
            ("app a x off", "app a y on", &[], ""),
            ("app a x on", "app a x elsewhere", &[], "1"),
            (
                "app - x on, app - x on",
                "app - x off",
                &[Some(1), None],
                "",
            ),
            ("root a x on", "root a y off", &[], "1"),
            ("root a x on", "root a x off", &[Some(1)], ""),
            ("app a x on", "app a x cloned", &[], "1"),
            ("app a x remote", "", &[], "1"),
            ("app a x elsewhere", "", &[], ""),
        ] {
            let plan = JobPlan::decide(&parse_jobs(source), Some(&parse_jobs(target)), None);
            let found = Vec::from_iter(plan.moves.iter().map(|one| one.target));
            let names = String::from_iter(plan.obstacles.into_iter().map(|one| one.name));
            assert_eq!(
                (&found[..], &*names),
                (targets, refused),
                "{source} | {target}"
            );
        }
    }

    #[test]
    fn no_job_moves_without_the_privileges_the_extension_or_the_whole_database() {
        let jobs = parse_jobs("app a x on");
        let empty = parse_jobs("");
        let hidden = JobTable::default();
        for (source, target, limit) in [
            (&hidden, Some(&empty), None),
            (&jobs, Some(&hidden), None),
            (&jobs, None, None),
            (&jobs, Some(&empty), Some("one tenant moves")),
        ] {
            let plan = JobPlan::decide(source, target, limit);
            assert_eq!((plan.moves.len(), plan.obstacles.len()), (0, 1));
        }
    }
}
