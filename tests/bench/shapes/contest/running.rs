//! Turns in which a contender already runs when its transactions are written.
//!
//! Native keeps one subscription for all turns. Each turn begins with the other's transactions.

use std::time::Duration;

use walbraid_tests::process::signal_process;
use walbraid_tests::session::Session;

use super::{Contender, ShapeContest};
use crate::machine::Reading;
use crate::native;
use crate::shapes::report::ShapeReport;

impl ShapeContest<'_> {
    /// Call it before the first transaction.
    pub(crate) async fn subscribe_native(&self) {
        native::subscribe_to(&self.native_bed, &self.publication).await;
    }

    /// Commits transactions, and then a marker row.
    pub(crate) async fn write_transactions(&mut self, count: u32, per_second: Option<u32>) {
        let workload = self.workload;
        let transactions = workload.build_transactions(self.written + 1, count, per_second);
        self.deployment.application.run(&transactions).await;
        self.written += count;
        let marker = format!("INSERT INTO marker VALUES ({})", self.written);
        self.publisher.run(&marker).await;
    }

    /// Waits until the subscriber has all transactions.
    pub(crate) async fn await_written(&mut self, subscriber: &Session) {
        self.await_marker(subscriber, self.written).await;
    }

    pub(crate) async fn stop(&mut self, contender: Contender) {
        match contender {
            Contender::Native => native::disable(&self.native_bed).await,
            Contender::Walbraid => self.stop_processes().await,
        }
        // Otherwise autovacuum would run during the next turn.
        let subscriber = self.open_subscriber(contender).await;
        subscriber.run("VACUUM ANALYZE").await;
    }

    /// Brings both subscribers up to date, and removes native's subscription.
    pub(crate) async fn finish_turns(&mut self) {
        // Its arrival shows that the processes have started, and can be stopped.
        self.write_transactions(1, None).await;
        for contender in Contender::take_turns(0) {
            self.start(contender).await;
            let subscriber = self.open_subscriber(contender).await;
            self.await_written(&subscriber).await;
            self.stop(contender).await;
        }
        native::unsubscribe(&self.native_bed).await;
    }

    pub(super) async fn run_warm_round(&mut self, round: u32, report: &mut ShapeReport) {
        let count = self.workload.transactions;
        if self.written == 0 {
            self.subscribe_native().await;
            self.write_transactions(count, None).await;
        }
        for contender in Contender::take_turns(round) {
            let subscriber = self.open_subscriber(contender).await;
            // The second turn of a round and the first of the next one are the same contender's.
            if round > 0 && contender == Contender::take_turns(round)[0] {
                self.write_transactions(count, None).await;
            }
            self.start(contender).await;
            self.await_written(&subscriber).await;
            let reader = self.find_reader(contender).await;
            signal_process(reader, "STOP");
            self.write_transactions(count, None).await;
            subscriber.run("CHECKPOINT").await;

            let before = Reading::take();
            signal_process(reader, "CONT");
            self.await_written(&subscriber).await;
            let usage = self.measure_since(&before, contender).await;
            report.record(contender, &usage, Duration::ZERO);
            self.stop(contender).await;
        }
    }

    /// The process whose pause lets a backlog build up.
    async fn find_reader(&self, contender: Contender) -> u32 {
        if contender == Contender::Native {
            return native::find_walsender(&self.native_bed).await;
        }
        // The producer may still be reading through SQL, which has time limits.
        self.deployment.catch_up().await;
        let mut pids = self.deployment.list_pids();
        pids.find(|(name, _)| *name == "producer").unwrap().1
    }
}
