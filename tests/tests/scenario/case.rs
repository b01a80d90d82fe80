//! Cases: a kind of table, or of statement, with the transactions that show it. Many share one
//! pipeline, so that each costs little.

use walbraid_tests::bed::{Bed, Pipeline};

/// What is made on each side, and what is done then.
pub(crate) struct Case {
    publisher: &'static str,
    subscriber: &'static str,
    work: &'static [Step],
}

/// One simple query; without BEGIN it is one transaction.
pub(crate) enum Step {
    /// On the publisher.
    Run(&'static str),
    /// On both sides, once the subscriber has what came before.
    Both(&'static str),
    /// On the subscriber, once it has what came before.
    There(&'static str),
}

/// The same tables on both sides.
pub(crate) const fn alike(tables: &'static str, work: &'static [Step]) -> Case {
    apart(tables, tables, work)
}

/// Tables that differ.
pub(crate) const fn apart(
    publisher: &'static str,
    subscriber: &'static str,
    work: &'static [Step],
) -> Case {
    Case {
        publisher,
        subscriber,
        work,
    }
}

/// Makes what the cases need.
pub(crate) async fn make(bed: &Bed, cases: &[Case]) {
    let (publisher, subscriber) = bed.sessions().await;
    for case in cases {
        publisher.run(case.publisher).await;
        subscriber.run(case.subscriber).await;
    }
}

/// Does the work of all cases, and waits until it has arrived.
pub(crate) async fn work(
    bed: &Bed,
    pipeline: &Pipeline,
    cases: impl IntoIterator<Item = &'static Case>,
) {
    let publisher = bed.publisher().await;
    for step in cases.into_iter().flat_map(|case| case.work) {
        match step {
            Step::Run(sql) => publisher.run(sql).await,
            Step::Both(sql) => {
                pipeline.catch_up().await;
                bed.both(sql).await;
            }
            Step::There(sql) => {
                pipeline.catch_up().await;
                bed.run_on_subscriber(sql).await;
            }
        }
    }
    pipeline.catch_up().await;
}

/// All of it, on a pipeline of the smallest configuration; both sides are equal then.
pub(crate) async fn check(bed: &Bed, cases: &'static [Case]) {
    make(bed, cases).await;
    let mut pipeline = bed.pipeline().await;
    work(bed, &pipeline, cases).await;
    bed.assert_equal().await;
    pipeline.terminate().await;
}

/// Like [`check`]. The tables are then emptied and filled by a repair, and replaced by a copy.
pub(crate) async fn check_every_writer(bed: &Bed, cases: &'static [Case]) {
    const EMPTY: &str = "DO $$ BEGIN EXECUTE (
        SELECT 'TRUNCATE ' || string_agg(oid::regclass::text, ', ') FROM pg_class
        WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'); END $$";
    make(bed, cases).await;
    let mut pipeline = bed.pipeline().await;
    pipeline.consumer().expect_event("table_out_of_sync");
    work(bed, &pipeline, cases).await;
    let subscriber = bed.subscriber().await;
    for writer in [["verify", "--repair"], ["resync", "--all"]] {
        subscriber.run(EMPTY).await;
        let [command, option] = writer;
        pipeline.succeed(&[command, option, "--yes"]).await;
        pipeline.catch_up_equal(bed).await;
    }
    pipeline.succeed(&["verify"]).await;
}
