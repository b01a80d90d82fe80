//! Validates `publisher.standby_url` and `publisher.slot_on_standby`.

use std::time::Duration;

use walbraid_subscriber::config::ReplicationSettings;
use walbraid_wire::{ConnectOptions, Environment};

use super::ConfigValidator;

const URL: &str = "publisher.standby_url";
const HAS_SLOT: &str = "publisher.slot_on_standby";

/// Adds the standby, if there is one, to the options of the primary.
pub(super) fn attach(
    check: &mut ConfigValidator,
    primary: ConnectOptions,
    surroundings: &Environment,
    consumer: &ReplicationSettings,
) -> ConnectOptions {
    if !check.sides.publisher {
        return primary;
    }
    let has_slot = check.flag(HAS_SLOT);
    if has_slot {
        refuse_slot(check, consumer);
    }
    let Some(standby) = check.parse_url(URL, surroundings) else {
        return primary;
    };
    if standby.split_hosts().len() > 1 {
        let message = format!("key \"{URL}\" names several hosts");
        let hint = "Name one standby. All sessions of a copy or a slot need the same server.";
        check.refuse(Some(URL), message, Some(hint));
    }
    let silence = Duration::from_millis(check.number("producer.receive_timeout_ms"));
    primary.with_standby(standby.with_default_tcp_user_timeout(silence), has_slot)
}

/// Refuses the keys that rule out a slot on the standby.
fn refuse_slot(check: &mut ConfigValidator, consumer: &ReplicationSettings) {
    for (is_refused, problem, hint) in [
        (
            !check.given(URL),
            "needs \"publisher.standby_url\"",
            "Set that key to the standby's connection string.",
        ),
        (
            check.flag("publisher.failover"),
            "cannot be used with \"publisher.failover\" = true",
            "PostgreSQL creates no failover slot on a standby. Remove one of the two keys.",
        ),
        (
            consumer.may_be_two_way(),
            "cannot be used with \"publisher.origin\" = \"none\" or \"conflicts.feedback_slots\"",
            "In two-way replication, the slots must be on the primaries.",
        ),
    ] {
        if is_refused {
            let message = format!("\"{HAS_SLOT}\" {problem}");
            check.refuse(Some(HAS_SLOT), message, Some(hint));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::SMALLEST;
    use crate::config::{Config, ServerSides, parse};

    const STANDBY: &str = "publisher.standby_url=postgres://me:hunter2@standby/shop";
    const SLOT: &str = "publisher.slot_on_standby=true";

    fn read(settings: &[&str]) -> Result<Config, String> {
        let settings = Vec::from_iter(settings.iter().map(|one| (*one).to_owned()));
        let user = Environment::empty().with_user("me");
        let parsed = parse("", SMALLEST, [], &settings, &user, ServerSides::BOTH);
        parsed.map_err(|invalid| invalid.to_string())
    }

    #[test]
    fn the_keys_place_the_copies_and_the_slot() {
        for (settings, expected) in [
            (&[][..], (false, false)),
            (&[STANDBY], (true, false)),
            (&[STANDBY, "publisher.failover=true"], (true, false)),
            (&[STANDBY, "publisher.origin=none"], (true, false)),
            (&[STANDBY, SLOT], (true, true)),
            (&[STANDBY, SLOT, "publisher.failover=auto"], (true, true)),
        ] {
            let config = read(settings).unwrap();
            let connect = &config.producer.publisher.connect;
            let found = (
                connect.standby().is_some(),
                connect.slot_standby().is_some(),
            );
            assert_eq!(found, expected, "{settings:?}");
            assert!(!format!("{config:?}").contains("hunter2"));
            let reverse = config.given.reverse();
            assert_eq!((reverse.get(URL), reverse.get(HAS_SLOT)), (None, None));
        }
    }

    #[test]
    fn contradictions_are_refused_without_the_password() {
        let several = "publisher.standby_url=postgres://me:hunter2@a,b/shop";
        let misspelled = "publisher.standby_url=postgres://me:hunter2@a/shop?sslmod=require";
        for (settings, expected) in [
            (&[SLOT][..], "needs \"publisher.standby_url\""),
            (&[several], "names several hosts"),
            (&[misspelled], "key \"publisher.standby_url\": "),
            (&[STANDBY, SLOT, "publisher.failover=true"], "no failover"),
            (&[STANDBY, SLOT, "publisher.origin=none"], "two-way"),
        ] {
            let text = read(settings).unwrap_err();
            assert!(text.contains(expected), "{text}");
            assert!(
                text.contains("has 1 error") && !text.contains("hunter2"),
                "{text}"
            );
        }
    }
}
