//! `walbraid setup`: makes what a stream needs, on all servers, and can be run again.
//!
//! Owns the order, in which a crash at any place leaves nothing that the next run does not know:
//!
//! 1. the `walbraid` schema on the subscriber, which an older version is upgraded to;
//! 2. the stream is announced there with a fresh incarnation, and only if no slot of its name
//!    exists, or one that can be adopted (`stream_slot`): from here on such a slot is ours;
//! 3. the topic (that it is ours is kept before it is made);
//! 4. the slot; its consistent point is where the stream starts;
//! 5. the first heartbeat at that point: the place of the slot in the log;
//! 6. start, lanes and anchor origins in one synchronous commit: the stream is ready.
//!
//! A run that finds the announcement goes on from there with the same incarnation. A run that finds
//! the stream ready looks only whether all of it is still there. Existing rows come through Kafka
//! (`initial`) or from a command of the user's (`copy`). Rows that walbraid does not copy are
//! `unverified`. If the slot is another subscriber's, `join` replaces steps 2 to 6.
//!
//! A stream without a subscriber is set up by `founder`, and `clone` starts a subscriber from a
//! physical copy. A cutover's reverse stream stops after step 4, and `reversal` takes the other
//! steps at a later position.
//!
//! With replicated DDL, `schema_start` creates the subscriber's tables between steps 4 and 5.
//!
//! If the topic of a ready stream is missing or empty, `relocation` continues the stream in it.
//!
//! The publication (`publishing`) and the DDL capture (`ddl`) belong to the publisher's database,
//! and are created before step 1.
//!
//! Before any of it, all servers are looked at (`before`): what can be known to refuse does so
//! while nothing is made. What is made stays when something fails later, because another run may be
//! going on from it, and a heartbeat whose acknowledgement is lost may be in the log; the HINT says
//! how it is taken away.
//!
//! Each object that is created or found is reported to the operator.

mod before;
mod clocks;
mod clone;
mod create_schema;
mod ddl;
mod export;
mod fitness;
mod founder;
mod initial;
mod join;
mod migration;
mod progress;
mod publishing;
mod relocation;
pub(crate) mod reversal;
mod schema_start;
mod source;
mod table_sync;
mod tracking;
mod unverified;

use tokio::sync::OnceCell;
use uuid::Uuid;
use walbraid_producer::claim::slot_position;
use walbraid_producer::hints::BEGIN_ANEW;
use walbraid_producer::log::{growth, topic};
use walbraid_producer::source::{facts, publication};
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::{Incarnation, Lsn, Stop, StopKind};
use walbraid_subscriber::store::schema::{self, Installed};
use walbraid_subscriber::store::schema_maps::SchemaClaim;
use walbraid_subscriber::store::scrubs::clear_cutover;
use walbraid_subscriber::store::streams::{self, Announced, Stream};
use walbraid_wire::replication::SystemIdentity;

use self::create_schema::SchemaCreation;
use self::progress::SetupProgress;
use self::source::SourceSetup;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::{SchemaExtent, SetupArgs};
use crate::operator::signals::Interrupts;
use crate::servers::extensions::{self, jobs};
use crate::servers::publisher::exclusions;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::startup::resume;
use crate::servers::stream_slot;
use crate::servers::subscriber::{
    conflicts, fan_out, has_foreign_schema, marks, refuse_foreign_schema, statistics,
};
use crate::stream::export::refuse_sealed_export;
use crate::stream::lifecycle::{PhaseInquiry, StreamCommand};
use crate::text::append_sentence;

/// The schema holds row values, so its tables cannot be readable for every role that takes backups.
const BACKUP_NOTE: &str = "to back up the subscriber, run pg_dump as a superuser or a member of \
    pg_read_all_data, or add --exclude-schema=walbraid as \"walbraid help backups\" shows";

const PUBLICATION_NOTE: &str =
    "The new publication remains. If you give the stream up, run \"walbraid teardown\".";

