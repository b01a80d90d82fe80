//! `walbraid status`: where each lane of the stream is.
//!
//! Put together from what each server knows: the slot (what the producer has confirmed, whether it
//! is read), the end of the log (what is published, the last words of a producer that stopped), the
//! lane's row and lock on the subscriber (what is applied and flushed, whether anyone applies). The
//! names of the JSON form are stable.
//!
//! What is read here is judged in `lane`.

mod lane;
mod prepared;
mod silence;

use std::time::SystemTime;

use serde_json::{Value, json};
use walbraid_consumer::holder::{self, Holder};
use walbraid_consumer::policy::Failure;
use walbraid_consumer::schema;
use walbraid_consumer::status::{self, LaneStatus};
use walbraid_consumer::stream::{self, Stream};
use walbraid_producer::inspect;
use walbraid_producer::lane::inspect_within;
use walbraid_producer::slot::{self, Slot};
use walbraid_schemas::{Body, Lsn, Stop};

use crate::config::Config;
use crate::report::output::json as print_json;
use crate::servers::progress;
use crate::servers::refusal;
use crate::servers::session::{self, OrStop, Session};
use lane::{Lane, Runs};
use prepared::{OnPublisher, Prepared};

/// What the publisher says.
struct Publisher {
    lsn: Lsn,
    now: SystemTime,
    slot: Option<Slot>,
    prepared: Vec<OnPublisher>,
}

impl Publisher {
    /// Whether a producer reads the slot.
    fn is_read(&self) -> Runs {
        let slot = self.slot.as_ref();
        slot.is_some_and(|slot| slot.active_pid.is_some()).into()
    }
}

/// Prints the status. A server that is away leaves gaps, which are then the command's error.
pub(crate) async fn run(config: &Config, json: bool) -> Result<(), Stop> {
    let (lanes, away) = read(config).await?;
    if json {
        let lanes: Vec<Value> = lanes.iter().map(|lane| lane.json(&config.stream)).collect();
        let away: Vec<&str> = away.iter().map(|stop| stop.message.as_str()).collect();
        print_json(&json!({ "stream": config.stream, "lanes": lanes, "away": away }));
    } else {
        lanes.iter().for_each(|lane| lane.print(&config.stream));
    }
    away.into_iter().next().map_or(Ok(()), Err)
}

/// The lanes of the configured stream, and why some of it is not known. The subscriber must be
/// there: the stream stands in it.
async fn read(config: &Config) -> Result<(Vec<Lane>, Vec<Stop>), Stop> {
    let subscriber = session::subscriber(config, "walbraid status").await?;
    schema::require(&subscriber)
        .await
        .map_err(Failure::into_stop)?;
    let stream = stream::require(&subscriber, &config.stream)
        .await
        .map_err(Failure::into_stop)?;
    let mut away = Vec::new();
    let publisher = match ask_publisher(config, &stream.slot).await {
        Ok(publisher) => Some(publisher),
        Err(stop) => {
            away.push(stop);
            None
        }
    };
    let holders = holder::holders(&subscriber, &stream.name).await;
    let asked = Asked {
        config,
        publisher,
        holders: holders.map_err(Failure::into_stop)?,
        registry_away: unreachable_registry(config).await,
        subscriber,
        stream,
    };
    let rows = status::read(&asked.subscriber, &asked.stream.name).await;
    let mut lanes = Vec::new();
    for row in rows.map_err(Failure::into_stop)? {
        let (lane, kafka_away) = asked.lane(row).await?;
        lanes.push(lane);
        away.extend(kafka_away);
    }
    away.extend(asked.registry_away);
    Ok((lanes, away))
}

/// What is the same for all lanes of the stream, and was asked for once.
struct Asked<'a> {
    config: &'a Config,
    subscriber: Session,
    stream: Stream,
    /// None if it could not be asked.
    publisher: Option<Publisher>,
    /// The consumers' sessions, of all lanes.
    holders: Vec<Holder>,
    /// Why the registry cannot be used, if it cannot.
    registry_away: Option<Stop>,
}

