//! The known name nearest to one that is not known.
//!
//! The distance counts insertions, deletions, replacements and swaps of adjacent characters.

use strsim::osa_distance as distance;

/// The candidate that is fewest slips away from `name`, if one is near enough to be meant.
///
/// Near enough: at most a third of the longer name's letters, and always one or two.
pub(crate) fn nearest<'a>(
    name: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    candidates
        .into_iter()
        .map(|candidate| (distance(name, candidate), candidate))
        .filter(|(slips, candidate)| *slips <= bound(name, candidate))
        .min_by_key(|(slips, _)| *slips)
        .map(|(_, candidate)| candidate)
}

fn bound(left: &str, right: &str) -> usize {
    (left.chars().count().max(right.chars().count()) / 3).max(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances() {
        let check = |left, right, slips| assert_eq!(distance(left, right), slips, "{left} {right}");
        check("", "", 0);
        check("slot", "slot", 0);
        check("slot", "", 4);
        check("sloot", "slot", 1);
        check("solt", "slot", 1);
        check("topics", "topic", 1);
        check("kitten", "sitting", 3);
    }

    #[test]
    fn what_was_meant() {
        let known = ["publisher.url", "publisher.slot", "kafka.topic"];
        let check = |name, meant| assert_eq!(nearest(name, known), meant, "{name}");
        check("publisher.urll", Some("publisher.url"));
        check("publihser.slot", Some("publisher.slot"));
        check("kafka.tpoic", Some("kafka.topic"));
        check("metrics.listen", None);
    }
}