/// Sets the stream up. Returns the warnings about tables that now refuse UPDATE and DELETE.
pub async fn set_up_stream(
    config: &Config,
    options: &SetupArgs,
    operator: &'static dyn Operator,
) -> Result<Vec<Finding>, Stop> {
    if !options.is_reversal && config.lone_export().is_some() {
        Box::pin(refuse_sealed_export(config)).await?;
    }
    let publisher = session::publisher(config, "walbraid setup").await?;
    Box::pin(before::refuse_untrusted_code(config, options, &publisher)).await?;
    let creation = publishing::create_missing(config, options, &publisher, operator);
    let has_published = Box::pin(creation).await?;
    let outcome = Box::pin(set_up(config, options, &publisher, has_published, operator)).await;
    outcome.map_err(|mut stop| {
        if has_published {
            append_sentence(&mut stop.hint, PUBLICATION_NOTE);
        }
        stop
    })?;
    Box::pin(exclusions::record_names(config, &publisher)).await?;
    // The stream is set up, whether or not its protection can be assessed.
    let protection = Box::pin(stream_slot::assess_protection(config, "walbraid setup")).await;
    if let Ok(Some(protection)) = protection {
        for warning in protection.list_lasting_warnings() {
            before::report_warning(operator, warning);
        }
    }
    let publications = &config.producer.publisher.publications;
    let warnings = walbraid_producer::identity_findings(&publisher, publications).await;
    warnings.or_stop("publisher")
}

async fn set_up(
    config: &Config,
    options: &SetupArgs,
    publisher: &Session,
    has_published: bool,
    operator: &'static dyn Operator,
) -> Result<(), Stop> {
    let identity = fit(config, publisher).await?;
    // The new server of a cutover lacks what was excluded.
    if !options.is_reversal
        && let Some(stop) = Box::pin(exclusions::find_refusal(config, publisher)).await?
    {
        return Err(stop);
    }
    export::check_tables(config, options, publisher).await?;
    Box::pin(before::report_gaps(config, publisher, operator)).await?;
    let source = SourceSetup {
        config,
        publisher,
        identity: &identity,
    };
    if options.for_clone {
        let inquiry = PhaseInquiry::new(config, StreamCommand::SetupForClone);
        let phase = inquiry.with_publisher(publisher).connect_and_read().await;
        phase.admit(&config.stream, StreamCommand::SetupForClone)?;
        Box::pin(refuse_sealed_export(config)).await?;
        return Box::pin(source.set_up_for_clone(operator)).await;
    }
    if let Some(export) = config.lone_export() {
        return Box::pin(source.set_up_lone_export(export, options, operator)).await;
    }
    let subscriber = session::subscriber(config, "walbraid setup").await?;
    let mut setup = SetupRun {
        config,
        copy: options.copy.as_deref(),
        schema_extent: options.create_schema,
        is_reversal: options.is_reversal,
        accepts_locale: options.accept.is_some(),
        publisher,
        subscriber: &subscriber,
        identity,
        has_cloned_rows: OnceCell::new(),
    };
    if !Box::pin(setup.admit(operator)).await? {
        return Ok(());
    }
    if !options.is_reversal {
        if config.export.is_some() && !setup.is_stream_ready().await? {
            Box::pin(refuse_sealed_export(config)).await?;
        }
        for warning in extensions::check(publisher, &subscriber).await {
            before::report_warning(operator, &warning);
        }
    }
    if setup.schema_extent.is_none() && options.from_clone.is_none() {
        setup.schema_extent = Box::pin(setup.choose_schema_extent()).await?;
    }
    let mut made = SetupProgress::new(operator).quiet_if(options.is_reversal);
    made.has_published = has_published;
    match options.from_clone {
        Some(given) if !setup.is_stream_ready().await? => {
            Box::pin(setup.join_as_clone(given, &mut made)).await?;
        }
        Some(given) => {
            Box::pin(setup.check_repetition(given, operator)).await?;
            Box::pin(setup.create_or_join(&mut made)).await?;
        }
        None => Box::pin(setup.create_or_join(&mut made)).await?,
    }
    Box::pin(jobs::resume_paused(
        (publisher, &subscriber),
        &config.stream,
        operator,
    ))
    .await?;
    clear_cutover(&subscriber, &config.stream).await?;
    if tracking::track_deletes(config).await? {
        made.say(true, "triggers that track deletes on the subscriber");
    }
    Box::pin(clocks::await_publisher_clock(
        config,
        publisher,
        &subscriber,
    ))
    .await?;
    export::create_topics(config, &mut made).await?;
    for (source, target) in config.schema_map().pairs() {
        operator.report(&format!(
            "the publisher's schema \"{source}\" is \"{target}\" on the subscriber"
        ));
    }
    made.conclude();
    if !made.nothing && !options.is_reversal {
        operator.report(BACKUP_NOTE);
    }
    Ok(())
}

