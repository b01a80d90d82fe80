//! Options of `status`.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use walbraid_admin::operator::options::seconds;

/// Options of `status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Prints JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Also shows the WAL positions of each lane
    #[arg(long, short)]
    pub(crate) verbose: bool,
    /// Serves the status page of the whole stream at this address, such as 127.0.0.1:9188, until
    /// interrupted. It queries the servers every 5 seconds, or at the interval of --watch
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["json", "verbose", "check"])]
    pub(crate) listen: Option<SocketAddr>,
    /// Repeats the report at this interval until interrupted [default: 2]
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2")]
    #[arg(value_parser = seconds)]
    pub(crate) watch: Option<Duration>,
    /// Exits with code 4 if a lane or the export is stopped or down
    #[arg(long)]
    pub(crate) check: bool,
    /// Exits with code 4 unless the stream is known to be healthy; use this for monitoring
    #[arg(long, conflicts_with = "listen")]
    pub(crate) strict: bool,
    /// The stream is not healthy if committed work has waited longer than this for the producer,
    /// the consumer or the export; 0 for no limit [default: 60]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) max_lag: Option<Duration>,
}
