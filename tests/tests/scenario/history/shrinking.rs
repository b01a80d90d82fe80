//! Shortens a failing history. Any random step can be left out, because a statement that then
//! fails does so on the twin too.

use std::time::{Duration, Instant};

use super::script::Script;

/// Removes ever smaller runs of random steps while the history still fails, until time is up.
pub(super) async fn shrink(
    mut script: Script,
    limit: Duration,
    mut fails: impl AsyncFnMut(&Script) -> bool,
) -> Script {
    let started = Instant::now();
    let count = |script: &Script| script.0.iter().filter(|step| step.is_random).count();
    let mut length = count(&script);
    while length > 0 {
        let mut first = 0;
        while first < count(&script) && started.elapsed() < limit {
            let (mut shorter, mut numbers) = (script.clone(), 0..);
            let run = first..first + length;
            let steps = &mut shorter.0;
            steps.retain(|step| !step.is_random || !run.contains(&numbers.next().unwrap()));
            if fails(&shorter).await {
                script = shorter;
            } else {
                first += length;
            }
        }
        length /= 2;
    }
    script
}

#[tokio::test]
async fn a_failing_history_shrinks_to_the_steps_that_it_needs() {
    let mut script = Script::parse(&"app: write\n".repeat(40));
    script.0.iter_mut().for_each(|step| step.is_random = true);
    for (position, text) in [(0, "judge: check"), (9, "app: first"), (31, "app: last")] {
        script.0[position] = Script::parse(text).0.remove(0);
        script.0[position].is_random = position > 0;
    }
    let fails = async |script: &Script| {
        let text = script.to_string();
        text.contains("first") && text.contains("last")
    };
    let shortest = shrink(script, Duration::MAX, fails).await.to_string();
    assert_eq!(shortest, "judge: check\napp: first\napp: last\n");
}
