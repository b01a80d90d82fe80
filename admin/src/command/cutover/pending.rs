//! Replaces the obstacles that the stream may remove by itself with a single one.
//!
//! Invariant: the verdict stays the same. Only obstacles that are not waived are replaced, and
//! their replacement cannot be waived.

use std::collections::BTreeSet;

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote;

use super::obstacle::CutoverObstacle;
use crate::config::Config;
use crate::operator::options::diagnosis::{ObstacleKind, ObstacleWaiver};
use crate::schema::ddl::pending::{PENDING_HINT, PendingProbe, PendingWork};
use crate::schema::schema_diff::SchemaComparison;
use crate::servers::session::Session;

const SEQUENCES_AND_VIEWS: &str = "
SELECT n.nspname::text, c.relname::text FROM pg_class c
JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('S', 'm')";

/// The names of the obstacles that are pending, by their kind.
#[derive(Default)]
struct PendingNames {
    differences: BTreeSet<String>,
    statements: BTreeSet<String>,
    indexes: BTreeSet<String>,
    tables: BTreeSet<String>,
    /// The subscriber's sequences and materialized views, if a schema change may create others.
    present: Option<BTreeSet<String>>,
}

impl PendingNames {
    async fn read(work: &PendingWork, subscriber: &Session) -> Result<Self, Stop> {
        let indexes = work.find_unfinished_indexes(subscriber).await?;
        let indexes = indexes.iter().map(|(index, _)| index);
        let mut names = Self {
            statements: work.list_statements().map(|id| id.to_string()).collect(),
            indexes: (indexes.map(|one| quote::readable(&one.schema, &one.name))).collect(),
            tables: work.tables.clone(),
            ..Self::default()
        };
        if work.has_schema_changes {
            let rows = subscriber.fetch_all(SEQUENCES_AND_VIEWS, &[]).await?;
            let present = (rows.iter()).map(|row| quote::readable(row.get(0), row.get(1)));
            names.present = Some(present.collect());
        }
        Ok(names)
    }

    fn covers(&self, obstacle: &CutoverObstacle) -> bool {
        let name = &obstacle.name;
        match obstacle.kind {
            ObstacleKind::Schema => self.differences.contains(name),
            ObstacleKind::Deferred => self.statements.contains(name),
            ObstacleKind::Index => self.indexes.contains(name),
            ObstacleKind::Mark => self.tables.contains(name),
            ObstacleKind::Sequence | ObstacleKind::MaterializedView => {
                (self.present.as_ref()).is_some_and(|present| !present.contains(name))
            }
            _ => false,
        }
    }

    /// The replacement follows only the writes, which are the first cause. Returns whether there is
    /// one.
    fn replace(
        &self,
        work: &PendingWork,
        accepted: &[ObstacleWaiver],
        found: &mut Vec<CutoverObstacle>,
    ) -> bool {
        let all = found.len();
        found.retain(|one| !self.covers(one) || one.is_waived(accepted));
        let replaced = all - found.len();
        if replaced > 0 {
            let text = format!("{}. {PENDING_HINT}", work.describe(replaced));
            let writes = (found.iter()).take_while(|one| one.kind == ObstacleKind::Writes);
            let place = writes.count();
            found.insert(place, CutoverObstacle::new(ObstacleKind::Pending, "", text));
        }
        replaced > 0
    }
}

/// `probe` was started before `found` was collected. Returns whether an obstacle now stands for
/// schema changes, so that other checks of the tables' definitions would only repeat it.
pub(super) async fn fold(
    config: &Config,
    probe: PendingProbe,
    sessions: (&Session, &Session),
    comparison: &SchemaComparison,
    accepted: &[ObstacleWaiver],
    found: &mut Vec<CutoverObstacle>,
) -> Result<bool, Stop> {
    use ObstacleKind::{Mark, MaterializedView, Schema, Sequence};
    if found.iter().all(|one| one.is_waived(accepted)) {
        return Ok(false);
    }
    let has_kind = |kind| found.iter().any(|one| one.kind == kind);
    let has_differences = has_kind(Schema) || has_kind(Sequence) || has_kind(MaterializedView);
    let mut work = probe.finish(config, sessions, has_differences).await;
    if has_kind(Mark) {
        work.add_due_copies(config, sessions.1).await;
    }
    let mut names = PendingNames::read(&work, sessions.1).await?;
    let differences = comparison.differences();
    let explained = differences.iter().filter(|one| work.explains(one));
    names.differences = explained.map(|one| one.object.label()).collect();
    Ok(names.replace(&work, accepted, found) && work.has_schema_changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_obstacle_replaces_those_that_are_pending_and_not_waived() {
        use ObstacleKind::{Mark, Pending, Schema, Sequence, Unlogged, Writes};
        let set = |names: &[&str]| BTreeSet::from_iter(names.iter().map(|one| (*one).to_owned()));
        let all = [
            (Writes, ""),
            (Schema, "a role"),
            (Schema, "s.new"),
            (Schema, "s.waived"),
            (Mark, "s.copied"),
            (Mark, "s.narrowed"),
            (Unlogged, "s.new"),
            (Sequence, "s.missing"),
            (Sequence, "s.spent"),
        ];
        let check = |names: PendingNames, expected: &[(ObstacleKind, &str)]| {
            let obstacles = all.map(|(kind, name)| CutoverObstacle::new(kind, name, ""));
            let (mut found, name) = (Vec::from(obstacles), Some("s.waived".to_owned()));
            let accepted = [ObstacleWaiver { kind: Schema, name }];
            names.replace(&PendingWork::default(), &accepted, &mut found);
            let found = Vec::from_iter(found.iter().map(|one| (one.kind, one.name.as_str())));
            assert_eq!(found, expected);
        };
        check(PendingNames::default(), &all);
        let names = PendingNames {
            differences: set(&["s.new", "s.waived"]),
            tables: set(&["s.copied"]),
            present: Some(set(&["s.spent"])),
            ..PendingNames::default()
        };
        let pending = (Pending, "");
        let expected = [all[0], pending, all[1], all[3], all[5], all[6], all[8]];
        check(names, &expected);
    }
}