/// What the announcement leaves to do.
enum AnnouncementOutcome {
    /// Nothing.
    Ready(Stream),
    /// Everything from the topic on; what is there of it is ours.
    Unfinished(Stream),
}

use AnnouncementOutcome::{Ready, Unfinished};

/// Checks the publisher before anything is made, and says which one it is.
async fn fit(config: &Config, session: &Session) -> Result<SystemIdentity, Stop> {
    let settings = &config.producer.publisher;
    let facts = facts::facts(session).await.or_stop("publisher")?;
    facts::require_usable(&facts, settings)?;
    let names = &settings.publications;
    let found = publication::existing(session, &facts, names)
        .await
        .or_stop("publisher")?;
    let differing = publication::contradictory(session, names).await;
    let stop = publication::unpublished(names, &found).or(differing.or_stop("publisher")?);
    if let Some(stop) = stop {
        return Err(stop);
    }
    stream_slot::refuse_unfit_standby(config, session).await?;
    session::identify(config).await
}

struct SetupRun<'a> {
    config: &'a Config,
    /// The command that copies the rows that are there.
    copy: Option<&'a str>,
    schema_extent: Option<SchemaExtent>,
    /// Whether a cutover prepares the stream, and gives it its start later.
    is_reversal: bool,
    accepts_locale: bool,
    publisher: &'a Session,
    subscriber: &'a Session,
    identity: SystemIdentity,
    /// Whether the subscriber is a clone with published rows, once that has been examined.
    has_cloned_rows: OnceCell<bool>,
}

