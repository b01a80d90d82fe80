//! A publisher's history, its catalog, and the events that a router receives for it.

use std::collections::HashMap;
use std::sync::Arc;

use walbraid_apply::mapping::Target;
use walbraid_decode::assembler::event::{Begin, Change, ChangeKind, Commit, Event, Settled};
use walbraid_decode::decoder::relation::Relation;
use walbraid_decode::encoder::LinkPart;
use walbraid_decode::pgoutput::tuple::{Datum, OldTuple, Tuple};
use walbraid_decode::route::{ForeignKey, Router, TableKeys, UniqueKey};
use walbraid_schemas::envelope::lanes::LaneInfo;
use walbraid_schemas::{Body, LinkKind, Lsn, Part, TableRef};

use crate::log::START;
use crate::parallel::decode::decode;
use crate::parallel::history::History;
use crate::parallel::schema::{CHILD, Lie, PARENT, Row, Schema, TABLES};
use crate::parallel::world::Op;
use crate::random::Random;

pub struct Wal {
    pub schema: Schema,
    pub history: History,
    /// The parts of each link. A table's fingerprint is its number.
    pub parts: Vec<Vec<Part>>,
    /// Without the catalog, producers track only replica identities.
    pub has_catalog: bool,
    targets: Vec<Target>,
    relations: Vec<Arc<Relation>>,
}

impl Wal {
    pub fn new(random: &mut Random) -> Self {
        let stamps = random.once_in(6);
        let mut schema = Schema::new(random, stamps);
        let history = History::new(random, &schema);
        let enforced = random.once_in(3);
        schema.tables[CHILD].enforced = enforced;
        let lie = (!enforced).then_some(Lie::NoForeignKey);
        let targets = (0..TABLES).map(|table| schema.target(table, lie)).collect();
        // Engines know of the trigger. It changes no row here, so both sides can be compared.
        schema.stamps = false;
        let mut parts: Vec<Vec<Part>> = Vec::new();
        for record in &history.records {
            if let Body::Part(part) = &record.envelope.body {
                parts.extend((part.number == 0).then(Vec::new));
                let tables = record.tables.iter().copied().map(table_ref).collect();
                parts.last_mut().unwrap().push(Part {
                    tables,
                    ..part.clone()
                });
            }
        }
        let relation = |table: usize| Relation {
            shape: table as u32,
            oid: table as u32,
            table: schema.logged(table),
        };
        Self {
            relations: (0..TABLES).map(relation).map(Arc::new).collect(),
            has_catalog: !random.once_in(4),
            schema,
            history,
            parts,
            targets,
        }
    }

    /// The end of the first `count` links.
    pub fn end_of(&self, count: usize) -> Lsn {
        self.history.links[..count]
            .last()
            .map_or(START, |link| link.end_lsn)
    }

    /// The number of links whose commit LSN is below `lsn`.
    pub fn count_below(&self, lsn: Lsn) -> usize {
        self.parts
            .partition_point(|parts| parts[0].commit_lsn < lsn)
    }

    pub fn targets(&self, part: &Part) -> Vec<Target> {
        let target = |table: &TableRef| self.targets[table.fingerprint as usize].clone();
        part.tables.iter().map(target).collect()
    }

    /// Gives a new router the catalog and the tables.
    pub fn introduce(&self, router: &mut Router) {
        if self.has_catalog {
            let keys = (0..TABLES).map(|table| (table as u32, self.keys(table)));
            router.set_catalog(HashMap::from_iter(keys));
        }
        for (table, relation) in self.relations.iter().enumerate() {
            router.register(relation, table_ref(table));
        }
    }

