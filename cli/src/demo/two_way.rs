//! `walbraid demo --two-way`: both servers write the same rows, and end equal.
//!
//! A consumer is killed in the middle. The writes during its outage conflict with those that it
//! applies afterwards.

use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;
use walbraid_admin::config::Config;
use walbraid_admin::operator::options::SetupArgs;
use walbraid_admin::operator::signals::Interrupts;
use walbraid_admin::servers::session::{self, OrStop, Session};
use walbraid_schemas::{Stop, StopKind};

use super::kill::KillState;
use super::process::DemoPipeline;
use super::servers::{DemoDirection, DemoServers};
use super::shop::{self, ShopTable};
use super::{compare, drain, remove_stream};
use crate::args::DemoArgs;
use crate::command::setup;
use crate::report::output::line;

const ROWS: i32 = 200;
const TABLE: ShopTable = ShopTable {
    name: "price",
    key: "id",
};
const CREATE: &str = "
CREATE SCHEMA walbraid_demo;
COMMENT ON SCHEMA walbraid_demo IS 'walbraid demo: may be dropped';
CREATE TABLE walbraid_demo.price (id int PRIMARY KEY, cents int NOT NULL);
CREATE PUBLICATION walbraid_demo FOR TABLE walbraid_demo.price";
const UPSERT: &str = "
INSERT INTO walbraid_demo.price VALUES ($1, random() * 100000)
ON CONFLICT (id) DO UPDATE SET cents = excluded.cents";
const DELETE: &str = "DELETE FROM walbraid_demo.price WHERE id = $1";
const CONFLICTS: &str = "
SELECT coalesce(string_agg(n || ' ' || conflict_type, ', ' ORDER BY n DESC), 'none'),
       coalesce(sum(n), 0)::bigint
FROM (SELECT conflict_type, count(*) AS n FROM walbraid.conflicts WHERE stream = $1 GROUP BY 1) c";

/// The stream that one server receives, and a session with that server.
struct TwoWayNode {
    name: &'static str,
    config: Config,
    pipeline: DemoPipeline,
    session: Session,
}

/// Runs the demo and removes its streams and tables.
pub(super) async fn run(
    options: &DemoArgs,
    servers: &DemoServers,
    directory: &Path,
    interrupts: &mut Interrupts,
) -> Result<(), Stop> {
    let node = async |name, incoming, outgoing| {
        let flow = DemoDirection {
            name: incoming,
            opposite: Some(outgoing),
            is_reversed: name == "A",
            replicates_ddl: false,
            is_two_phase: false,
            partitions: options.partitions,
        };
        let directory = directory.join(incoming);
        let config = servers.write_configuration(&directory, &flow)?;
        let session = session::subscriber(&config, "walbraid demo").await?;
        let pipeline = DemoPipeline::new(&directory, options.consumers);
        Ok::<_, Stop>(TwoWayNode {
            name,
            config,
            pipeline,
            session,
        })
    };
    let mut nodes = [
        node("A", "demo_back", "demo").await?,
        node("B", "demo", "demo_back").await?,
    ];
    shop::refuse_foreign(&nodes[0].config).await?;
    clean(&nodes).await?;
    let shown = interrupts.end(Box::pin(show(options, &mut nodes))).await;
    for node in &mut nodes {
        node.pipeline.end().await;
    }
    let result = shown.and(clean(&nodes).await);
    let remove = |name| std::fs::remove_dir_all(directory.join(name));
    if result.is_err() || remove("demo").and(remove("demo_back")).is_err() {
        line(format_args!("logs are in {}", directory.display()));
    }
    // This fails, as it should, if the directory has other files.
    let _ = std::fs::remove_dir(directory);
    result
}

/// Removes the streams first, because a running one refuses and must keep its tables.
async fn clean(nodes: &[TwoWayNode; 2]) -> Result<(), Stop> {
    for node in nodes {
        remove_stream(&node.config).await?;
    }
    for node in nodes {
        shop::close(&node.config).await?;
    }
    Ok(())
}

async fn show(options: &DemoArgs, nodes: &mut [TwoWayNode; 2]) -> Result<(), Stop> {
    for node in &*nodes {
        node.session.batch_execute(CREATE).await.or_stop("demo")?;
    }
    for node in &*nodes {
        line(format_args!("walbraid setup: the stream to {}", node.name));
        setup::run(&node.config, &SetupArgs::default()).await?;
    }
    nodes
        .iter_mut()
        .try_for_each(|node| node.pipeline.start())?;
    drain_both(nodes).await?;
    line(format_args!(
        "A and B insert, update and delete the same {ROWS} rows"
    ));
    let began = Instant::now();
    let mut kill = KillState::at(began + Duration::from_secs(options.seconds) / 2);
    for second in 1..=options.seconds {
        let end = began + Duration::from_secs(second);
        let [a, b] = &*nodes;
        let (on_a, on_b) =
            tokio::try_join!(a.write(options.rate, end), b.write(options.rate, end))?;
        let conflicts = a.conflicts().await?.1 + b.conflicts().await?.1;
        line(format_args!(
            "{second:>4} s  writes on A {on_a:>5}  on B {on_b:>5}  conflicts so far {conflicts}"
        ));
        nodes
            .iter_mut()
            .try_for_each(|node| node.pipeline.check())?;
        kill.step(&mut nodes[0].pipeline.consumers[0]).await?;
    }
    kill.finish(&mut nodes[0].pipeline.consumers[0]).await?;
    drain_both(nodes).await?;
    for node in &*nodes {
        line(format_args!(
            "conflicts on {}: {}",
            node.name,
            node.conflicts().await?.0
        ));
    }
    let tables = compare::compare(&nodes[0].session, &nodes[1].session, &[TABLE])
        .await
        .or_stop("demo")?;
    if let Some(difference) = tables.into_iter().find_map(|table| table.difference) {
        return Err(Stop::new(
            StopKind::Internal,
            format!("the servers differ: {difference}"),
        ));
    }
    line("both sides are equal");
    Ok(())
}

async fn drain_both(nodes: &mut [TwoWayNode; 2]) -> Result<(), Stop> {
    for node in nodes {
        drain(&node.config, &mut Some(&mut node.pipeline), async || Ok(())).await?;
    }
    Ok(())
}

impl TwoWayNode {
    /// Writes at half of `rate` until `end`. Returns the number of transactions.
    async fn write(&self, rate: u64, end: Instant) -> Result<u64, Stop> {
        let period = Duration::from_micros((2_000_000 / rate).max(1));
        let mut pace = tokio::time::interval(period);
        let mut written = 0;
        while pace.tick().await < end && Instant::now() < end {
            let sql = if rand::random_ratio(1, 5) {
                DELETE
            } else {
                UPSERT
            };
            let id = rand::random_range(1..=ROWS);
            self.session.execute(sql, &[&id]).await.or_stop("demo")?;
            written += 1;
        }
        Ok(written)
    }

    /// The conflicts on this server: counts by type, and the total.
    async fn conflicts(&self) -> Result<(String, i64), Stop> {
        let row = self
            .session
            .query_one(CONFLICTS, &[&self.config.stream])
            .await
            .or_stop("demo")?;
        Ok((row.get(0), row.get(1)))
    }
}
