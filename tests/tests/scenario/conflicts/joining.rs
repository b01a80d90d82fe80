//! Adds a node to a mesh, by the procedure of the manual.

use futures_util::future::join_all;
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::config::Config;
use walbraid_tests::trouble::SLOT_IN_USE;

use super::mesh::{A, Mesh};

/// A node whose streams are not all set up yet.
pub(super) struct JoiningNode {
    pub(super) number: usize,
    /// Each stream, with its place in the mesh's beds.
    streams: Vec<((usize, usize), usize)>,
}

impl JoiningNode {
    /// Creates the node's database, with this schema and no rows.
    pub(super) async fn create(mesh: &mut Mesh, schema: &str) -> Self {
        let (number, first) = (mesh.urls.len(), mesh.beds.len());
        let pairs = (0..number).flat_map(|other| [(other, number), (number, other)]);
        let streams: Vec<_> = pairs.zip(first..).collect();
        let stack = &mesh.beds[0].stack;
        let beds = streams
            .iter()
            .map(async |_| Bed::on(stack.between(stack, stack)).await.bare());
        let beds = join_all(beds).await;
        let sql = format!("{schema}; CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES");
        beds[0].run_on_subscriber(&sql).await;
        mesh.urls.push(beds[0].subscriber_url.clone());
        mesh.beds.extend(beds);
        Self { number, streams }
    }

    /// The configuration of one of its streams. The stream from A copies the tables.
    pub(super) fn config<'a>(&self, mesh: &'a Mesh, pair: (usize, usize)) -> (&'a Bed, Config) {
        let (from, to) = pair;
        let place = self.streams.iter().find(|one| one.0 == pair).unwrap().1;
        let outgoing = self.streams.iter().filter(|((source, _), _)| *source == to);
        let slots = Vec::from_iter(outgoing.map(|(_, place)| mesh.beds[*place].name.as_str()));
        let mut config = mesh.beds[place].config();
        config
            .text("publisher", "url", &mesh.urls[from])
            .text("publisher", "origin", "none")
            .text("subscriber", "url", &mesh.urls[to])
            .text("conflicts", "policy", "last_update_wins")
            .text("conflicts", "feedback_slots", &slots.join(","));
        if from == A {
            config.text("snapshot", "mode", "initial");
        }
        (&mesh.beds[place], config)
    }

    /// Sets up those of its streams that `adjust` returns true for, and starts their producers.
    pub(super) async fn set_up(
        &self,
        mesh: &mut Mesh,
        adjust: impl Fn((usize, usize), &mut Config) -> bool,
    ) {
        for &(pair, _) in &self.streams {
            let (bed, mut config) = self.config(mesh, pair);
            if adjust(pair, &mut config) {
                let mut pipeline = bed.set_up(&config).await;
                pipeline
                    .spawn_producer()
                    .expect(&[SLOT_IN_USE])
                    .expect_event("no_replica_identity");
                mesh.streams.insert(pair, pipeline);
            }
        }
    }
}
