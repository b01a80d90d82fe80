//! `walbraid setup`: sets the stream up, and prints its warnings last, where they are seen.

use walbraid_admin::command::setup;
use walbraid_admin::config::Config;
use walbraid_admin::operator::options::SetupArgs;
use walbraid_admin::servers::publisher::capture;
use walbraid_admin::servers::session;
use walbraid_schemas::Stop;

use crate::report::finding;
use crate::report::output::block;
use crate::report::terminal::Terminal;

pub(crate) async fn run(config: &Config, options: &SetupArgs) -> Result<(), Stop> {
    if options.print_capture {
        let publisher = session::publisher(config, "walbraid setup").await?;
        block(capture::write_administrator_script(config, &publisher).await?);
        return Ok(());
    }
    let warnings = setup::set_up_stream(config, options, &Terminal).await?;
    finding::entries(&warnings, false).iter().for_each(block);
    Ok(())
}
