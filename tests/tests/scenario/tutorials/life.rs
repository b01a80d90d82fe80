//! A site's whole life: an export and a replica, a move from PostgreSQL 15 to 18, perhaps the way
//! back, and the clean-up, under writes, migrations and kills.
//!
//! `WALBRAID_SEED=N bin/test long::site_life` lives any other seed.

mod operator;
mod shop;
mod site;
mod topics;

use self::site::LivingSite;

const REPLICA_FIRST: u64 = 1;
const OWN_EXPORT: u64 = 2;
const CLONE: u64 = 4;
const SWITCH: u64 = 8;
const WAY_BACK: u64 = 16;
const RETURN: u64 = 32;
const PROCESS_KILLS: u64 = 64;
const SWITCH_KILLS: u64 = 128;

/// A seed's low bits are its choices. The whole seed draws the victims and moments of kills.
#[derive(Clone, Copy, Debug)]
struct LifePlan {
    seed: u64,
    is_replica_first: bool,
    has_own_export: bool,
    is_clone: bool,
    is_switch: bool,
    has_way_back: bool,
    goes_back: bool,
    kills_processes: bool,
    kills_switch: bool,
}

impl LifePlan {
    fn draw(seed: u64) -> Self {
        let has = |bits: u64| seed & bits == bits;
        Self {
            seed,
            is_replica_first: has(REPLICA_FIRST),
            has_own_export: has(OWN_EXPORT),
            is_clone: has(CLONE),
            is_switch: has(SWITCH),
            has_way_back: has(WAY_BACK),
            goes_back: has(WAY_BACK | RETURN),
            kills_processes: has(PROCESS_KILLS),
            kills_switch: has(SWITCH | SWITCH_KILLS),
        }
    }
}

async fn live(seed: u64) {
    let plan = LifePlan::draw(seed);
    let mut site = Box::pin(LivingSite::open(plan)).await;
    for is_replica in [plan.is_replica_first, !plan.is_replica_first] {
        if is_replica {
            site.add_replica().await;
        } else if plan.has_own_export {
            site.start_migration().await;
        } else {
            site.add_export().await;
        }
        site.probe().await;
    }
    if !plan.has_own_export {
        site.start_migration().await;
        site.probe().await;
    }
    site.rehearse().await;
    site.move_application().await;
    site.probe().await;
    if plan.kills_processes {
        site.kill_processes().await;
        site.probe().await;
    }
    if plan.goes_back {
        site.go_back().await;
        site.probe().await;
    }
    site.clean_up().await;
    site.probe().await;
    site.compare().await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn site_life() {
        let usual = SWITCH | WAY_BACK | RETURN | PROCESS_KILLS;
        let seed = std::env::var("WALBRAID_SEED").map_or(usual, |seed| seed.parse().unwrap());
        live(seed).await;
    }

    #[tokio::test]
    async fn seed_01_of_site_life() {
        live(REPLICA_FIRST | PROCESS_KILLS).await;
    }

    #[tokio::test]
    async fn seed_02_of_site_life() {
        live(OWN_EXPORT | SWITCH | WAY_BACK | PROCESS_KILLS).await;
    }

    #[tokio::test]
    async fn seed_03_of_site_life() {
        live(CLONE | SWITCH | WAY_BACK | SWITCH_KILLS).await;
    }

    #[tokio::test]
    async fn seed_04_of_site_life() {
        live(REPLICA_FIRST | OWN_EXPORT | SWITCH | SWITCH_KILLS).await;
    }

    #[tokio::test]
    async fn seed_05_of_site_life() {
        live(REPLICA_FIRST | CLONE | WAY_BACK | RETURN).await;
    }

    #[tokio::test]
    async fn seed_06_of_site_life() {
        live(OWN_EXPORT | WAY_BACK | RETURN | PROCESS_KILLS).await;
    }

    #[tokio::test]
    async fn seed_07_of_site_life() {
        live(REPLICA_FIRST | SWITCH | PROCESS_KILLS | SWITCH_KILLS).await;
    }

    #[tokio::test]
    async fn seed_08_of_site_life() {
        live(REPLICA_FIRST | OWN_EXPORT | CLONE).await;
    }

    #[tokio::test]
    async fn seed_09_of_site_life() {
        live(OWN_EXPORT | CLONE | SWITCH | WAY_BACK | RETURN | SWITCH_KILLS).await;
    }

    #[tokio::test]
    async fn seed_10_of_site_life() {
        live(REPLICA_FIRST | SWITCH | WAY_BACK | RETURN | SWITCH_KILLS).await;
    }
}
