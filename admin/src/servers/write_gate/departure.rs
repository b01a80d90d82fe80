//! The mark that a database's clients have moved away, for the streams that still read it.
//!
//! The closure and schema `walbraid` end with a teardown, and the stream's role with the undo. The
//! mark is therefore a replication origin that no session uses. It has no owner, every role can
//! read it, no dump or event trigger sees it, and it does not count against the limit of origins.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::literal;

use super::WriteGate;
use super::step::GateStep;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::SqlServer;
use crate::servers::session::Session;

/// An SQL expression for the origin's name without the stream's, which follows it.
pub(super) const MARK_PREFIX: &str = "(SELECT concat('walbraid_', oid, '_left:')
    FROM pg_database WHERE datname = current_database())";

/// Says that the clients have left a database.
pub(crate) struct DepartureMark {
    pub(crate) origin: String,
    /// The stream whose subscriber has got them.
    pub(crate) stream: String,
}

impl DepartureMark {
    pub(crate) async fn read(session: &Session) -> Result<Option<Self>, Stop> {
        let select = format!(
            "SELECT roname, substr(roname, length(prefix) + 1) AS stream
            FROM pg_replication_origin, {MARK_PREFIX} mark (prefix)
            WHERE starts_with(roname, prefix) LIMIT 1"
        );
        let row = session.fetch_optional(&select, &[]).await?;
        Ok(row.map(|row| Self {
            origin: row.get("roname"),
            stream: row.get("stream"),
        }))
    }
}

/// Records that the clients have left the publisher. Can be repeated.
pub(crate) async fn mark_publisher(config: &Config) -> Result<(), Stop> {
    Box::pin(change_mark(config, SqlServer::Publisher, GateStep::Leave)).await
}

/// Removes the mark of a subscriber to which the clients have returned. A failure is only reported,
/// because the status of each reader shows the remedy.
pub(crate) async fn unmark_subscriber(
    config: &Config,
    subscriber: &Session,
    operator: &dyn Operator,
) {
    if matches!(DepartureMark::read(subscriber).await, Ok(None)) {
        return;
    }
    let removal = change_mark(config, SqlServer::Subscriber, GateStep::Return);
    if let Err(stop) = Box::pin(removal).await {
        operator.report(&format!(
            "warning   the streams that read the subscriber may still report that its clients \
             have left: {}",
            stop.message
        ));
    }
}

/// Either walbraid's role or the owner of init's function may have the privilege.
async fn change_mark(config: &Config, server: SqlServer, step: GateStep) -> Result<(), Stop> {
    let gate = WriteGate::new(config, server).take_session().await?;
    let block = format!("DO {}", literal(&step.build_block(&config.stream)));
    let refusal = match gate.session.run(&block).await {
        Err(stop) if gate.has_function => stop,
        outcome => return outcome,
    };
    gate.session.run(&step.build_call(&config.stream)).await?;
    // The function of 0.4.0 ignores these steps.
    let is_marked = DepartureMark::read(&gate.session).await?.is_some();
    if is_marked == matches!(step, GateStep::Leave) {
        Ok(())
    } else {
        Err(refusal)
    }
}