    fn keys(&self, table: usize) -> TableKeys {
        let spec = &self.schema.tables[table];
        let column = |place: usize| vec![self.relations[table].table.columns[place].name.clone()];
        let mut keys = TableKeys::default();
        if spec.keyed {
            keys.primary = column(0);
        }
        for unique in &spec.uniques {
            let mut key = UniqueKey::default();
            (key.columns, key.nulls_equal) = (column(unique.column), !unique.nulls_distinct);
            keys.unique.push(key);
        }
        let mut key = ForeignKey::default();
        let parent = &self.relations[PARENT].table;
        (key.parent_columns, key.columns) = (column(0), column(1));
        key.parent = (parent.schema.clone(), parent.name.clone());
        if spec.parent.is_some() {
            keys.references.push(key);
        } else if table == PARENT {
            keys.referenced.push(key);
        }
        keys
    }

    /// Passes a link through the router, and returns its parts with their lane information.
    pub fn route(&self, link: usize, router: &mut Router) -> Vec<(LinkPart, LaneInfo)> {
        let end_lsn = self.end_of(link + 1);
        let Part {
            kind,
            xid,
            commit_lsn,
            commit_time_us,
            prepare_end_lsn,
            ref gid,
            ..
        } = self.parts[link][0];
        let is_outcome = matches!(kind, LinkKind::CommitPrepared | LinkKind::RollbackPrepared);
        router.push(&match gid.clone() {
            Some(gid) if is_outcome => Event::Settled(Settled {
                kind,
                xid,
                gid,
                commit_lsn,
                end_lsn,
                commit_time_us,
                prepare_end_lsn,
            }),
            gid => Event::Begin(Begin {
                kind,
                xid,
                commit_lsn,
                commit_time_us,
                gid,
                origin: None,
            }),
        });
        let describe = |part: &Part| {
            let targets = self.targets(part);
            for change in &part.changes {
                self.push(&decode(change, &targets), router);
            }
            if part.last && !is_outcome {
                router.push(&Event::Commit(Commit { end_lsn }));
            }
            let end_lsn = if part.last { end_lsn } else { Lsn::INVALID };
            let part = LinkPart {
                end_lsn,
                part: part.clone(),
            };
            let info = router.describe(&part);
            (part, info)
        };
        self.parts[link].iter().map(describe).collect()
    }

    fn push(&self, op: &Op, router: &mut Router) {
        let relation = |table: &usize| Arc::clone(&self.relations[*table]);
        let mut push = |kind: ChangeKind<'_>| {
            router.push(&Event::Change(Change {
                lsn: Lsn::INVALID,
                kind,
            }));
        };
        let is_full = |table: &usize| self.schema.tables[*table].full;
        match op {
            Op::Insert { table, new } => push(ChangeKind::Insert {
                relation: relation(table),
                new: tuple(&bytes(new)),
            }),
            Op::Update { table, old, new } => push(ChangeKind::Update {
                relation: relation(table),
                old: (is_full(table) || old[0] != new[0])
                    .then_some(old_tuple(is_full(table), &bytes(old))),
                new: tuple(&bytes(new)),
            }),
            Op::Delete { table, old } => push(ChangeKind::Delete {
                relation: relation(table),
                old: old_tuple(is_full(table), &bytes(old)),
            }),
            Op::Truncate { tables } => push(ChangeKind::Truncate {
                relations: tables.iter().map(relation).collect(),
                cascade: false,
                restart_identity: false,
            }),
            Op::Message => {}
        }
    }
}

fn table_ref(table: usize) -> TableRef {
    TableRef {
        schema_id: 1,
        fingerprint: table as i64,
    }
}

fn bytes(row: &Row) -> Vec<u8> {
    let texts = row.map(|value| value.map(|value| value.to_string()));
    let datums = texts.each_ref().map(|text| match text {
        Some(text) => Datum::Text(text.as_bytes()),
        None => Datum::Null,
    });
    Tuple::build(&datums)
}

fn tuple(bytes: &[u8]) -> Tuple<'_> {
    Tuple::from_bytes(bytes).unwrap()
}

fn old_tuple(is_full: bool, bytes: &[u8]) -> OldTuple<'_> {
    match is_full {
        true => OldTuple::Full(tuple(bytes)),
        false => OldTuple::Key(tuple(bytes)),
    }
}
