//! `walbraid dag`: the next transactions of a running consumer, recorded and drawn.
//!
//! Asks through a row on the subscriber, waits for the answer, takes the row back. Shown are units
//! (what becomes one target transaction), their edges with the key that both touch, and the worker
//! lanes over time, with attempts that were undone. An idle lane is no error: it is told so.

mod html;
mod text;
pub(crate) mod timeline;

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use walbraid_admin::config::Config;
use walbraid_admin::servers::session::{self, Session};
use walbraid_admin::stream::lifecycle::{self, StreamCommand};
use walbraid_reader::error::Failure;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::diagnostics::explain;
use walbraid_subscriber::diagnostics::recording::{self, Answer, Recording, Request};

use crate::args;
use crate::report::output::{block, json as print_json, line};

/// How often the answer is looked for.
const POLL_MS: u64 = 100;

/// How long an answer may be overdue: the consumer looks and writes once a second.
const OVERDUE_MS: u64 = 5_000;

/// A lane and what was recorded of it.
struct RecordedLane {
    lane: u32,
    recording: Recording,
}

/// A lane without a recording of its own.
struct UnrecordedLane {
    lane: u32,
    /// The lane whose recording includes this one, or why there is none.
    recorded_with: Result<u32, String>,
}

impl UnrecordedLane {
    fn note(&self) -> String {
        match &self.recorded_with {
            Ok(engine) => format!("lane {}: recorded together with lane {engine}", self.lane),
            Err(reason) => format!("lane {}: {reason}", self.lane),
        }
    }

    fn json(&self) -> Value {
        let (with, error) = (
            self.recorded_with.as_ref().ok(),
            self.recorded_with.as_ref().err(),
        );
        json!({
            "lane": self.lane, "duration_ms": 0, "units": [], "recorded_with": with, "error": error,
        })
    }
}

/// Records and shows.
pub(crate) async fn run(config: &Config, options: &args::DagArgs) -> Result<(), Stop> {
    let (lanes, others) = record(config, options).await?;
    let notes: Vec<String> = others.iter().map(UnrecordedLane::note).collect();
    let stream = &config.stream;
    if let Some(file) = &options.html {
        let page = html::page(stream, &lanes, &notes);
        std::fs::write(file, page).map_err(|error| {
            let message = format!("cannot write \"{}\": {error}", file.display());
            Stop::new(StopKind::Usage, message)
        })?;
        line(format_args!("wrote {}", file.display()));
    }
    if options.json {
        let mut lanes: Vec<Value> = lanes.iter().map(lane_json).collect();
        lanes.extend(others.iter().map(UnrecordedLane::json));
        lanes.sort_by_key(|lane| lane["lane"].as_u64());
        print_json(&json!({ "stream": stream, "lanes": lanes }));
    } else if options.html.is_none() {
        let texts = lanes.iter().map(|lane| text::lane(stream, lane));
        let notes = notes.iter().map(|note| format!("stream {stream} {note}"));
        texts.chain(notes).for_each(block);
    }
    Ok(())
}

fn lane_json(recorded: &RecordedLane) -> Value {
    let mut value = json!(recorded.recording);
    value["lane"] = json!(recorded.lane);
    value
}

/// Asks for a recording of every lane, and waits for the answers. Fails if no lane answers.
async fn record(
    config: &Config,
    options: &args::DagArgs,
) -> Result<(Vec<RecordedLane>, Vec<UnrecordedLane>), Stop> {
    let subscriber = session::subscriber(config, "walbraid dag").await?;
    let requests = ask(&subscriber, config, options).await?;
    let mut lanes = Vec::with_capacity(requests.len());
    let mut shares = explain::read_shares(&subscriber, &config.stream).await?;
    shares.retain(|share| share.engine != share.lane);
    let merged = shares.iter().map(|share| UnrecordedLane {
        lane: share.lane,
        recorded_with: Ok(share.engine),
    });
    let mut others: Vec<UnrecordedLane> = merged.collect();
    let mut failure = None;
    let until = Instant::now() + options.timeout + Duration::from_millis(OVERDUE_MS);
    for request in &requests {
        match answered(&subscriber, request, options.timeout, until).await {
            Ok(recording) => lanes.push(RecordedLane {
                lane: request.lane,
                recording,
            }),
            Err(stop) => {
                others.push(UnrecordedLane {
                    lane: request.lane,
                    recorded_with: Err(stop.message.clone()),
                });
                failure.get_or_insert(stop);
            }
        }
        recording::withdraw(&subscriber, request).await?;
    }
    match failure {
        Some(stop) if lanes.is_empty() => Err(stop),
        _ => Ok((lanes, others)),
    }
}

async fn ask(
    subscriber: &Session,
    config: &Config,
    options: &args::DagArgs,
) -> Result<Vec<Request>, Failure> {
    let stream = lifecycle::require_stream(config, subscriber, StreamCommand::Inspect);
    stream.await.map_err(Failure::Definite)?;
    let transactions = usize::try_from(options.transactions).unwrap_or(usize::MAX);
    recording::ask(subscriber, &config.stream, transactions, options.timeout).await
}