impl Asked<'_> {
    /// The lane of that row with all that is known of it, and why Kafka could not be asked about
    /// it, if it could not.
    async fn lane(&self, mut row: LaneStatus) -> Result<(Lane, Option<Stop>), Stop> {
        let (subscriber, stream) = (&self.subscriber, self.stream.name.as_str());
        let publisher = self.publisher.as_ref();
        // The row may be a second old.
        let applied = progress::applied(subscriber, stream, row.lane).await?;
        row.applied_lsn = row.applied_lsn.max(applied.unwrap_or_default());
        let mut kafka = self.config.producer.kafka.clone();
        kafka.lane = i32::try_from(row.lane).unwrap_or_default();
        let (end, kafka_away) = match inspect_within(&kafka, refusal::PATIENCE).await {
            Ok(end) => (Some(end), None),
            Err(stop) => (None, Some(stop)),
        };
        let producer = publisher.map_or(Runs::Unknown, Publisher::is_read);
        let silent = match (producer, publisher, &end) {
            (Runs::Yes, Some(publisher), Some(end)) => {
                let intervals = &self.config.producer.intervals;
                silence::of_producer((&kafka, intervals), publisher.lsn, end).await
            }
            _ => None,
        };
        let published_lsn = end.as_ref().and_then(|end| end.published_lsn);
        let link_lsn = end.as_ref().and_then(|end| end.link_lsn);
        let newest = end.and_then(|end| end.newest);
        let notice = newest.and_then(|found| match found.envelope.body {
            Body::Notice(notice) => Some(notice),
            _ => None,
        });
        let refusal = match (producer, &notice) {
            (Runs::Yes, _) | (_, Some(_)) => None,
            _ => self.refusal().await,
        };
        let prepared = status::prepared(subscriber, stream, row.lane).await;
        let away = kafka_away.as_ref().or(self.registry_away.as_ref());
        let lane = Lane {
            consumer: self.holders.iter().any(|one| one.lane == row.lane).into(),
            producer,
            silent,
            refusal,
            away: away.map(|stop| stop.message.clone()),
            kafka_is_away: kafka_away.is_some(),
            prepared: Prepared {
                status: prepared.map_err(Failure::into_stop)?,
                on_publisher: publisher.map(|one| one.prepared.clone()),
            },
            row,
            published_lsn,
            link_lsn,
            notice,
            confirmed_lsn: publisher.and_then(|one| one.slot.as_ref()?.confirmed_flush_lsn),
            publisher: publisher.map(|one| (one.lsn, one.now)),
        };
        Ok((lane, kafka_away))
    }

    /// Why a producer would not start, if it would not.
    async fn refusal(&self) -> Option<Stop> {
        let stream = &self.stream;
        let unfit = |publisher: &Publisher| {
            let slot = publisher.slot.as_ref();
            let database = self.config.producer.publisher.connect.database();
            slot::unfit(slot, &stream.slot, database)
        };
        match self.publisher.as_ref().and_then(unfit) {
            None => refusal::of_topic(self.config).await,
            unfit => unfit,
        }
    }
}

/// Why the registry cannot be used, if it cannot.
async fn unreachable_registry(config: &Config) -> Option<Stop> {
    let mut producer = config.producer.clone();
    let patience_ms = u64::try_from(refusal::PATIENCE.as_millis()).unwrap_or(u64::MAX);
    producer.registry.timeout_ms = producer.registry.timeout_ms.min(patience_ms);
    walbraid_producer::check::registry(&producer).await
}

async fn ask_publisher(config: &Config, slot: &str) -> Result<Publisher, Stop> {
    let publisher = session::primary(config, "walbraid status").await?;
    let (lsn, now) = inspect::wal_position(&publisher)
        .await
        .or_stop("publisher")?;
    Ok(Publisher {
        lsn,
        now,
        slot: slot::inspect(&publisher, slot).await.or_stop("publisher")?,
        prepared: prepared::on_publisher(&publisher).await?,
    })
}
