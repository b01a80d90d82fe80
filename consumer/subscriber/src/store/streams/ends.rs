//! How a stream ended, and whether it began as the reversal of another.
//!
//! A command records the end, and then fences the lanes (`database::fence`). The record counts only
//! while the fence stands: a command can fail before it, and `resync --all` removes it.

use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;
use walbraid_schemas::{Stop, StopKind};

use crate::database::fence::PROMOTED_EPOCH;
use crate::store::ended_streams::EndRecord;

/// Whether table `$1` of the schema exists (a row), and whether the role may read it.
const MAY_READ: &str = "
SELECT has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE nspname = 'walbraid' AND relname = $1::text::name";

/// Whether a lane of stream `$1` has the epoch `$2`.
const IS_FENCED: &str =
    "EXISTS (SELECT FROM walbraid.lanes l WHERE l.stream = $1 AND l.epoch = $2)";

/// The suffix by which releases before schema 6 recognized a reverse stream.
const OLD_REVERSE_SUFFIX: &str = "_reverse";

/// The reason why a stream's lanes are fenced against all consumers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StreamEnd {
    /// `promote` made the subscriber the writable server.
    Promoted,
    /// `cutover --reverse` had yet to find out whether a write came just before the fence. Only
    /// releases up to 0.6.0 stored this end and the next two.
    Reversing,
    /// `cutover --reverse` replaced the stream with one in the other direction.
    Reversed,
    /// `cutover --reverse` failed after the fence, and removed the reverse stream again.
    ReversalFailed,
    /// `cutover` has passed its point of no return, and still needs the producer.
    Switching,
    /// `cutover` has only to remove the stream.
    Switched,
}

impl StreamEnd {
    /// The stored name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Promoted => "promoted",
            Self::Reversing => "reversing",
            Self::Reversed => "reversed",
            Self::ReversalFailed => "reversal_failed",
            Self::Switching => "switching",
            Self::Switched => "switched",
        }
    }

    /// A newer release's end counts as a promotion, which no command takes for a success.
    pub(in crate::store) fn parse(name: &str) -> Self {
        let known = [
            Self::Promoted,
            Self::Reversing,
            Self::Reversed,
            Self::ReversalFailed,
            Self::Switching,
            Self::Switched,
        ];
        let found = known.into_iter().find(|end| end.name() == name);
        found.unwrap_or(Self::Promoted)
    }

    /// The end of a fenced stream before schema 6, when only a promotion stored a record.
    /// `has_promotion` is `None` if the role may not look for that record.
    fn of_old_row(has_promotion: Option<bool>) -> Self {
        if has_promotion == Some(false) {
            Self::Reversed
        } else {
            Self::Promoted
        }
    }

    /// The error for a command that needs a stream which still replicates.
    pub fn describe(self, stream: &str) -> Stop {
        let (message, detail, hint) = match self {
            Self::Promoted => (
                format!("the subscriber of stream \"{stream}\" has been promoted"),
                "It takes its own writes, so no consumer may apply the publisher's.",
                "When you no longer need the topic, stop the producer and run \"walbraid \
                 teardown\". Add --without-slot if the publisher is lost.",
            ),
            Self::Reversing => (
                format!("stream \"{stream}\" has been stopped for a reversal"),
                "\"walbraid cutover --reverse\" is still running, or was interrupted.",
                "Follow that command's output. If it was interrupted, make sure that the publisher \
                 took no last write before you start the reverse stream.",
            ),
            Self::Reversed => (
                format!("stream \"{stream}\" has been reversed"),
                "Its subscriber takes the writes now, so no consumer may apply the publisher's.",
                "Use the configuration file that \"walbraid cutover --reverse\" wrote. If that \
                 command was interrupted, stop this stream's producer, and remove the stream with \
                 \"walbraid teardown\".",
            ),
            Self::ReversalFailed => (
                format!("the reversal of stream \"{stream}\" failed after stopping it"),
                "The publisher may have writes that the subscriber lacks.",
                "To follow the publisher again, run \"walbraid resync --all\".",
            ),
            Self::Switching => (
                format!("stream \"{stream}\" has been stopped by a switch"),
                "\"walbraid cutover\" is still running, or was interrupted.",
                "Run \"walbraid status\", which shows the phase and the command that finishes it.",
            ),
            Self::Switched => (
                format!("stream \"{stream}\" has been switched"),
                "Its subscriber takes the writes now, so no consumer may apply the publisher's.",
                "Stop this stream's processes, and repeat the cutover to remove it.",
            ),
        };
        Stop::new(StopKind::LaneOwnedElsewhere, message)
            .detail(detail)
            .hint(hint)
    }
}

/// Records why the lanes are fenced. Before the fence, its commit makes the record durable.
pub async fn record_end(client: &Client, stream: &str, end: StreamEnd) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET stream_end = $2 WHERE stream = $1";
    client.execute(update, &[&stream, &end.name()]).await?;
    Ok(())
}

/// Like [`record_end`], just before the fence, and with the time. A repeated fence keeps the first
/// one's time. The schema must be up to date.
pub async fn record_fence(client: &Client, stream: &str, end: StreamEnd) -> Result<(), Failure> {
    let update = format!(
        "UPDATE walbraid.streams SET stream_end = $3,
             stream_ended_at = CASE WHEN {IS_FENCED} THEN stream_ended_at ELSE now() END
         WHERE stream = $1"
    );
    client
        .execute(&update, &[&stream, &PROMOTED_EPOCH, &end.name()])
        .await?;
    Ok(())
}