async fn answered(
    subscriber: &Session,
    request: &Request,
    time: Duration,
    until: Instant,
) -> Result<Recording, Stop> {
    loop {
        let answer = recording::answer(subscriber, request).await?;
        if let Answer::Recorded(recording) = answer {
            return Ok(recording);
        }
        if answer == Answer::Lost || Instant::now() >= until {
            return Err(unanswered(request.lane, &answer, time));
        }
        tokio::time::sleep(Duration::from_millis(POLL_MS)).await;
    }
}

/// Why there is no recording.
fn unanswered(lane: u32, answer: &Answer, time: Duration) -> Stop {
    let seconds = time.as_secs_f64();
    let (message, hint) = match answer {
        Answer::Unseen => (
            format!("no consumer began to record lane {lane} within {seconds} s"),
            "Run \"walbraid status\" to see whether a consumer is running.",
        ),
        Answer::Recording | Answer::Recorded(_) => (
            format!("the consumer began to record lane {lane} but did not return the recording"),
            "It may have lost its connections or been stopped. Run \"walbraid status\".",
        ),
        Answer::Lost => (
            format!("the recording of lane {lane} was abandoned"),
            "Another \"walbraid dag\" replaced the request, or the consumer runs a different \
             version.",
        ),
    };
    Stop::new(StopKind::WaitTimedOut, message).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use walbraid_schemas::Lsn;
    use walbraid_subscriber::diagnostics::recording::{Attempt, Edge, LateKey, Transaction, Unit};

    fn attempt(worker: usize, times: [Option<u64>; 4], end: &str, cause: Option<&str>) -> Attempt {
        let [sent_ms, counted_ms, turn_ms, ended_ms] = times;
        Attempt {
            worker,
            sent_ms: sent_ms.unwrap(),
            early_ms: None,
            resumed_ms: None,
            counted_ms,
            turn_ms,
            ended_ms,
            end: end.to_owned(),
            cause: cause.map(str::to_owned),
        }
    }

    fn unit(number: usize, xids: &[u32], edges: Vec<Edge>, attempts: Vec<Attempt>) -> Unit {
        let transactions = xids.iter().map(|&xid| Transaction {
            xid,
            commit_lsn: Lsn(u64::from(xid)),
        });
        Unit {
            unit: number,
            transactions: transactions.collect(),
            tables: vec!["public.a<b".to_owned()],
            changes: 3,
            late_changes: 0,
            late_keys: Vec::new(),
            dependence: if edges.is_empty() {
                "NO_CONFLICT"
            } else {
                "CONFLICT"
            }
            .to_owned(),
            edges,
            edges_left_out: 0,
            formed_ms: 100,
            attempts,
            split: false,
        }
    }

    /// Three units on two workers; the second is undone once, and then split.
    pub(crate) fn recorded() -> RecordedLane {
        let key = Some("public.a<b (a_pkey)".to_owned());
        let first = [Some(100), Some(104), Some(104), Some(110)];
        let undone = [Some(100), Some(103), None, Some(105)];
        let again = [Some(110), Some(118), None, Some(120)];
        let mut units = vec![
            unit(1, &[16], vec![], vec![attempt(0, first, "committed", None)]),
            unit(
                2,
                &[32],
                vec![Edge { unit: Some(1), key }],
                vec![
                    attempt(1, undone, "called_back", Some("not_found")),
                    attempt(0, again, "committed", None),
                ],
            ),
            unit(
                3,
                &[48, 64, 80, 96, 112],
                vec![Edge {
                    unit: None,
                    key: None,
                }],
                vec![attempt(1, [Some(115), None, None, None], "open", None)],
            ),
        ];
        units[1].late_changes = 1;
        units[1].late_keys.push(LateKey {
            key: "public.a<b (a_pkey)".to_owned(),
            changes: 1,
        });
        units[1].attempts[1].early_ms = Some(4);
        units[1].attempts[1].resumed_ms = Some(116);
        let recording = Recording {
            duration_ms: 140,
            units,
        };
        RecordedLane { lane: 0, recording }
    }

    pub(crate) fn idle() -> RecordedLane {
        let recording = Recording {
            duration_ms: 10_000,
            units: Vec::new(),
        };
        RecordedLane { lane: 0, recording }
    }

    #[test]
    fn the_json_form_is_what_was_recorded_with_its_lane() {
        let value = lane_json(&recorded());
        assert_eq!(value["lane"], 0);
        assert_eq!(value["units"][1]["edges"][0]["unit"], 1);
        assert_eq!(value["units"][0]["transactions"][0]["commit_lsn"], "0/10");
    }

    #[test]
    fn who_does_not_answer_is_told_apart() {
        let time = Duration::from_secs(10);
        let check = |answer: Answer, message: &str| {
            let stop = unanswered(0, &answer, time);
            assert_eq!(
                (stop.kind, stop.message.as_str()),
                (StopKind::WaitTimedOut, message)
            );
        };
        check(
            Answer::Unseen,
            "no consumer began to record lane 0 within 10 s",
        );
        check(
            Answer::Recording,
            "the consumer began to record lane 0 but did not return the recording",
        );
        check(Answer::Lost, "the recording of lane 0 was abandoned");
    }
}
