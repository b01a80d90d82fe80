//! `setup --create-schema`: creates the replicated tables that the subscriber lacks.
//!
//! [`pg_dump`] supplies the statements and their dependencies, [`catalog`] says which objects exist
//! and what they belong to, and [`plan`] chooses among them. Existing objects are never altered.
//!
//! A table commits together with its constraints, its deferred statements and its copy request, so
//! an interrupted run can be repeated. One transaction for all tables would overflow the server's
//! lock table.

mod archive;
mod catalog;
mod pg_dump;
mod plan;

use walbraid_consumer::policy::Failure;
use walbraid_consumer::table_sync::{self, Reason};
use walbraid_schemas::Stop;

pub(super) use self::plan::SchemaPlan;
use self::plan::{CreationTiming, SchemaBatch};
use super::{SetupProgress, SetupRun};
use crate::servers::copy_targets::{self, count, list};
use crate::servers::session::OrStop;

/// The settings that pg_dump's statements assume.
const BEGIN: &str = "BEGIN; SET LOCAL check_function_bodies = off;
    SET LOCAL standard_conforming_strings = on; SET LOCAL xmloption = content;
    SET LOCAL IntervalStyle = postgres; SET LOCAL client_min_messages = error";

impl SetupRun<'_> {
    /// Decides what to create, if `--create-schema` was given. Changes nothing.
    pub(super) async fn plan_schema(&self) -> Result<Option<SchemaPlan>, Stop> {
        if !self.creates_schema {
            return Ok(None);
        }
        pg_dump::require(self.publisher).await?;
        let tables = copy_targets::replicated(self.config, self.publisher).await?;
        let missing = copy_targets::missing(self.subscriber, &tables).await?;
        if missing.is_empty() {
            return Ok(Some(SchemaPlan::default()));
        }
        let settings = &self.config.producer.publisher;
        let entries = pg_dump::run(&settings.connect, self.publisher).await?;
        let catalog = catalog::read(
            self.publisher,
            self.subscriber,
            &settings.publications,
            &tables,
        )
        .await?;
        SchemaPlan::new(&entries, &catalog, self.copies_through_kafka()).map(Some)
    }

    pub(super) async fn create_schema(
        &self,
        plan: Option<&SchemaPlan>,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        let Some(plan) = plan else { return Ok(()) };
        for batch in &plan.batches {
            self.create_batch(batch).await?;
        }
        let tables: Vec<_> = plan
            .batches
            .iter()
            .flat_map(|batch| &batch.tables)
            .collect();
        match tables.len() {
            0 => made.say(false, "all replicated tables on the subscriber"),
            number => made.say(
                true,
                &format!("{} on the subscriber: {}", count(number), list(&tables)),
            ),
        }
        for (what, objects) in &plan.omitted {
            tracing::warn!("did not create {what}: {}", list(objects));
        }
        if !plan.invokers.is_empty() {
            tracing::warn!(
                hint = "To restore one, give it its owner with ALTER ROUTINE ... OWNER TO, and \
                        then run ALTER ROUTINE ... SECURITY DEFINER.",
                "created SECURITY DEFINER functions as SECURITY INVOKER, because they belong to \
                 the subscriber's role: {}",
                list(&plan.invokers)
            );
        }
        Ok(())
    }

    /// A table that was dropped and is created again has had its first copy.
    async fn request_new_tables(&self, batch: &SchemaBatch) -> Result<(), Failure> {
        let (subscriber, stream) = (self.subscriber, &self.config.stream);
        let known = table_sync::read(subscriber, stream)
            .await?
            .into_iter()
            .map(|one| one.table);
        let recreated: Vec<_> = known.filter(|table| batch.tables.contains(table)).collect();
        table_sync::request(subscriber, stream, &recreated, Reason::Resync).await?;
        table_sync::request(subscriber, stream, &batch.tables, Reason::Initial).await
    }

    /// After an error setup ends, and the transaction is rolled back with its session.
    async fn create_batch(&self, batch: &SchemaBatch) -> Result<(), Stop> {
        let (subscriber, stream) = (self.subscriber, &self.config.stream);
        subscriber
            .batch_execute(BEGIN)
            .await
            .or_stop("subscriber")?;
        for step in &batch.steps {
            let table = match &step.timing {
                CreationTiming::Now => {
                    let created = subscriber
                        .batch_execute(&step.sql)
                        .await
                        .or_stop("subscriber");
                    created.map_err(|stop| not_created(&step.object, stop))?;
                    continue;
                }
                CreationTiming::AfterLoad(table) => Some(table),
                CreationTiming::AfterAllLoads => None,
            };
            table_sync::defer(subscriber, stream, table, &step.sql)
                .await
                .map_err(Failure::into_stop)?;
        }
        if self.copies_through_kafka() {
            self.request_new_tables(batch)
                .await
                .map_err(Failure::into_stop)?;
        }
        subscriber
            .batch_execute("COMMIT")
            .await
            .or_stop("subscriber")
    }
}

fn not_created(object: &str, mut stop: Stop) -> Stop {
    stop.message = format!("cannot create {object}: {}", stop.message);
    let own = "Fix the cause or create the object yourself, then repeat the command.";
    let hint = stop
        .hint
        .take()
        .map_or(own.to_owned(), |hint| format!("{hint} {own}"));
    stop.hint(hint)
}
