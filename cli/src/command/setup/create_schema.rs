//! `setup --create-schema`: creates the replicated tables that the subscriber lacks.
//!
//! [`pg_dump`] supplies the statements and their dependencies, [`catalog`] says which objects exist
//! and what they belong to, and [`plan`] chooses among them. Existing objects are never altered.
//!
//! A table commits together with its constraints, its deferred statements and its copy request, so
//! an interrupted run can be repeated. One transaction for all tables would overflow the server's
//! lock table. [`whole`] creates the whole schema instead.

mod archive;
mod catalog;
mod pg_dump;
mod plan;
mod whole;

use walbraid_consumer::policy::Failure;
use walbraid_consumer::table_sync::{self, Reason};
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;

use self::archive::ObjectAddress;
use self::plan::{CreationTiming, SchemaBatch, SchemaPlan};
use self::whole::WholeSchemaPlan;
use super::{SetupProgress, SetupRun};
use crate::args::SchemaExtent;
use crate::servers::copy_targets::{self, count, list};
use crate::servers::session::OrStop;

/// The settings that pg_dump's statements assume.
const BEGIN: &str = "BEGIN; SET LOCAL check_function_bodies = off;
    SET LOCAL standard_conforming_strings = on; SET LOCAL xmloption = content;
    SET LOCAL IntervalStyle = postgres; SET LOCAL client_min_messages = error";

/// What `--create-schema` is going to create.
pub(super) struct SchemaCreation {
    dumped: SchemaPlan,
    whole: Option<WholeSchemaPlan>,
}

impl SetupRun<'_> {
    /// Decides what to create, if `--create-schema` was given. Changes nothing.
    pub(super) async fn plan_schema(&self) -> Result<Option<SchemaCreation>, Stop> {
        let Some(extent) = self.schema_extent else {
            return Ok(None);
        };
        let tables = copy_targets::replicated(self.config, self.publisher).await?;
        let mut creation = SchemaCreation {
            dumped: SchemaPlan::default(),
            whole: None,
        };
        if extent == SchemaExtent::All {
            let whole = WholeSchemaPlan::read(self.config).await?;
            if !whole.dumped.is_empty() {
                creation.dumped = self.plan_dump(&tables, Some(&whole.dumped)).await?;
            }
            creation.whole = Some(whole);
        } else {
            pg_dump::find(self.publisher).await?;
            if !copy_targets::missing(self.subscriber, &tables)
                .await?
                .is_empty()
            {
                creation.dumped = self.plan_dump(&tables, None).await?;
            }
        }
        Ok(Some(creation))
    }

    /// Plans the `wanted` objects, or else the missing tables, with what they need.
    async fn plan_dump(
        &self,
        tables: &[TableName],
        wanted: Option<&[ObjectAddress]>,
    ) -> Result<SchemaPlan, Stop> {
        let settings = &self.config.producer.publisher;
        let entries = pg_dump::run(&settings.connect, self.publisher).await?;
        let catalog = catalog::read(
            self.publisher,
            self.subscriber,
            &settings.publications,
            tables,
        )
        .await?;
        match wanted {
            Some(wanted) => Ok(SchemaPlan::for_objects(&entries, &catalog, wanted)),
            None => SchemaPlan::new(&entries, &catalog, self.copies_through_kafka()),
        }
    }

    async fn create_whole(
        &self,
        whole: &mut WholeSchemaPlan,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        let outcome = whole
            .create(self.config, self.copies_through_kafka())
            .await?;
        match (outcome.objects, outcome.tables.len()) {
            (0, _) => made.say(false, "the schema on the subscriber"),
            (objects, tables) => {
                let (tables, names) = (count(tables), list(&outcome.tables));
                let what = format!("{objects} objects on the subscriber, with {tables}: {names}");
                made.say(true, what.trim_end_matches(": "));
            }
        }
        if !outcome.differing.is_empty() {
            tracing::warn!(
                event = "objects_differ",
                hint =
                    "`walbraid schema diff` shows how, and `walbraid schema apply` changes them.",
                "objects still differ from the publisher's: {}",
                list(&outcome.differing)
            );
        }
        Ok(())
    }

    pub(super) async fn create_schema(
        &self,
        creation: Option<&mut SchemaCreation>,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        let Some(SchemaCreation {
            dumped: plan,
            whole,
        }) = creation
        else {
            return Ok(());
        };
        for batch in &plan.batches {
            self.create_batch(batch).await?;
        }
        if let Some(whole) = whole {
            return self.create_whole(whole, made).await;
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
            tracing::warn!(
                event = "objects_not_created",
                "did not create {what}: {}",
                list(objects)
            );
        }
        if !plan.opaque.is_empty() {
            tracing::warn!(
                event = "dependencies_unknown",
                hint = "Use --create-schema=all, or create those objects yourself.",
                "PostgreSQL does not record what these functions use, so that was not created: {}",
                list(&plan.opaque)
            );
        }
        if !plan.invokers.is_empty() {
            tracing::warn!(
                event = "security_definer_removed",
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
