//! The function with which `cutover --reverse` makes the subscriber a publisher.
//!
//! A publication and event triggers need an administrator, but cannot exist on the subscriber while
//! its tables are being created and copied. The administrator therefore leaves a SECURITY DEFINER
//! function, which has no arguments and does nothing else. It also creates the function that closes
//! the database on the way back, which a restored dump of the publisher would otherwise run into.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::{identifier, literal, qualified};

use super::request::SqlRequest;
use super::{publication, write_gate};
use crate::config::Config;
use crate::servers::publisher::scope::REVERSE_SCHEMA;
use crate::servers::script::{do_block, dollar_quote};

/// The configuration of the reverse stream.
pub(crate) fn configure(config: &Config) -> Result<Config, Stop> {
    let keys = config.given.reverse();
    Ok(Config {
        schema_access: config.schema_access,
        ..keys.validate("the configuration of the reverse stream")?
    })
}

/// The qualified name of the function for a reverse stream, with its parentheses.
pub(crate) fn name_function(reverse: &Config) -> String {
    qualified(REVERSE_SCHEMA, &reverse.stream) + "()"
}

/// Asks [`publish_roots`] to take effect in this transaction.
pub(crate) const REQUEST_ROOTS: &str = "SET LOCAL walbraid.publishes_roots = on;\n";

/// A statement that publishes partitioned tables by their roots, after [`REQUEST_ROOTS`].
pub(crate) fn publish_roots(reverse: &Config) -> String {
    let name = literal(&reverse.producer.publisher.publications.concat());
    do_block(&format!(
        "IF current_setting('walbraid.publishes_roots', true) = 'on'
    AND EXISTS (SELECT FROM pg_publication WHERE pubname = {name} AND NOT pubviaroot)
THEN
    EXECUTE format('ALTER PUBLICATION %I SET (publish_via_partition_root)', {name});
END IF;"
    ))
}

/// The statements that create the function.
pub(super) fn create_function(reverse: &Config, request: &SqlRequest) -> String {
    let user = reverse.producer.publisher.connect.user();
    let name = reverse.producer.publisher.publications.first();
    let statements = publication::statements(reverse, request, name)
        + &publish_roots(reverse)
        + &write_gate::create_function(user, "true")
        + &publication::install_capture(reverse, user);
    let body = format!(" BEGIN EXECUTE {}; END ", dollar_quote(&statements));
    let (function, role) = (name_function(reverse), identifier(user));
    format!(
        "-- \"walbraid cutover --reverse\" calls this function, which publishes the tables here.
SET LOCAL client_min_messages = warning;
CREATE SCHEMA IF NOT EXISTS {REVERSE_SCHEMA};
GRANT USAGE ON SCHEMA {REVERSE_SCHEMA} TO {role};
DROP FUNCTION IF EXISTS {function};
CREATE FUNCTION {function} RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS {};
REVOKE ALL ON FUNCTION {function} FROM PUBLIC;
GRANT EXECUTE ON FUNCTION {function} TO {role};\n",
        dollar_quote(&body)
    )
}
