//! The inventory of the published tables at the clone's position.
//!
//! The clone has the publisher's catalog as of that position, but not the DDL capture's memory,
//! which is unlogged. The capture's state therefore comes from the publisher.

use walbraid_schemas::inventory::{Inventory, Member};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::config::Config;
use crate::servers::session::OrStop;

/// Reads the baseline of a clone that ends at `lsn`. `present` is the publisher's inventory.
pub(super) async fn read_baseline(
    config: &Config,
    present: Inventory,
    lsn: Lsn,
) -> Result<Inventory, Stop> {
    let mut settings = config.producer.publisher.clone();
    let connect = config.consumer.subscriber.connect.clone();
    settings.connect = connect.with_default_application_name("walbraid setup");
    let of_clone = walbraid_producer::take_inventory(&settings).await;
    let of_clone = of_clone.or_stop("subscriber")?;
    if !of_clone.has_publications(&settings.publications) {
        let names = settings.publications.join(", ");
        let message = format!("the clone lacks one of the stream's publications: {names}");
        return Err(Stop::new(StopKind::Publication, message)
            .detail("Setup reads from the clone which tables were published when it was taken.")
            .hint("Take a new clone, and keep its publications until setup has run."));
    }
    Ok(choose_baseline(of_clone, present, lsn))
}

/// The publisher's present trails are valid for the clone only if no published table has changed
/// since. Otherwise the consumer takes the trails from the topic.
fn choose_baseline(mut of_clone: Inventory, present: Inventory, lsn: Lsn) -> Inventory {
    let timeline = present.taken.0;
    let mut baseline = if has_same_tables(&of_clone, &present) {
        present
    } else {
        (of_clone.capture, of_clone.database) = (present.capture, present.database);
        of_clone.trails.clear();
        of_clone
    };
    baseline.date_as_clone(timeline, lsn);
    baseline
}

fn has_same_tables(one: &Inventory, other: &Inventory) -> bool {
    let is_published = |member: &&Member| !member.routes.is_empty();
    let [ones, others] =
        [one, other].map(|side| Vec::from_iter(side.members.iter().filter(is_published)));
    let is_same = |(a, b): (&&Member, &&Member)| {
        (a.oid, a.file, a.definition, a.tree) == (b.oid, b.file, b.definition, b.tree)
            && (&a.table, &a.routes, &a.columns) == (&b.table, &b.routes, &b.columns)
    };
    (&one.publications, &one.labels) == (&other.publications, &other.labels)
        && one.bare_roots == other.bare_roots
        && ones.len() == others.len()
        && ones.iter().zip(&others).all(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An inventory of published tables, each with its OID and file.
    fn build_inventory(tables: &[(u32, u32)], capture: i64) -> Inventory {
        let mut inventory = Inventory::default();
        (inventory.capture, inventory.taken) = (capture, (3, 900, 900));
        inventory.trails.push((0, 1, 0).into());
        for &(oid, file) in tables {
            let mut member = Member::default();
            (member.oid, member.file, member.routes) = (oid, file, vec![(1, 1)]);
            inventory.members.push(member);
        }
        inventory
    }

    #[test]
    fn the_baseline_has_the_clones_tables_and_only_trails_that_fit_them() {
        for (present, has_trails) in [
            (&[(7, 7)][..], true),
            (&[(7, 9)], false),
            (&[(7, 7), (8, 8)], false),
            (&[], false),
        ] {
            let of_clone = build_inventory(&[(7, 7)], 0);
            let baseline = choose_baseline(of_clone.clone(), build_inventory(present, 5), Lsn(40));
            assert_eq!(baseline.members, of_clone.members, "{present:?}");
            assert_eq!((baseline.capture, baseline.taken), (5, (3, 40, 0)));
            assert_eq!(!baseline.trails.is_empty(), has_trails, "{present:?}");
        }
    }
}