/// How the stream ended, if a command has begun to fence its lanes.
pub async fn read_end(client: &Client, stream: &str) -> Result<Option<StreamEnd>, Failure> {
    Ok(read_end_record(client, stream).await?.map(|one| one.end))
}

/// Like [`read_end`], with the time.
pub async fn read_end_record(client: &Client, stream: &str) -> Result<Option<EndRecord>, Failure> {
    let select = format!(
        "SELECT stream_end, stream_ended_at FROM walbraid.streams s
         WHERE s.stream = $1 AND {IS_FENCED}"
    );
    let Some(row) = client
        .query_opt(&select, &[&stream, &PROMOTED_EPOCH])
        .await?
    else {
        return Ok(None);
    };
    let end = match row.try_get::<_, Option<&str>>("stream_end")? {
        Some(name) => StreamEnd::parse(name),
        None => StreamEnd::of_old_row(find_promotion(client, stream).await?),
    };
    Ok(Some(EndRecord {
        ended_at: row.try_get("stream_ended_at")?,
        ..EndRecord::new(end)
    }))
}

/// Fails if the stream has ended.
pub async fn refuse_ended(client: &Client, stream: &str) -> Result<(), Failure> {
    match read_end(client, stream).await? {
        Some(end) => Err(Failure::Definite(end.describe(stream))),
        None => Ok(()),
    }
}

/// Whether the stream has a promotion's record; `None` if the role may not read the records.
async fn find_promotion(client: &Client, stream: &str) -> Result<Option<bool>, Failure> {
    let select = "SELECT FROM walbraid.promotions p JOIN walbraid.lanes l ON l.id = p.lane_id
                  WHERE l.stream = $1";
    Ok(match may_read(client, "promotions").await? {
        Some(true) => Some(client.execute(select, &[&stream]).await? > 0),
        Some(false) => None,
        None => Some(false),
    })
}

/// Whether the role may read one of the schema's tables; `None` if the table does not exist.
pub(in crate::store) async fn may_read(
    client: &Client,
    table: &str,
) -> Result<Option<bool>, Failure> {
    let row = client
        .query_typed_opt(MAY_READ, &[(&table, Type::TEXT)])
        .await?;
    Ok(row.map(|row| row.try_get(0)).transpose()?)
}

/// Records that `cutover --reverse` created the stream.
pub async fn record_reversal(client: &Client, stream: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET is_reversal = true WHERE stream = $1";
    client.execute(update, &[&stream]).await?;
    Ok(())
}

/// Records the absolute path of a reverse stream's configuration file.
pub async fn record_reversal_file(
    client: &Client,
    stream: &str,
    path: &str,
) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET reversal_file = $2 WHERE stream = $1";
    client.execute(update, &[&stream, &path]).await?;
    Ok(())
}

/// The path that [`record_reversal_file`] has stored, if the role may read it.
pub async fn read_reversal_file(client: &Client, stream: &str) -> Result<Option<String>, Failure> {
    let select = "SELECT reversal_file FROM walbraid.streams WHERE stream = $1";
    if may_read(client, "streams").await? == Some(true)
        && let Some(row) = client.query_opt(select, &[&stream]).await?
    {
        return Ok(row.try_get(0)?);
    }
    Ok(None)
}

/// Whether a cutover has announced the stream as a reversal, and has not given it a start yet.
pub async fn is_prepared_reversal(client: &Client, stream: &str) -> Result<bool, Failure> {
    let select = "SELECT FROM walbraid.streams s WHERE stream = $1 AND state = 'creating'
                  AND is_reversal";
    Ok(may_read(client, "streams").await? == Some(true)
        && client.execute(select, &[&stream]).await? > 0)
}

/// Whether the stream replaced one in the other direction. Without a record, its name decides: the
/// stream is older than schema 6, or `setup` creates it again from the reverse stream's file.
pub async fn is_reversal(client: &Client, stream: &str) -> Result<bool, Failure> {
    let select = "SELECT is_reversal FROM walbraid.streams WHERE stream = $1";
    let mut stored: Option<bool> = None;
    if may_read(client, "streams").await? == Some(true)
        && let Some(row) = client.query_opt(select, &[&stream]).await?
    {
        stored = row.try_get(0)?;
    }
    Ok(stored.unwrap_or(stream.ends_with(OLD_REVERSE_SUFFIX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_names_are_stable_and_an_unknown_end_counts_as_a_promotion() {
        for (name, end) in [
            ("promoted", StreamEnd::Promoted),
            ("reversing", StreamEnd::Reversing),
            ("reversed", StreamEnd::Reversed),
            ("reversal_failed", StreamEnd::ReversalFailed),
            ("switching", StreamEnd::Switching),
            ("switched", StreamEnd::Switched),
        ] {
            assert_eq!((end.name(), StreamEnd::parse(name)), (name, end));
        }
        assert_eq!(StreamEnd::parse("merged"), StreamEnd::Promoted);
    }

    #[test]
    fn an_old_fence_is_a_reversal_only_if_it_is_known_to_lack_a_promotion() {
        for (has_promotion, end) in [
            (Some(true), StreamEnd::Promoted),
            (Some(false), StreamEnd::Reversed),
            (None, StreamEnd::Promoted),
        ] {
            assert_eq!(StreamEnd::of_old_row(has_promotion), end);
        }
    }
}
