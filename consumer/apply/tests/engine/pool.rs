//! A lane with several workers, whose rows have numbers; answered by hand, worker by worker.

use std::sync::Arc;

use bytes::Bytes;
use walbraid_apply::change::failure::Failure;
use walbraid_apply::engine::Config;
use walbraid_apply::mapping::{Mapped, Target};
use walbraid_apply::protocol::action::{Action, AttemptOverlap};
use walbraid_apply::protocol::event::{CommitTag, Event};
use walbraid_apply::schedule::commit_order::Commit;
use walbraid_apply::schedule::pace::Workers;
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_apply::table::relation::Relation;
use walbraid_apply::transaction::unit::UnitId;
use walbraid_schemas::row::{self, Value};
use walbraid_schemas::{Body, Change, LinkKind, Table};

use crate::lane::{Lane, config, part, refusal};
use crate::tables;

/// A unit on its way: its worker, run and number, the xid it is known by, how it commits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) worker: usize,
    run: u64,
    unit: UnitId,
    pub(crate) xid: u32,
    pub(crate) commit: Commit,
}

/// What the engine did, in few words: `run 2 on 1`, `commit 2`, `call back 3`, `ask`.
/// `run 2 on 1 without 0 3` names the late changes of a split unit.
pub(crate) type Done = Vec<String>;

pub(crate) struct Pool {
    pub(crate) lane: Lane,
    table: Arc<Table>,
    pub(crate) target: Target,
    /// Another table, of the same columns.
    other: Target,
    /// Further tables that each record names, but does not change.
    pub(crate) named: Vec<Target>,
    runs: Vec<Run>,
    called_back: Option<Run>,
    /// When the engine wants to be stepped.
    pub(crate) alarm: Option<u64>,
    /// How long each unit takes.
    pub(crate) busy_us: u64,
    transactions: u32,
}

impl Pool {
    pub(crate) fn new(workers: usize) -> Self {
        let mut config = config();
        config.in_flight.units_max = 4;
        config.workers = Workers::Fixed(workers);
        Self::with(config)
    }

    pub(crate) fn with(config: Config) -> Self {
        Self::of(config, table(), relation())
    }

    /// A pool whose units may have several transactions.
    pub(crate) fn in_groups(config: Config) -> Self {
        Self {
            lane: Lane::new(config.clone()),
            ..Self::with(config)
        }
    }

    pub(crate) fn of(mut config: Config, table: Arc<Table>, relation: Relation) -> Self {
        config.group.transactions_max = 1;
        let target = Mapped::new(Arc::clone(&table), Some(Arc::new(relation)));
        Self {
            lane: Lane::new(config),
            target: target.map(Arc::new).map_err(Arc::new),
            other: other(),
            table,
            named: Vec::new(),
            runs: Vec::new(),
            called_back: None,
            alarm: None,
            busy_us: 200_000,
            transactions: 0,
        }
    }

    /// The next transaction, known by the next number from 1 on, updates rows.
    pub(crate) fn updates(&mut self, rows: &[i64]) -> Done {
        let changes = rows.iter().map(|id| Change::Update {
            table: 0,
            old: None,
            new: self.row(*id),
        });
        let changes = changes.collect();
        self.transaction(changes)
    }

    /// The next transaction inserts a row.
    pub(crate) fn inserts(&mut self, id: i64) -> Done {
        let new = self.row(id);
        self.transaction(vec![Change::Insert { table: 0, new }])
    }

    /// The next transaction empties the table.
    pub(crate) fn truncates(&mut self) -> Done {
        self.transaction(vec![Change::Truncate {
            tables: vec![0],
            cascade: false,
            restart_identity: false,
        }])
    }

    pub(crate) fn transaction(&mut self, changes: Vec<Change>) -> Done {
        self.transactions += 1;
        let (previous, end) = self.lane.next_end();
        let mut part = part(end, 0, true);
        part.xid = self.transactions;
        part.changes = changes;
        let targets = [std::slice::from_ref(&self.target), &self.named].concat();
        part.tables = vec![part.tables[0]; targets.len()];
        let actions = self
            .lane
            .record(1, end, previous, Body::Part(part), targets);
        self.done(&actions)
    }

    /// The next transaction inserts a row into another table.
    pub(crate) fn inserts_elsewhere(&mut self, id: i64) -> Done {
        let new = self.row(id);
        let own = std::mem::replace(&mut self.target, self.other.clone());
        let done = self.transaction(vec![Change::Insert { table: 0, new }]);
        self.target = own;
        done
    }

    /// A large transaction arrives, a part with a row after the other; what the last one made the
    /// engine do.
    pub(crate) fn large(&mut self, parts: u32) -> Done {
        self.link(LinkKind::Transaction, parts)
    }

    /// The same of a PREPARE TRANSACTION, which is only kept.
    pub(crate) fn large_prepare(&mut self, parts: u32) -> Done {
        self.link(LinkKind::Prepare, parts)
    }

