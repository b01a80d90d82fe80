//! Options of `promote`, and the target that it shares with `consume` and `tail`.

use std::time::Duration;

use clap::Args;
use walbraid_reader::log::release::ApplyLimit;

use super::diagnosis::ObstacleWaiver;
use super::seconds;
use crate::text::time::parse_time_us;

/// Options of `promote`.
#[derive(Debug, Args)]
pub struct PromoteArgs {
    /// Applies only what committed before this commit LSN or time; the publisher may be running
    #[arg(long, value_name = "LSN|TIME", value_parser = parse_target)]
    pub(crate) until: Option<ApplyLimit>,
    /// Lists the obstacles, and changes nothing
    #[arg(long)]
    pub check: bool,
    /// Once it is safe, runs "cutover.switch_command" and "cutover.resume_command"
    #[arg(long)]
    pub switch: bool,
    /// Waives the obstacles of a kind, or one of them; may be repeated
    #[arg(long = "accept", value_name = "KIND[:NAME]", value_parser = ObstacleWaiver::parse)]
    pub accepted: Vec<ObstacleWaiver>,
    /// Commits this pending prepared transaction; may be repeated
    #[arg(long, value_name = "GID")]
    pub(crate) commit_prepared: Vec<String>,
    /// Rolls back this pending prepared transaction; may be repeated
    #[arg(long, value_name = "GID")]
    pub(crate) rollback_prepared: Vec<String>,
    /// Promotes although the publisher is running, and loses what it has not sent
    #[arg(long)]
    pub(crate) force: bool,
    /// Promotes what has been applied, without reading the topic
    #[arg(long, conflicts_with = "until")]
    pub(crate) without_kafka: bool,
    /// Exits with code 3 after this many seconds [default: no limit]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) timeout: Option<Duration>,
    /// Prints JSON
    #[arg(long)]
    pub json: bool,
}

/// Reads a commit LSN or a time.
pub fn parse_target(text: &str) -> Result<ApplyLimit, String> {
    let mut limit = ApplyLimit::default();
    match text.parse() {
        Ok(lsn) => limit.lsn = Some(lsn),
        Err(_) => {
            let time = parse_time_us(text).map_err(|why| format!("not an LSN, and {why}"));
            limit.time_us = Some(time?);
        }
    }
    Ok(limit)
}