impl SetupRun<'_> {
    fn source(&self) -> SourceSetup<'_> {
        SourceSetup {
            config: self.config,
            publisher: self.publisher,
            identity: &self.identity,
        }
    }

    /// The stream as it is configured, with an incarnation of its own.
    fn configured(&self) -> Stream {
        let producer = &self.config.producer;
        Stream {
            name: self.config.stream.clone(),
            incarnation: Incarnation(Uuid::new_v4().into_bytes()),
            publisher_system_identifier: self.identity.system_identifier.clone(),
            publisher_database: self.identity.database.clone().unwrap_or_default(),
            slot: producer.publisher.slot.clone(),
            topic: producer.kafka.topic.clone(),
            start_lsn: Lsn::INVALID,
        }
    }

    /// Fails if the stream's phase forbids a setup. Returns false if the stream has ended, after
    /// upgrading the schema: the remedies for its other parts would overwrite the subscriber.
    async fn admit(&self, operator: &'static dyn Operator) -> Result<bool, Stop> {
        // A cutover has been admitted itself. A schema that this role cannot use is refused later.
        if self.is_reversal || has_foreign_schema(self.subscriber).await? {
            return Ok(true);
        }
        let inquiry = PhaseInquiry::new(self.config, StreamCommand::Setup);
        let phase = inquiry
            .with_publisher(self.publisher)
            .read(Ok(self.subscriber))
            .await;
        phase.admit(&self.config.stream, StreamCommand::Setup)?;
        if !(phase.finishes(StreamCommand::Setup) && self.is_stream_ready().await?) {
            return Ok(true);
        }
        self.install(&mut SetupProgress::new(operator)).await?;
        let end = phase.describe(&self.config.stream).message;
        operator.report(&format!("{end}, so there is nothing to set up"));
        Ok(false)
    }

    /// Creates the stream, joins it, or checks that all of it exists.
    async fn create_or_join(&self, made: &mut SetupProgress) -> Result<(), Stop> {
        refuse_foreign_schema(self.subscriber).await?;
        conflicts::refuse_before_setup(self.config, self.subscriber).await?;
        let stream = self.configured();
        let claim = Box::pin(self.claim_schemas(made.operator)).await?;
        let joinable = self.look_before(&stream).await?;
        Box::pin(self.check_migration(made.operator)).await?;
        let is_new = !self.is_reversal && !self.is_stream_ready().await?;
        let mut plan = self.plan_schema(made.operator).await?;
        if is_new {
            Box::pin(self.refuse_loop()).await?;
            if plan.is_none() && self.copy.is_none() {
                self.require_fitting_tables(None).await?;
            }
        }
        if self.source().prepare_publisher(made).await? {
            plan = self.plan_schema(made.operator).await?;
        }
        if is_new {
            self.source().refuse_key_readers().await?;
        }
        match joinable {
            Some(joinable) => {
                self.join(stream, &claim, &joinable, plan.as_mut(), made)
                    .await
            }
            None => self.run(stream, &claim, plan.as_mut(), made).await,
        }
    }

    async fn run(
        &self,
        stream: Stream,
        claim: &SchemaClaim,
        mut plan: Option<&mut SchemaCreation>,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        self.install(made).await?;
        let announcement = self.announce(stream, claim).await?;
        if let Unfinished(stream) = &announcement
            && let Some(plan) = plan.take_if(|_| self.can_start_at_schema())
        {
            made.option = self.schema_extent.map(SchemaExtent::name_option);
            let outcome = Box::pin(self.start_at_schema(stream.clone(), plan, made)).await;
            return outcome.map_err(|stop| made.left(stop, false));
        }
        let version = self.read_exposed_version().await?;
        self.create_schema(plan, made).await?;
        match announcement {
            Ready(stream) => self.look(&stream, made).await,
            Unfinished(stream) if self.is_reversal => {
                streams::record_reversal(self.subscriber, &stream.name).await?;
                self.make(stream, made).await
            }
            Unfinished(stream) => {
                let outcome = self.make(stream, made).await;
                outcome.map_err(|stop| made.left(stop, self.copy.is_some()))?;
                let has_migrated = self.warn_of_migration(version).await;
                match self.copy {
                    Some(_) => fitness::require_fitting_copy(self.config, has_migrated).await,
                    None => Ok(()),
                }
            }
        }
    }

    async fn install(&self, made: &mut SetupProgress) -> Result<(), Stop> {
        let mut installed = schema::install(self.subscriber).await?;
        if self.subscriber.has_upgraded {
            installed = Installed::Upgraded;
        }
        made.say(
            installed != Installed::Found,
            match installed {
                Installed::Upgraded => "newer tables in schema \"walbraid\" on the subscriber",
                _ => "schema \"walbraid\" on the subscriber",
            },
        );
        Ok(())
    }

    async fn announce(
        &self,
        mut stream: Stream,
        claim: &SchemaClaim,
    ) -> Result<AnnouncementOutcome, Stop> {
        match streams::announce_mapped(self.subscriber, &stream, claim).await? {
            Announced::New => Ok(Unfinished(stream)),
            Announced::Unfinished(incarnation) => {
                stream.incarnation = incarnation;
                Ok(Unfinished(stream))
            }
            Announced::Ready(stream) => Ok(Ready(*stream)),
        }
    }

    async fn create_topics(&self, stream: &Stream, made: &mut SetupProgress) -> Result<(), Stop> {
        let claim = async { Ok(streams::claim_topic(self.subscriber, &stream.name).await?) };
        self.source().create_topic(claim, made).await?;
        self.source().create_side_topics(made).await
    }

    async fn make(&self, mut stream: Stream, made: &mut SetupProgress) -> Result<(), Stop> {
        self.create_topics(&stream, made).await?;
        // Taken before the slot exists, so that DDL during the copy is noticed.
        let inventory = marks::inventory(self.config).await?;
        let (start_lsn, interrupts) = self.slot(&stream.slot, made).await?;
        stream.start_lsn = start_lsn;
        let finishing = self.finish(stream, inventory, made);
        match interrupts {
            // Cut off as by a crash: the next run goes on from there.
            Some(mut interrupts) => interrupts.end(finishing).await,
            None => finishing.await,
        }
    }

    /// What is left to do once the slot stands.
    async fn finish(
        &self,
        mut stream: Stream,
        inventory: Inventory,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        if !self.is_reversal {
            stream.start_lsn = self
                .source()
                .first_heartbeat(stream.incarnation, stream.start_lsn, made)
                .await?;
        }
        self.request_copies(&inventory, made).await?;
        Box::pin(self.mark_unplanned_clone(&inventory, made)).await?;
        if self.copy.is_some() {
            walbraid_subscriber::conflicts::mark_copied(self.subscriber, &stream.name).await?;
        }
        walbraid_subscriber::marks::set_baseline(self.subscriber, &stream.name, inventory).await?;
        if self.is_reversal {
            // The registry must not refuse the first record, when the cutover cannot go back.
            let producer = &self.config.producer;
            return walbraid_producer::register_envelope(producer).await;
        }
        if !self.copies_through_kafka() {
            let may_lag = self.config.consumer.replication.may_be_two_way();
            Box::pin(unverified::mark_tables(self.config, may_lag, made.operator)).await?;
        }
        self.make_ready(&stream, made).await?;
        if self.copy.is_some() {
            statistics::collect_copied(self.subscriber, self.config, made.operator).await?;
        }
        Ok(())
    }

    async fn make_ready(&self, stream: &Stream, made: &mut SetupProgress) -> Result<(), Stop> {
        let lanes = self.config.producer.kafka.partitions.unsigned_abs();
        streams::create(self.subscriber, stream, lanes).await?;
        let Stream {
            name, start_lsn, ..
        } = stream;
        made.say(true, &format!("stream \"{name}\" starting at {start_lsn}"));
        Ok(())
    }

    /// The slot's consistent point, and the signals if a copy has begun to listen for them.
    async fn slot(
        &self,
        name: &str,
        made: &mut SetupProgress,
    ) -> Result<(Lsn, Option<Interrupts>), Stop> {
        let (found, adopts) = self.source().find_own_slot(name).await?;
        let (start, interrupts) = match (found, self.copy) {
            (None, None) => (self.source().create_slot(adopts).await?, None),
            (None, Some(command)) => {
                let copying = self.slot_with_copy(command, adopts, made.operator);
                let (start, interrupts) = copying.await?;
                (start, Some(interrupts))
            }
            // A producer may have read from it since: then the log says where it began.
            (Some(start), None) => (start, None),
            (Some(_), Some(_)) => return Err(table_sync::too_late(name, false)),
        };
        made.note_slot(found.is_none(), adopts, name, start);
        Ok((start, interrupts))
    }

    /// Fails if the subscriber is a restored dump. The schema must be up to date.
    async fn require_anchor(&self, stream: &Stream) -> Result<(), Stop> {
        let database = streams::database_oid(self.subscriber).await?;
        let origins = streams::origins(database, stream, 0);
        Ok(origins.require_anchor(self.subscriber).await?)
    }

    /// Looks whether everything of a stream that is ready is there.
    async fn look(&self, stream: &Stream, made: &mut SetupProgress) -> Result<(), Stop> {
        self.require_anchor(stream).await?;
        let is_new = Box::pin(self.start_empty_topic(stream, made)).await?;
        let (kafka, limits) = (&self.config.producer.kafka, &self.config.producer.limits);
        let producer = &self.config.producer;
        if growth::add_lanes(producer, stream.incarnation).await? {
            let (lanes, name) = (kafka.partitions, &kafka.topic);
            made.say(
                true,
                &format!("partitions for {lanes} lanes in topic \"{name}\""),
            );
        }
        let topic = topic::find(kafka).await?;
        if let Some(stop) = topic::unfit(topic.as_ref(), kafka, limits) {
            return Err(stop);
        }
        if !is_new {
            made.say(false, &format!("topic \"{}\"", kafka.topic));
            Box::pin(self.mark_partial_mirror(stream, made.operator)).await?;
        }
        self.source().create_side_topics(made).await?;
        let slot = self.publisher.inspect_slot(&stream.slot).await?;
        self.source()
            .usable(slot.as_ref(), &stream.slot)
            .map_err(|stop| match (stop.kind, stop.hint.clone()) {
                // The configuration may be a second stream's, with the first one's name.
                (StopKind::SlotForeign, Some(hint)) => stop.hint(format!(
                    "{hint} Only if this stream has lost its own slot: {BEGIN_ANEW}"
                )),
                _ => stop.hint(BEGIN_ANEW),
            })?;
        made.say(false, &format!("slot \"{}\"", stream.slot));
        let mut producer = fan_out::producer_config(self.config).await;
        resume::allow_resuming(&mut producer, self.config);
        if producer.stream == self.config.stream {
            producer.stream = Box::pin(self.find_producer_stream()).await?;
        }
        if let Some(stop) = slot_position::look(&producer).await? {
            return Err(stop);
        }
        Box::pin(self.follow_topic(stream, is_new, made)).await?;
        let settings = &self.config.producer.publisher;
        let enabled = walbraid_producer::enable_failover(self.publisher, settings).await;
        if enabled.or_stop("publisher")? {
            made.say(
                true,
                &format!("failover option of slot \"{}\"", stream.slot),
            );
        }
        let Stream {
            name, start_lsn, ..
        } = stream;
        made.say(false, &format!("stream \"{name}\" starting at {start_lsn}"));
        Ok(())
    }
}
