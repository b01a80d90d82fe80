//! Several lanes and members: the production router, chain reader, merge and engine together.
//!
//! Producers die with unevenly acknowledged lanes and come back as zombies, and lanes are added.
//! Members crash, are fenced, regroup the lanes and switch the order. The subscriber loses its
//! newest commits. Each engine learns the others' progress late.
//!
//! Every commit is checked against the publisher's history, independently of the router's
//! dependencies. The subscriber here has no locks; [`crate::parallel`] covers those.

mod bundle;
mod producer;
mod subscriber;
mod wal;
mod worker;

use std::collections::BTreeSet;

use walbraid_apply::engine::Config;

use self::bundle::Bundle;
use self::producer::Topic;
use self::subscriber::Subscriber;
use self::wal::Wal;
use crate::parallel::settings;
use crate::random::Random;
use crate::{expect, setting};

const SEEDS: u64 = 1_000;
/// Faults occur during this many steps.
const FAULTY_STEPS: u64 = 1_500;
const STEPS_MAX: u64 = 200_000;

type Seen = BTreeSet<&'static str>;

/// Everything outside the consumers.
struct Environment<'a> {
    wal: &'a Wal,
    topic: Topic,
    subscriber: Subscriber<'a>,
    config: Config,
    random: Random,
    now_ms: u64,
    seen: &'a mut Seen,
}

impl Environment<'_> {
    fn fault(&mut self, once_in: usize, name: &'static str) -> bool {
        let occurs = self.now_ms < FAULTY_STEPS && self.random.once_in(once_in);
        if occurs {
            self.seen.insert(name);
        }
        occurs
    }

    /// Divides the lanes among engines. One engine is total order.
    fn assign(&mut self) -> Vec<Bundle> {
        let lanes = self.topic.lanes.len();
        let engines = lanes.min(1 + self.random.below(lanes + 2));
        self.seen.insert(match engines {
            1 => "total order",
            _ if engines < lanes => "lanes that share an engine",
            _ => "an engine for each lane",
        });
        let own = |first| (first as u32..lanes as u32).step_by(engines).collect();
        (0..engines)
            .map(|first| Bundle::new(own(first), self))
            .collect()
    }
}

fn simulate(seed: u64, seen: &mut Seen) {
    let mut random = Random::new(seed);
    let wal = Wal::new(&mut random);
    let topic = Topic::write(&wal, &mut random, seen);
    let env = &mut Environment {
        wal: &wal,
        subscriber: Subscriber::new(&wal, &topic),
        topic,
        config: Config {
            run_idle_timeout_ms: 1_000,
            ..settings::config(&mut random)
        },
        random,
        now_ms: 0,
        seen,
    };
    let mut bundles = env.assign();
    let mut zombies: Vec<Bundle> = Vec::new();
    while !env.subscriber.is_complete() {
        env.now_ms += 1;
        assert!(env.now_ms < STEPS_MAX, "no progress: {bundles:#?}");
        // Lower numbers run more often, so some lanes fall far behind.
        let bound = 1 + env.random.below(bundles.len());
        let chosen = env.random.below(bound);
        if env.fault(900, "a rebalance") {
            zombies = std::mem::replace(&mut bundles, env.assign());
        } else if env.fault(500, "a replaced member") {
            let new = Bundle::new(bundles[chosen].lanes.clone(), env);
            zombies.push(std::mem::replace(&mut bundles[chosen], new));
        } else if env.fault(900, "a subscriber crash") {
            env.subscriber.crash(&mut env.random);
            zombies.clear();
            bundles.iter_mut().for_each(|bundle| bundle.take_over(env));
        } else if !zombies.is_empty() && env.fault(10, "a fenced member that still publishes") {
            let chosen = env.random.below(zombies.len());
            zombies[chosen].run_fenced(env);
        } else {
            bundles[chosen].run(env);
        }
    }
    env.subscriber.assert_equal();
}

#[test]
fn every_transaction_is_applied_once_and_after_its_dependencies() {
    let first = setting("WALBRAID_FIRST_SEED").unwrap_or_default();
    let seeds = match (setting("WALBRAID_SEED"), setting("WALBRAID_LANE_SEEDS")) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(count)) => first..first + count,
        (None, None) => crate::share(SEEDS),
    };
    let mut seen = Seen::new();
    for seed in seeds {
        let run = std::panic::AssertUnwindSafe(|| simulate(seed, &mut seen));
        let outcome = std::panic::catch_unwind(run);
        assert!(outcome.is_ok(), "lanes: failed with WALBRAID_SEED={seed}");
    }
    expect(
        &seen,
        &[
            "unevenly acknowledged lanes",
            "a zombie producer",
            "added lanes",
            "total order",
            "lanes that share an engine",
            "an engine for each lane",
            "a rebalance",
            "a replaced member",
            "a subscriber crash",
            "a fenced member that still publishes",
            "a commit out of publisher order",
            "a unique value that is not released yet",
            "a spurious missing row",
            "late changes",
            "a read of the store",
            "a large transaction must be reread from the topic",
            "row",
            "unique",
            "foreign_key",
            "forgotten",
            "barrier",
            "floor",
            "retry",
            "subscriber_trigger",
            "subscriber_foreign_key",
            "subscriber_index",
        ],
    );
}