    fn link(&mut self, kind: LinkKind, parts: u32) -> Done {
        self.transactions += 1;
        let (previous, end) = self.lane.next_end();
        let mut done = Done::new();
        for number in 0..parts {
            let last = number + 1 == parts;
            let mut part = part(end, number, last);
            part.kind = kind;
            part.gid = (kind == LinkKind::Prepare).then(|| "g".to_owned());
            part.xid = self.transactions;
            part.changes = vec![Change::Insert {
                table: 0,
                new: self.row(1_000 + i64::from(number)),
            }];
            let targets = vec![self.target.clone()];
            let end = if last { end } else { 0 };
            let actions = self
                .lane
                .record(1, end, previous, Body::Part(part), targets);
            done.extend(self.done(&actions));
        }
        done
    }

    pub(crate) fn row(&self, id: i64) -> Bytes {
        let mut out = Vec::new();
        for column in &self.table.columns {
            row::write(column.carrier, Value::Int(id), &mut out).unwrap();
        }
        out.into()
    }

    pub(crate) fn step(&mut self, event: Event) -> Done {
        let actions = self.lane.step(event);
        self.done(&actions)
    }

    /// The newest run of a transaction.
    pub(crate) fn run(&self, xid: u32) -> Run {
        let mut runs = self.runs.iter().rev();
        *runs.find(|run| run.xid == xid).expect("it was not sent")
    }

    pub(crate) fn counted(&mut self, xid: u32, missing: bool) -> Done {
        let Run {
            worker, run, unit, ..
        } = self.run(xid);
        let worker = WorkerId(worker);
        self.step(Event::Counted {
            worker,
            run,
            unit,
            missing,
        })
    }

    pub(crate) fn commits(&mut self, xid: u32) -> Done {
        let Run {
            worker, run, unit, ..
        } = self.run(xid);
        self.step(Event::Committed {
            worker: WorkerId(worker),
            run,
            unit,
            tag: CommitTag::Commit,
            busy_us: self.busy_us,
            late_us: 0,
        })
    }

    pub(crate) fn fails(&mut self, xid: u32, sqlstate: &str) -> Done {
        let Run {
            worker, run, unit, ..
        } = self.run(xid);
        let mut failure = refusal(sqlstate);
        if let Failure::Server { relation, .. } = &mut failure {
            *relation = Some(self.target.as_ref().unwrap().relation().sql());
        }
        self.step(Event::Failed {
            worker: WorkerId(worker),
            run,
            unit,
            failure: Box::new(failure),
        })
    }

    /// The worker says that the unit which was called back is gone.
    pub(crate) fn is_gone(&mut self) -> Done {
        let Run {
            worker, run, unit, ..
        } = self.called_back.take().expect("none was called back");
        let worker = WorkerId(worker);
        self.step(Event::Abandoned { worker, run, unit })
    }

    fn done(&mut self, actions: &[Action]) -> Done {
        let mut done = Vec::new();
        for action in actions {
            match action {
                Action::Run {
                    worker,
                    run,
                    unit,
                    commit,
                    overlap,
                    ..
                } => {
                    let xid = unit.transactions[0].xid;
                    self.runs.push(Run {
                        worker: worker.0,
                        run: *run,
                        unit: unit.id,
                        xid,
                        commit: *commit,
                    });
                    let mut words = vec![format!("run {xid} on {}", worker.0)];
                    if let AttemptOverlap::Split(late) = overlap {
                        let numbers = (0..unit.change_count()).filter(|one| late.contains(*one));
                        words.push("without".to_owned());
                        words.extend(numbers.map(|number| number.to_string()));
                    }
                    done.push(words.join(" "));
                }
                Action::Commit { unit, .. } => done.push(format!("commit {}", self.xid(*unit))),
                Action::Abandon { unit, .. } => {
                    let xid = self.xid(*unit);
                    self.called_back = Some(self.run(xid));
                    done.push(format!("call back {xid}"));
                }
                Action::Resume { unit, .. } => done.push(format!("resume {}", self.xid(*unit))),
                Action::WakeAt { at_ms } => self.alarm = Some(*at_ms),
                Action::AskBlocked => done.push("ask".to_owned()),
                Action::Connect => done.push("connect".to_owned()),
                Action::Disconnect { worker } => done.push(format!("disconnect {}", worker.0)),
                Action::Stop(stop) => done.push(format!("stop: {}", stop.message)),
                Action::TakeOver { reason } => done.push(reason.reason().to_owned()),
                _ => {}
            }
        }
        done
    }

    fn xid(&self, unit: UnitId) -> u32 {
        let mut runs = self.runs.iter().rev();
        runs.find(|run| run.unit == unit)
            .expect("it was not sent")
            .xid
    }
}

pub(crate) fn table() -> Arc<Table> {
    tables::table("account", &["id", "amount"])
}

fn other() -> Target {
    let columns = ["id", "amount"];
    let mut relation = tables::relation("audit", &columns, &[("audit_pkey", 0)]);
    relation.oid = 101;
    relation.keys.indexes[0].oid = 102;
    let mapped = Mapped::new(tables::table("audit", &columns), Some(Arc::new(relation)));
    mapped.map(Arc::new).map_err(Arc::new)
}

pub(crate) fn relation() -> Relation {
    tables::relation("account", &["id", "amount"], &[("account_pkey", 0)])
}
