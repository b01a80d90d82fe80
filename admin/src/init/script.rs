//! The frame around a server's statements, and the pieces of SQL that several of them use.

use walbraid_schemas::quote::{identifier, literal};
use walbraid_wire::ConnectOptions;

use crate::config::Config;
use crate::options::SqlServer;
use crate::servers::script::do_block;

pub(super) const FROM_15: &str = "pg_catalog.current_setting('server_version_num')::int >= 150000";

/// A script for psql. It changes nothing in another database, and nothing if a statement fails.
pub fn for_psql(server: SqlServer, config: &Config, statements: &str) -> String {
    let (name, database) = (
        server.name(),
        literal(connection(server, config).database()),
    );
    let guard = do_block(&format!(
        "IF pg_catalog.current_database() <> {database}::name THEN\n    \
         RAISE EXCEPTION 'this script is for database \"%\"', {database} USING HINT =\n        \
         'Connect to it, or correct {name}.url and run: walbraid init --print-sql {name}';\n\
         END IF;"
    ));
    format!("\\set ON_ERROR_STOP on\n\\encoding UTF8\nBEGIN;\n{guard}\n{statements}COMMIT;\n")
}

pub(super) fn connection(server: SqlServer, config: &Config) -> &ConnectOptions {
    match server {
        SqlServer::Publisher => &config.producer.publisher.connect,
        SqlServer::Subscriber => &config.consumer.subscriber.connect,
    }
}

/// Quoted names, separated by commas.
pub(super) fn list(names: &[String]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| identifier(name)).collect();
    quoted.join(", ")
}
