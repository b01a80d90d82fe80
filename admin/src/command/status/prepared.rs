//! Prepared transactions that wait for their end: what the store has, and what the publisher says
//! of them.
//!
//! On the subscriber one costs its place in the store. On the publisher it keeps its locks, holds
//! back what vacuum may remove, and the WAL that the slot needs.

use std::time::SystemTime;

use serde_json::{Value, json};
use walbraid_producer::inspect;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::lanes::status::{PreparedStatus, PreparedTransaction};

use super::durations::count_millis;
use crate::servers::session::{OrStop, Session};

/// How many are told of in the form for people.
const LINES_MAX: usize = 5;

/// A prepared transaction of the publisher's database.
#[derive(Debug, Clone)]
pub struct OnPublisher {
    gid: String,
    /// How many transactions began since: what vacuum may not look beyond.
    age_transactions: i64,
}

/// Those of one lane.
#[derive(Debug, Clone, Default)]
pub struct PreparedSummary {
    pub status: PreparedStatus,
    /// None if the publisher could not be asked.
    pub(super) on_publisher: Option<Vec<OnPublisher>>,
}

/// What is prepared in the publisher's database.
pub(super) async fn on_publisher(publisher: &Session) -> Result<Vec<OnPublisher>, Stop> {
    let prepared = inspect::prepared_transactions(publisher).await;
    let one = |(gid, age_transactions)| OnPublisher {
        gid,
        age_transactions,
    };
    Ok(prepared
        .or_stop("publisher")?
        .into_iter()
        .map(one)
        .collect())
}

/// When the oldest of them was prepared.
pub(super) async fn read_oldest_time(publisher: &Session) -> Result<Option<SystemTime>, Stop> {
    let select = "SELECT min(prepared) AS oldest FROM pg_catalog.pg_prepared_xacts \
                  WHERE database = current_database()";
    Ok(publisher.fetch_one(select, &[]).await?.get("oldest"))
}

impl PreparedSummary {
    /// What the transaction holds back on the publisher: none if that is not known, or it does not
    /// stand there any more, its end being on the way.
    fn holds_back(&self, one: &PreparedTransaction) -> Option<i64> {
        let standing = self.on_publisher.iter().flatten();
        let mut found = standing.filter(|standing| standing.gid == one.gid);
        found.next().map(|standing| standing.age_transactions)
    }

    /// As JSON; the names are stable.
    pub fn json(&self) -> Value {
        let oldest = self.status.oldest.iter().map(|one| {
            json!({
                "gid": one.gid,
                "xid": one.xid,
                "prepare_lsn": one.prepare_lsn,
                "age_ms": count_millis(one.age),
                "bytes": one.bytes,
                "holds_back_transactions": self.holds_back(one),
            })
        });
        json!({
            "transactions": self.status.transactions,
            "bytes": self.status.bytes,
            "oldest": oldest.collect::<Vec<_>>(),
        })
    }

    /// As text, for people; nothing where there is nothing.
    pub fn lines(&self) -> Vec<String> {
        let PreparedStatus {
            transactions,
            bytes,
            oldest,
        } = &self.status;
        if *transactions == 0 {
            return Vec::new();
        }
        let mut lines = vec![format!("{transactions} transactions, {bytes} bytes")];
        lines.extend(oldest.iter().take(LINES_MAX).map(|one| {
            let held = match self.holds_back(one) {
                Some(held) => format!(
                    "; holds back vacuum by {held} transactions on the \
                                       publisher"
                ),
                None => String::new(),
            };
            let (gid, xid, bytes) = (&one.gid, one.xid, one.bytes);
            let seconds = one.age.as_secs();
            format!("{gid:?} xid {xid} for {seconds} s, {bytes} bytes{held}")
        }));
        let more = usize::try_from(*transactions).unwrap_or_default();
        if more > oldest.len().min(LINES_MAX) {
            lines.push(format!("and {} more", more - oldest.len().min(LINES_MAX)));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use walbraid_schemas::Lsn;

    use super::*;

    fn prepared(on_publisher: Option<Vec<OnPublisher>>) -> PreparedSummary {
        let oldest = vec![PreparedTransaction {
            lane: 0,
            gid: "a\nb".to_owned(),
            xid: 7,
            prepare_lsn: Lsn(16),
            age: Duration::from_millis(61_500),
            bytes: 300,
        }];
        PreparedSummary {
            status: PreparedStatus {
                transactions: 2,
                bytes: 500,
                oldest,
            },
            on_publisher,
        }
    }

    #[test]
    fn what_is_prepared_is_told_with_what_it_holds_back() {
        let check = |on_publisher: Option<Vec<OnPublisher>>, held: Value, line: &str| {
            let prepared = prepared(on_publisher);
            assert_eq!(
                prepared.json()["oldest"][0]["holds_back_transactions"],
                held
            );
            let lines = prepared.lines();
            assert_eq!(lines[0], "2 transactions, 500 bytes");
            assert_eq!(lines[1], line);
            assert_eq!(lines[2], "and 1 more");
        };
        let line = "\"a\\nb\" xid 7 for 61 s, 300 bytes";
        let standing = OnPublisher {
            gid: "a\nb".to_owned(),
            age_transactions: 9,
        };
        let held = format!("{line}; holds back vacuum by 9 transactions on the publisher");
        check(Some(vec![standing]), json!(9), &held);
        check(Some(Vec::new()), Value::Null, line);
        check(None, Value::Null, line);
        assert!(PreparedSummary::default().lines().is_empty());
    }
}
