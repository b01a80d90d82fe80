//! Whether a stream still gets the application's changes, after that has left the publisher.
//!
//! It reads only what every role can: the stream's role has no privilege on another stream's state.

use walbraid_schemas::Stop;
use walbraid_schemas::error::Reason;
use walbraid_schemas::sql::quote::literal;
use walbraid_subscriber::database::fence::LOCK_CLASS;

use crate::config::draft::reverse_name;
use crate::servers::session::Session;
use crate::servers::write_gate::departure::DepartureMark;
use crate::servers::write_gate::read_closure;
use crate::text::printable;

/// Whether a consumer holds a lane's lock, of class `$1`, in this database. If the streams here
/// have origins, one of them must be stream `$2`.
const IS_FED: &str = "
SELECT EXISTS (
    SELECT FROM pg_locks WHERE locktype = 'advisory' AND database = d.oid AND granted
        AND classid = $1::int4::oid AND objsubid = 2
) AND (
    SELECT bool_or(starts_with(roname, concat('walbraid_', d.oid, '_', $2::text, '_'))) IS NOT FALSE
    FROM pg_replication_origin WHERE roname ~ concat('^walbraid_', d.oid, '_.*_anchor$')
) AS is_fed
FROM pg_database d WHERE datname = current_database()";

/// A publisher that a switch has closed, or that a cutover has marked.
pub(super) struct PublisherDeparture {
    /// The stream that has moved the clients.
    pub(super) stream: String,
    /// Says that a switch has closed the database, while it is closed.
    pub(super) closure: Option<String>,
    mark_origin: Option<String>,
    /// Whether the reverse stream's consumer is running.
    is_fed: bool,
}

impl PublisherDeparture {
    pub(super) async fn read(publisher: &Session) -> Result<Option<Self>, Stop> {
        let closure = read_closure(publisher).await?;
        let mark = DepartureMark::read(publisher).await?;
        let stream = match (&closure, &mark) {
            (Some(closure), _) => closure.stream.clone(),
            (None, Some(mark)) => mark.stream.clone(),
            (None, None) => return Ok(None),
        };
        let reverse = reverse_name(&stream);
        let row = publisher
            .fetch_one(IS_FED, &[&LOCK_CLASS, &reverse])
            .await?;
        Ok(Some(Self {
            stream,
            closure: closure.map(|closure| closure.describe("publisher")),
            mark_origin: mark.map(|mark| mark.origin),
            is_fed: row.get("is_fed"),
        }))
    }

    pub(super) fn describe(&self) -> String {
        self.closure.clone().unwrap_or_else(|| {
            let stream = printable(&self.stream);
            format!("the cutover of stream \"{stream}\" moved the publisher's clients away")
        })
    }

    /// The title and the reason of the problem, if a reader misses changes.
    pub(super) fn find_loss(&self, needs_messages: bool) -> Option<(&'static str, Reason)> {
        let (title, remedy) = match (self.is_fed, needs_messages) {
            (true, false) => return None,
            (true, true) => (
                "the export gets no logical messages",
                "A reverse stream carries none. Set",
            ),
            (false, _) => (
                "nothing feeds the publisher",
                "Finish that move, and start its reverse stream if it has one. Otherwise set",
            ),
        };
        let reuse = match (&self.closure, &self.mark_origin) {
            (None, Some(origin)) => format!(
                "have its administrator run: SELECT pg_replication_origin_drop({});",
                printable(&literal(origin))
            ),
            _ => "see \"walbraid help monitoring a-publisher-without-clients\".".to_owned(),
        };
        let hint = format!(
            "{remedy} this stream up for the new server, as \"walbraid help other-readers\" \
             shows. To use the old server again, {reuse}"
        );
        Some((
            title,
            Reason {
                hint: Some(hint),
                ..Reason::of(self.describe())
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reverse_stream_feeds_rows_but_no_messages() {
        for (is_fed, needs_messages, expected) in [
            (true, false, None),
            (true, true, Some("the export gets no logical messages")),
            (false, false, Some("nothing feeds the publisher")),
            (false, true, Some("nothing feeds the publisher")),
        ] {
            let departure = PublisherDeparture {
                stream: "shop".to_owned(),
                closure: None,
                mark_origin: Some("mark".to_owned()),
                is_fed,
            };
            let title = departure.find_loss(needs_messages).map(|(title, _)| title);
            assert_eq!(title, expected);
        }
    }
}
