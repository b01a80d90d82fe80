//! The applications that run beside a tutorial, from its first command to its last.

use walbraid_tests::application::Application;
use walbraid_tests::session::Session;

use super::reader::TutorialReader;
use crate::ddl::commands::as_role;

pub(super) struct Bystanders {
    /// Its tables are published.
    application: Application,
    /// At most one on each server, in a schema that the stream does not own. Their tables and
    /// sequences have the same names, and different contents.
    neighbors: Vec<Application>,
}

impl Bystanders {
    /// Starts the application on the publisher.
    pub(super) async fn start(reader: &TutorialReader) -> Self {
        let url = as_role(&reader.bed.publisher_url, "app");
        Self {
            application: Application::launch(&url, "public").await,
            neighbors: Vec::new(),
        }
    }

    /// Starts another role's application in this database. The stream must own only `public`.
    pub(super) async fn add_neighbor(&mut self, url: &str) {
        let create = "CREATE USER neighbor PASSWORD 'secret';
                      CREATE SCHEMA neighbor AUTHORIZATION neighbor";
        Session::open(url).await.run(create).await;
        let neighbor = Application::launch(&as_role(url, "neighbor"), "neighbor").await;
        self.neighbors.push(neighbor);
    }

    /// Adds a neighbor on each server, and follows the page through the scripts of `init`. The
    /// subscriber's neighbor comes after them, because the tutorials start with an empty database.
    pub(super) async fn prepare_servers_with_neighbors(&mut self, reader: &mut TutorialReader) {
        self.add_neighbor(&reader.bed.publisher_url).await;
        reader.follow_until("walbraid.subscriber.sql").await;
        self.add_neighbor(&reader.bed.subscriber_url).await;
    }

    /// Stops the writes to the published tables. The neighbors continue.
    pub(super) async fn pause(&mut self) {
        self.application.stop().await;
    }

    /// Starts the application again, on this server.
    pub(super) async fn resume(&mut self, url: &str) {
        self.application.start(&as_role(url, "app")).await;
    }

    /// Call this after the tutorial's clean-up.
    pub(super) async fn finish(mut self) {
        self.neighbors.push(self.application);
        futures_util::future::join_all(self.neighbors.iter_mut().map(Application::stop)).await;
        for application in &self.neighbors {
            application.assert_definitions_unchanged().await;
        }
    }
}
