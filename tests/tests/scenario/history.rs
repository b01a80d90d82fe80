//! The history test: a seed chooses the life of a database, which starts from the README's three
//! variables. A twin without walbraid gets the same statements, and judges watch as users would.
//!
//! `history/steps.txt` has the steps, and describes the form of a script.

mod answers;
mod judges;
mod operator;
mod player;
mod script;
mod shrinking;

use std::env::var;
use std::time::Duration;

use walbraid_tests::soak;

use self::player::play;
use self::script::Script;
use self::shrinking::shrink;

const SHRINK_SECONDS: u64 = 240;
/// The number of tests that share the seeds, so that these run side by side.
const SHARES: u64 = 3;

/// Prints the script of a history that fails, shrinks it, and returns the finding.
async fn find_fault(mut script: Script) -> Option<String> {
    let fault = play(&script).await.err()?;
    script.0.truncate(fault.step + 1);
    eprintln!("{fault}\n\nThe history up to that step:\n{script}");
    let seconds = var("WALBRAID_SHRINK_SECONDS").map_or(SHRINK_SECONDS, |s| s.parse().unwrap());
    let fails_alike = async |shorter: &Script| {
        let outcome = play(shorter).await;
        outcome.is_err_and(|other| other.judge == fault.judge)
    };
    let script = shrink(script, Duration::from_secs(seconds), fails_alike).await;
    Some(format!(
        "{fault}\n\nTo repeat it, name a file with this script in WALBRAID_HISTORY:\n{script}"
    ))
}

async fn play_seeds(share: u64) {
    let themes = var("WALBRAID_THEMES").unwrap_or_default();
    let themes = Vec::from_iter(themes.split_terminator(','));
    let given = var("WALBRAID_HISTORY").ok();
    let given = given.map(|path| Script::parse(&std::fs::read_to_string(path).unwrap()));
    let count = given.as_ref().map_or(soak::count(SHARES, 45), |_| 1);
    let seeds = soak::chosen_seeds().unwrap_or(1..=count);
    let mut faults = Vec::new();
    for seed in seeds.filter(|seed| seed % SHARES == share) {
        eprintln!("seed {seed}");
        let script = given.clone();
        let fault = find_fault(script.unwrap_or_else(|| Script::generate(seed, &themes))).await;
        faults.extend(fault.map(|fault| format!("seed {seed}: {fault}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test]
async fn all_judges_hold_in_the_first_share_of_seeds() {
    play_seeds(1).await;
}

#[tokio::test]
async fn all_judges_hold_in_the_second_share_of_seeds() {
    play_seeds(2).await;
}

#[tokio::test]
async fn all_judges_hold_in_the_third_share_of_seeds() {
    play_seeds(0).await;
}
