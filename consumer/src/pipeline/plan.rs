//! Divides a member's lanes into bundles, and its workers and memory among them.
//!
//! Every engine needs a worker, a replication origin and several connections. The subscriber's
//! limits apply to all members together, so a member's part is its part of the lanes.

use walbraid_subscriber::config::{Apply, Bundle, LaneOrder, Workers};
use walbraid_subscriber::store::lanes::layout::StoredLayout;

use crate::lane::context::BundleShare;

/// An engine with one worker uses up to four connections. More than half stay free for others.
const CONNECTIONS_PER_BUNDLE: usize = 10;

const BUNDLE_BYTES_MIN: usize = 2 << 20;

/// Additional bundles for isolated lanes.
const ISOLATION_BUNDLES_MAX: usize = 4;

/// One bundle with all lanes and everything that is configured.
pub(super) fn whole(apply: &Apply, lane_count: u32, order: LaneOrder) -> BundleShare {
    BundleShare {
        bundle: Bundle::new((0..lane_count).collect(), lane_count, order),
        workers: apply.workers,
        memory_bytes: apply.memory_bytes,
        is_isolated: false,
    }
}

/// The bundles for dependency order. Isolating a lane changes no bundle but its own. Each isolated
/// lane gets an additional bundle with one worker while origins last, and the newest share one.
pub(super) fn divide(
    apply: &Apply,
    layout: &StoredLayout,
    lanes: &[u32],
    isolated: &[u32],
) -> Vec<BundleShare> {
    let own_part = |of_all: usize| of_all * lanes.len() / layout.lane_count as usize;
    let workers = apply.workers_total.min(own_part(layout.origins)).max(1);
    let count = workers
        .min(lanes.len())
        .min(own_part(layout.max_connections / CONNECTIONS_PER_BUNDLE))
        .min(apply.memory_bytes / BUNDLE_BYTES_MIN)
        .max(1);
    let share = |lanes, limit: usize, is_isolated| BundleShare {
        bundle: Bundle::new(lanes, layout.lane_count, LaneOrder::Dependency),
        workers: match apply.workers {
            Workers::Fixed(fixed) => Workers::Fixed(fixed.min(limit)),
            Workers::Auto { most } => Workers::Auto {
                most: most.min(limit),
            },
        },
        memory_bytes: apply.memory_bytes / count,
        is_isolated,
    };
    let mut shares = Vec::new();
    for index in 0..count {
        let own = lanes.iter().copied().skip(index).step_by(count);
        let own = own.filter(|lane| !isolated.contains(lane)).collect();
        shares.push(share(own, (workers - index).div_ceil(count), false));
    }
    let spare_origins = own_part(layout.origins).saturating_sub(workers);
    let extra = spare_origins.clamp(1, ISOLATION_BUNDLES_MAX);
    let (alone, rest) = isolated.split_at(isolated.len().min(extra - 1));
    for apart in alone.chunks(1).chain([rest]) {
        let own = lanes.iter().copied().filter(|lane| apart.contains(lane));
        shares.push(BundleShare {
            memory_bytes: (apply.memory_bytes / count / extra).max(BUNDLE_BYTES_MIN),
            ..share(own.collect(), 1, true)
        });
    }
    shares.retain(|share| !share.bundle.lanes.is_empty());
    shares
}

#[cfg(test)]
mod tests {
    use walbraid_subscriber::config::{Ack, OnMissing};

    use super::*;

    fn build_apply() -> Apply {
        Apply {
            workers: Workers::Fixed(1),
            workers_total: 8,
            parallel_safe: Vec::new(),
            group_transactions_max: 2_048,
            on_missing: OnMissing::Skip,
            ack: Ack::Flushed,
            truncate_cascade: false,
            flush_interval_ms: 1_000,
            prepared_age_warning_ms: 600_000,
            memory_bytes: 64 << 20,
            run_idle_timeout_ms: 60_000,
            spare_ms: 60_000,
        }
    }

    fn layout(lane_count: u32) -> StoredLayout {
        StoredLayout {
            leader_id: 1,
            leader_seen: std::time::UNIX_EPOCH,
            order: LaneOrder::Dependency,
            lane_count,
            has_new_lanes: false,
            origins: 10,
            max_connections: 100,
        }
    }

    #[test]
    fn isolated_lanes_have_their_own_bundles_while_origins_last() {
        let lanes = Vec::from_iter(0..16);
        let isolation_bundles = |workers_total| -> Vec<Vec<u32>> {
            let apply = Apply {
                workers_total,
                ..build_apply()
            };
            let shares = divide(&apply, &layout(16), &lanes, &[9, 7, 2]);
            let isolated = shares.into_iter().filter(|share| share.is_isolated);
            isolated.map(|share| share.bundle.lanes).collect()
        };
        assert_eq!(isolation_bundles(2), [[9], [7], [2]]);
        assert_eq!(isolation_bundles(8), [&[9][..], &[2, 7]]);
        assert_eq!(isolation_bundles(10), [[2, 7, 9]]);
    }

    #[test]
    fn members_cover_each_lane_once_within_the_default_limits() {
        let apply = Apply {
            workers: Workers::Auto { most: 8 },
            ..build_apply()
        };
        for (lane_count, members) in (2..=64).flat_map(|lanes| (1..=5).map(move |n| (lanes, n))) {
            let layout = layout(lane_count);
            let (mut covered, mut origins) = (Vec::new(), 0);
            for member in 0..members {
                let own: Vec<u32> = (0..lane_count).filter(|n| n % members == member).collect();
                let shares = divide(&apply, &layout, &own, &[]);
                let workers: usize = shares.iter().map(|one| one.workers.most()).sum();
                let memory: usize = shares.iter().map(|one| one.memory_bytes).sum();
                assert!(workers <= 8 && memory <= apply.memory_bytes);
                assert!(lane_count > 8 || shares.len() == own.len());
                origins += workers;
                covered.extend(shares.into_iter().flat_map(|one| one.bundle.lanes));
            }
            covered.sort_unstable();
            assert_eq!(covered, Vec::from_iter(0..lane_count));
            assert!(origins <= 10, "{lane_count} lanes, {members} members");
        }
    }
}
