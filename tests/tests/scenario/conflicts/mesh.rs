//! Two or three databases, with a stream from each to each other.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tokio::sync::{Semaphore, SemaphorePermit};
use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::trouble::{SLOT_IN_USE, TARGET};

use super::rows;

pub(super) const A: usize = 0;
pub(super) const B: usize = 1;
pub(super) const C: usize = 2;

/// A mesh runs up to twelve processes, and each of its walsenders decodes the WAL of all tests on
/// its server. Many at once overload a small machine, so each takes a permit for each node.
static NODES: Semaphore = Semaphore::const_new(4);

/// A full mesh under `last_update_wins`. A is on the stack's publisher, the rest on its subscriber.
pub(super) struct Mesh {
    pub(super) streams: BTreeMap<(usize, usize), Pipeline>,
    pub(super) urls: Vec<String>,
    /// One for each stream, for its name and topic.
    pub(super) beds: Vec<Bed>,
    _stack: Stack,
    _turn: SemaphorePermit<'static>,
}

impl Mesh {
    /// Sets up all streams and starts their producers.
    pub(super) async fn new(
        stack: Stack,
        nodes: usize,
        schema: &str,
        adjust: impl Fn(&mut Config),
    ) -> Self {
        let turn = NODES.acquire_many(nodes as u32).await.unwrap();
        let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
        let pairs: Vec<_> = pairs.filter(|(from, to)| from != to).collect();
        let open_bed = async |_| Bed::on(stack.between(&stack, &stack)).await.bare();
        let beds = join_all(pairs.iter().map(open_bed)).await;
        let mut urls = vec![beds[0].publisher_url.clone()];
        beds[0].run_on_publisher(schema).await;
        for bed in &beds[..nodes - 1] {
            let sql = format!("{schema}; CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES");
            bed.run_on_subscriber(&sql).await;
            urls.push(bed.subscriber_url.clone());
        }
        let mut streams = BTreeMap::new();
        for (&(from, to), bed) in pairs.iter().zip(&beds) {
            let outgoing = pairs
                .iter()
                .zip(&beds)
                .filter(|((source, _), _)| *source == to);
            let slots: Vec<&str> = outgoing.map(|(_, bed)| bed.name.as_str()).collect();
            let mut config = bed.config();
            config
                .text("publisher", "url", &urls[from])
                .text("publisher", "origin", "none")
                .text("subscriber", "url", &urls[to])
                .text("conflicts", "policy", "last_update_wins")
                .text("conflicts", "feedback_slots", &slots.join(","));
            adjust(&mut config);
            let mut pipeline = bed.set_up(&config).await;
            pipeline
                .spawn_producer()
                .expect(&[SLOT_IN_USE])
                .expect_event("no_replica_identity");
            pipeline
                .producer()
                .wait_for_log(event("process_started").with("producer"))
                .await;
            streams.insert((from, to), pipeline);
        }
        Self {
            streams,
            urls,
            beds,
            _stack: stack,
            _turn: turn,
        }
    }

    pub(super) async fn node(&self, node: usize) -> Session {
        Session::open(&self.urls[node]).await
    }

    pub(super) fn stream(&mut self, from: usize, to: usize) -> &mut Pipeline {
        self.streams.get_mut(&(from, to)).unwrap()
    }

    /// Starts the stream's consumer unless it runs.
    pub(super) fn start(&mut self, from: usize, to: usize) -> &mut Pipeline {
        let pipeline = self.stream(from, to);
        if pipeline.consumer.is_none() {
            pipeline.spawn_consumer().expect(&[TARGET]);
        }
        pipeline
    }

    /// Starts every consumer and waits until all streams have caught up.
    pub(super) async fn drain(&mut self) {
        for (from, to) in self.streams.keys().copied().collect::<Vec<_>>() {
            self.start(from, to);
        }
        join_all(self.streams.values().map(Pipeline::catch_up)).await;
    }

    /// The table's rows, which must be the same on all nodes.
    pub(super) async fn agreed(&self, table: &str) -> String {
        let first = rows(&self.node(A).await, table).await;
        for node in 1..self.urls.len() {
            assert_eq!(
                rows(&self.node(node).await, table).await,
                first,
                "node {node}"
            );
        }
        first
    }

    pub(super) async fn until_pruned(&self, node: usize) {
        self.node(node)
            .await
            .await_true("SELECT count(*) = 0 FROM walbraid.tombstones")
            .await;
    }

    /// Stops and tears down the streams from and to a node.
    pub(super) async fn remove(&mut self, node: usize) {
        let mut pairs: Vec<_> = self.streams.keys().copied().collect();
        pairs.retain(|(from, to)| *from == node || *to == node);
        let mut removed: Vec<_> = pairs
            .iter()
            .filter_map(|one| self.streams.remove(one))
            .collect();
        join_all(removed.iter_mut().map(Pipeline::terminate)).await;
        for pipeline in removed {
            pipeline.succeed(&["teardown", "--yes"]).await;
        }
    }

    pub(super) async fn finish(mut self) {
        // A consumer would warn of the marks for streams that a test has left undrained.
        join_all(self.streams.values_mut().map(Pipeline::terminate)).await;
        for node in (1..self.urls.len()).rev() {
            self.remove(node).await;
        }
        let has_none = "SELECT count(*) = 0 FROM pg_trigger WHERE tgname LIKE 'walbraid%'";
        assert!(self.node(A).await.holds(has_none).await);
    }
}
