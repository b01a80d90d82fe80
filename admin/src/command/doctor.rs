//! `walbraid doctor`: what holds back vacuum, WAL removal or other sessions, and what that costs.
//!
//! The session is read-only and locks no user table, so the command works on a server that is
//! stuck. Query texts are classified on the server and never fetched: they can contain row values.

mod clone;
pub mod finding;
mod holders;
mod indexes;
mod server;
mod slots;
mod standby;
mod switch;
mod vacuum;
mod waits;

use std::time::Duration;

use futures_util::future::join_all;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{ConnectOptions, Environment, STANDBY_SERVER};

use self::server::ServerReport;
use crate::config::Config;
use crate::operator::options::diagnosis::DoctorArgs;
use crate::servers::stream_slot;

/// How long one server may take, so that a monitoring check always ends.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A server's name in the report, its address, and the stream's slot if it holds that.
type ExaminedServer<'a> = (&'static str, &'a ConnectOptions, Option<&'a str>);

/// Each server's name, and its report.
pub type DoctorReports = Vec<(&'static str, Result<ServerReport, Stop>)>;

/// Examines the configured servers.
pub async fn examine_configured(config: &Config, options: &DoctorArgs) -> DoctorReports {
    let publisher = &config.producer.publisher;
    let mut targets = Vec::new();
    if config.sides.publisher {
        let (slot, is_on_standby) = (&*publisher.slot, stream_slot::is_on_standby(config));
        targets.push((
            "publisher",
            &publisher.connect,
            (!is_on_standby).then_some(slot),
        ));
        if let Some(standby) = publisher.connect.standby() {
            targets.push((STANDBY_SERVER, standby, is_on_standby.then_some(slot)));
        }
    }
    if config.sides.subscriber {
        targets.push(("subscriber", &config.consumer.subscriber.connect, None));
    }
    let mut reports = examine_all(&targets, options).await;
    // The reports are in the order of the targets.
    if config.sides.publisher
        && publisher.connect.standby().is_some()
        && let [(_, of_publisher), (_, Ok(of_standby)), ..] = &mut reports[..]
    {
        let adding = standby::add_findings(config, of_publisher.as_mut().ok(), of_standby);
        let added = tokio::time::timeout(TIMEOUT, Box::pin(adding)).await;
        if added.is_err() {
            of_standby.findings.push(standby::describe_timeout());
        }
    }
    if config.sides.subscriber
        && let Some((_, Ok(report))) = reports.last_mut()
    {
        // The findings stay if the stream's state cannot be read.
        let folding = Box::pin(indexes::fold_pending(config, &mut report.findings));
        let _ = tokio::time::timeout(TIMEOUT, folding).await;
        let adding = Box::pin(switch::add_finding(config, &mut report.findings));
        let _ = tokio::time::timeout(TIMEOUT, adding).await;
    }
    Box::pin(clone::add_finding(config, &mut reports)).await;
    reports
}

/// Examines one server without a configuration.
pub async fn examine_url(url: &str, options: &DoctorArgs) -> Result<DoctorReports, Stop> {
    let connect = ConnectOptions::parse(url, &Environment::of_process()).map_err(|error| {
        Stop::new(StopKind::Usage, format!("invalid --url: {error}"))
            .hint("Use the form postgres://user@host:5432/database.")
    })?;
    Ok(examine_all(&[("server", &connect, None)], options).await)
}

async fn examine(target: ExaminedServer<'_>, options: &DoctorArgs) -> Result<ServerReport, Stop> {
    let (name, connect, slot) = target;
    let report = tokio::time::timeout(TIMEOUT, server::examine(name, connect, slot, options));
    report.await.unwrap_or_else(|_| {
        let message = format!("{name} did not respond within {} s", TIMEOUT.as_secs());
        Err(Stop::new(StopKind::ServerUnreachable, message))
    })
}

async fn examine_all(targets: &[ExaminedServer<'_>], options: &DoctorArgs) -> DoctorReports {
    let reports = join_all(targets.iter().map(|target| examine(*target, options))).await;
    targets.iter().map(|target| target.0).zip(reports).collect()
}
