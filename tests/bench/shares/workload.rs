//! The workloads of `shares`, which are those of `end-to-end`, of `shapes` and of the demo.

use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;

use crate::end_to_end::workload::Workload;
use crate::shapes::workload::{ShapeWorkload, list_workloads};

/// A quarter of a backlog of `end-to-end` is 15,000 transactions, or 2,500 with the trigger.
const BACKLOG_PERCENT: u32 = 25;
/// The name of the demo's schema, and of its publication.
const SHOP_NAME: &str = "walbraid_demo";
const SHOP_LOAD: [&str; 4] = ["demo", "--only=load", "--seconds=20", "--rate=500"];

pub(super) enum ShareWorkload {
    EndToEnd(Workload),
    Shape(ShapeWorkload),
    /// The demo's shop: hot tills, foreign keys, renamed products and a table without a key.
    Shop,
}

impl ShareWorkload {
    pub(super) fn list() -> [Self; 6] {
        let mut shapes = list_workloads().into_iter();
        let tpcc = shapes.find(|shape| shape.name == "tpcc").unwrap();
        [
            Self::EndToEnd(Workload::Pgbench),
            Self::EndToEnd(Workload::Sysbench),
            Self::EndToEnd(Workload::Mix),
            Self::Shop,
            Self::Shape(tpcc),
            Self::EndToEnd(Workload::Trigger),
        ]
    }

    /// The control's table has a replica trigger, and is not listed in `consumer.parallel_safe`.
    pub(super) fn is_control(&self) -> bool {
        matches!(self, Self::EndToEnd(Workload::Trigger))
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::EndToEnd(workload) => workload.name(),
            Self::Shape(shape) => shape.name,
            Self::Shop => "shop",
        }
    }

    pub(super) fn schema(&self) -> &'static str {
        match self {
            Self::EndToEnd(_) | Self::Shape(_) => "public",
            Self::Shop => SHOP_NAME,
        }
    }

    /// Creates the same tables and rows on both sides.
    pub(super) async fn create_tables(&self, bed: &Bed) {
        match self {
            Self::EndToEnd(workload) => workload.prepare(bed, BACKLOG_PERCENT).await,
            Self::Shape(shape) => bed.both(&shape.build_schema()).await,
            Self::Shop => {
                let pipeline = bed.not_set_up(&configure_shop(bed));
                pipeline.succeed(&["demo", "--only=shop"]).await;
            }
        }
    }

    pub(super) async fn write_backlog(&self, bed: &Bed) {
        match self {
            Self::EndToEnd(workload) => workload.write_backlog(bed, BACKLOG_PERCENT).await,
            Self::Shape(shape) => bed.run_on_publisher(&shape.build_backlog(0)).await,
            Self::Shop => {
                // The load watches a subscriber, so it needs a running stream of its own.
                let mut pipeline = bed.pipeline_with(&configure_shop(bed)).await;
                pipeline.succeed(&SHOP_LOAD).await;
                pipeline.terminate().await;
                pipeline.succeed(&["teardown", "--yes"]).await;
            }
        }
    }
}

fn configure_shop(bed: &Bed) -> Config {
    let mut config = bed.config();
    config.text("publisher", "publication", SHOP_NAME);
    config
}
