//! Servers of one test that have PostgreSQL's default settings, and third-party extensions.
//!
//! `tests/stack/stock.py` runs them as plain processes, also beside a stack of containers. Their
//! packages are installed on first use, so only long tests may use them.

use std::path::Path;

use serde_json::{Value, json};

use crate::bed::Bed;
use crate::clients::{Client, install_from_conda};
use crate::service::Service;
use crate::stack::Stack;

/// A bed whose publisher and subscriber belong to the test. Kafka and the registry are shared.
pub struct StockBed {
    service: Service,
    /// Its databases have no extensions yet.
    pub bed: Bed,
}

impl StockBed {
    /// Debian's own servers, which have JIT, pg_partman, PostGIS and pg_repack.
    pub async fn from_debian() -> Self {
        let stock = Self::start(&[]).await;
        let publisher = stock.bed.publisher().await;
        assert!(publisher.holds("SELECT pg_jit_available()").await);
        stock
    }

    /// Debian's servers, with pg_cron's scheduler in the bed's databases.
    pub async fn with_cron() -> Self {
        let stock = Self::from_debian().await;
        let settings = json!({
            "shared_preload_libraries": "pg_cron",
            "cron.database_name": stock.bed.name,
        });
        stock.restart_with(settings).await;
        stock
    }

    /// Restarts both servers with these further settings.
    pub async fn restart_with(&self, settings: Value) {
        self.service.call(json!(["restart_with", settings])).await;
    }

    /// conda-forge's servers, with pgvector.
    pub async fn with_pgvector() -> Self {
        let programs = install_from_conda("pgvector", &["pgvector=0.8.1", "postgresql=18"]).await;
        Self::start(&[programs.to_str().unwrap()]).await
    }

    async fn start(arguments: &[&str]) -> Self {
        let mut stack = Stack::common().await;
        let service = Service::start("stock", arguments).await;
        stack.addresses.publisher_url = service.address("publisher").to_owned();
        stack.addresses.subscriber_url = service.address("subscriber").to_owned();
        let bed = Bed::on(stack).await;
        Self { service, bed }
    }

    /// A program of the servers' own installation.
    pub fn find_client(&self, name: &str) -> Client {
        Client {
            major: self.service.address("major").parse().unwrap(),
            path: Path::new(self.service.address("programs")).join(name),
        }
    }
}
