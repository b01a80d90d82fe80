//! A caller's implementations of the public traits of release dfd883b.
//!
//! They fail to compile if a method changes, or if a trait gains a method without a default.

use std::pin::Pin;

use bytes::Bytes;
use rdkafka::ClientContext;
use rdkafka::client::{Client, DefaultClientContext};
use walbraid_apply::batch::Run;
use walbraid_apply::binding::{Parameters, Values};
use walbraid_apply::event::Event;
use walbraid_apply::failure::Place;
use walbraid_apply::footprint::{NewRow, Old, OldValues, SpaceId};
use walbraid_apply::statement::Statement;
use walbraid_apply::unit::{Ending, UnitId};
use walbraid_apply::worker::{MissingRow, Prepared, Sink, StoreRequest, Summary};
use walbraid_consumer::recovery::{Found, Payload, RecoveryError, Scope, Source, Store, Target};
use walbraid_kafka::client::Handle;
use walbraid_producer::config::{ResumePoint, ResumeSource};
use walbraid_schemas::{Lsn, Stop};

use super::any;

type Recovered<T> = Result<T, RecoveryError>;

/// Implements only the required methods.
#[derive(Debug)]
pub(super) struct Probe;

/// Also implements the provided methods.
#[derive(Debug)]
struct Overriding;

macro_rules! sink {
    ($type:ty; $($provided:item)*) => {
        impl Sink for $type {
            fn begin(&mut self, _: UnitId) {}
            fn set_timeout(&mut self, _: &'static str, _: u64) {}
            fn force_custom_plans(&mut self) {}
            fn locate<'a>(
                &mut self,
                _: Prepared<'_>,
                _: impl Iterator<Item = Option<&'a [u8]>>,
                _: &'a Parameters,
            ) {
            }
            fn change(&mut self, _: Prepared<'_>, _: &Parameters, _: Place) {}
            fn text_change(&mut self, _: Prepared<'_>, _: Values<'_>, _: Place) {}
            fn truncate(&mut self, _: &Statement, _: Place) {}
            fn batch(&mut self, _: Prepared<'_>, _: &Run) {}
            fn store(&mut self, _: StoreRequest<'_>) {}
            fn progress(&mut self, _: &Ending) {}
            fn commit(&mut self) {}
            fn parse(&mut self, _: Prepared<'_>) {}
            fn close(&mut self, _: &str) {}
            fn flush(&mut self) {}
            fn is_full(&self) -> bool {
                any()
            }
            fn event(&mut self, _: Event) {}
            fn applied(&mut self, _: &Summary) {}
            $($provided)*
        }
    };
}

sink! { Probe; }
sink! {
    Overriding;
    fn unresolved(&mut self, _: &MissingRow) {}
    fn feedback(&mut self, _: Lsn, _: &[u8]) {}
}

impl OldValues for Probe {
    fn old(&mut self, _: SpaceId, _: u64) -> Old<'_> {
        any()
    }
    fn write(&mut self, _: SpaceId, _: u64, _: NewRow<'_>) {}
    fn forget(&mut self) {}
}

impl Store for Probe {
    type Scope = Self;
    async fn prepare(&mut self, _: &Source, _: &[Bytes]) -> Recovered<()> {
        any()
    }
    async fn begin(&mut self) -> Recovered<Self> {
        any()
    }
    async fn rollback(&mut self, _: &str, _: &str) -> Recovered<()> {
        any()
    }
    async fn acknowledge_commit(&mut self, _: &str, _: &str) -> Recovered<()> {
        any()
    }
}

impl Scope for Probe {
    async fn find(&mut self, _: &str, _: &str) -> Recovered<Option<Found>> {
        any()
    }
    async fn piece(&mut self, _: &Source, _: u32) -> Recovered<Option<Bytes>> {
        any()
    }
    async fn mark_applied(&mut self, _: &Source) -> Recovered<()> {
        any()
    }
    async fn end(self) -> Recovered<()> {
        any()
    }
    async fn abort(self) {}
}

impl Target<Self> for Probe {
    async fn apply(&mut self, _: &mut Self, _: &mut Payload<'_>) -> Recovered<()> {
        any()
    }
}

impl Handle for Probe {
    fn handle(&self) -> &Client<impl ClientContext> {
        any::<&Client<DefaultClientContext>>()
    }
}

impl Handle for Overriding {
    fn handle(&self) -> &Client<impl ClientContext> {
        any::<&Client<DefaultClientContext>>()
    }
    fn shut_down(&self) {}
}

impl ResumeSource for Probe {
    fn read(&self, _: i32) -> Pin<Box<dyn Future<Output = Result<ResumePoint, Stop>> + Send + '_>> {
        any()
    }
}
