//! A producer's loop without the producer, and what the parts hold as lines of text.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use walbraid_decode::pgoutput::message::{Framing, Message};
use walbraid_decode::{
    Assembler, Decoder, Encoder, Event, Keep, Kept, LinkPart, Protocol, Relation, Sealed,
    Streaming, Undecodable,
};
use walbraid_schemas::{Change, Lsn, OldKind, TableRef, Value, envelope, row, text};

/// Every shape is registered under its number.
pub(crate) struct Stream {
    assembler: Assembler,
    encoder: Encoder,
    relations: Vec<Arc<Relation>>,
    kept: HashMap<u32, Vec<u8>>,
    /// Subtransactions of whose rollback the server said nothing.
    pub(crate) rolled_back: HashSet<u32>,
    /// Of the last sealed transaction: whether it has an uncertain message, and may lack one.
    pub(crate) doubts: (bool, bool),
    pub(crate) parts: Vec<LinkPart>,
    /// The message that came last.
    pub(crate) last: Bytes,
    /// Messages lie in something that is far larger than a record.
    pub(crate) is_in_a_block: bool,
}

impl Stream {
    pub(crate) fn new(record_bytes_max: usize) -> Self {
        let protocol = Protocol {
            version: 4,
            streaming: Streaming::Off,
            two_phase: false,
        };
        Self::with(protocol, Lsn(0), record_bytes_max)
    }

    /// With everything that may be asked for.
    pub(crate) fn everything(confirmed: Lsn) -> Self {
        let protocol = Protocol {
            version: 4,
            streaming: Streaming::Parallel,
            two_phase: true,
        };
        Self::with(protocol, confirmed, 900_000)
    }

    pub(crate) fn with(protocol: Protocol, confirmed: Lsn, record_bytes_max: usize) -> Self {
        Self {
            assembler: Assembler::new(Decoder::new(protocol), confirmed),
            encoder: Encoder::new(record_bytes_max),
            relations: Vec::new(),
            kept: HashMap::new(),
            rolled_back: HashSet::new(),
            doubts: (false, false),
            parts: Vec::new(),
            last: Bytes::new(),
            is_in_a_block: false,
        }
    }

    pub(crate) fn bytes(&mut self, lsn: Lsn, bytes: &[u8]) -> Result<(), Undecodable> {
        let behind = if self.is_in_a_block { 1 << 20 } else { 0 };
        let block = Bytes::from([bytes, &vec![0; behind]].concat());
        self.encoder.hold(&block);
        let message = block.slice(..bytes.len());
        self.last = message.clone();
        for event in self.assembler.push(lsn, &message)? {
            match event {
                Event::Keep(Keep { xid, kept }) => kept.write(self.kept.entry(xid).or_default()),
                Event::Cut { xid, length } => {
                    let kept = self.kept.get_mut(&xid).unwrap();
                    kept.truncate(usize::try_from(length).unwrap());
                }
                Event::Drop { xid } => drop(self.kept.remove(&xid)),
                Event::Sealed(sealed) => self.sealed(*sealed)?,
                event => self.event(event)?,
            }
        }
        self.encoder.release();
        Ok(())
    }

    fn sealed(&mut self, mut sealed: Sealed) -> Result<(), Undecodable> {
        self.doubts = (sealed.has_uncertain_message(), sealed.may_lack_message());
        let asked = sealed.subtransactions.iter().copied();
        sealed.rolled_back = asked.filter(|xid| self.rolled_back.contains(xid)).collect();
        let block = self.kept.remove(&sealed.xid).unwrap_or_default();
        let mut rest = block.as_slice();
        while let Ok((kept, behind)) = Kept::read(rest)? {
            for event in self.assembler.again(&mut sealed, kept)? {
                self.event(event)?;
            }
            rest = behind;
        }
        assert!(rest.is_empty());
        for event in self.assembler.seal(sealed) {
            self.event(event)?;
        }
        Ok(())
    }

    fn event(&mut self, event: Event<'_>) -> Result<(), Undecodable> {
        if let Event::Relation(relation) = &event {
            let schema_id = i32::try_from(self.relations.len()).unwrap();
            self.relations.push(Arc::clone(relation));
            self.encoder.register(
                relation,
                TableRef {
                    schema_id,
                    fingerprint: i64::MIN,
                },
            );
        }
        self.encoder.push(event, &mut self.parts)
    }

    /// Whether nothing is kept but of transactions that are open.
    pub(crate) fn keeps_nothing_of_what_ended(&self) -> bool {
        self.assembler.is_idle() && self.kept.is_empty()
    }

    /// The links, one line each; none may be in several parts.
    pub(crate) fn links(&self) -> Vec<String> {
        let line = |LinkPart { end_lsn, part }: &LinkPart| {
            assert!(part.last);
            let changes: Vec<String> = part
                .changes
                .iter()
                .map(|change| self.change(change, &part.tables))
                .collect();
            let gid = part.gid.as_ref().map(|gid| format!(" '{gid}'"));
            let origin = part.origin.as_ref();
            let origin = origin.map(|origin| format!(" from {}", origin.name));
            let of = Some(part.prepare_end_lsn).filter(|lsn| !lsn.is_invalid());
            let changes = Some(changes.join("; ")).filter(|text| !text.is_empty());
            format!(
                "{:?} {}{} {}..{end_lsn}{}{}{}",
                part.kind,
                part.xid,
                gid.unwrap_or_default(),
                part.commit_lsn,
                origin.unwrap_or_default(),
                of.map_or_else(String::new, |lsn| format!(" of {lsn}")),
                changes.map_or_else(String::new, |text| format!(": {text}"))
            )
        };
        self.parts.iter().map(line).collect()
    }

    pub(crate) fn message(&mut self, message: &Message<'_>) -> Result<(), Undecodable> {
        let mut bytes = Vec::new();
        message.write(Framing::default(), &mut bytes);
        self.bytes(Lsn(0xAB), &bytes)
    }

    /// The changes of all parts, one line each.
    pub(crate) fn changes(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut datum = Vec::new();
        for LinkPart { part, .. } in &self.parts {
            if let Some(fragment) = &part.fragment {
                assert!(part.changes.is_empty());
                datum.extend_from_slice(&fragment.bytes);
                if fragment.last {
                    let change = Bytes::from(std::mem::take(&mut datum));
                    let change = envelope::decode_change(&change).unwrap();
                    lines.push(self.change(&change, &part.tables));
                }
            }
            assert!(datum.is_empty() || part.changes.is_empty());
            lines.extend(
                part.changes
                    .iter()
                    .map(|change| self.change(change, &part.tables)),
            );
        }
        assert!(datum.is_empty());
        lines
    }

    fn change(&self, change: &Change, tables: &[TableRef]) -> String {
        let relation = |index: &u32| {
            let table = tables[usize::try_from(*index).unwrap()];
            &self.relations[usize::try_from(table.schema_id).unwrap()]
        };
        let row = |index: &u32, row: &Bytes| self.row(relation(index), row);
        match change {
            Change::Insert { table, new } => {
                format!("insert {} {}", relation(table).table.name, row(table, new))
            }
            Change::Update { table, old, new } => {
                let old = old.as_ref().map(|old| {
                    let kind = if old.kind == OldKind::Key {
                        "key"
                    } else {
                        "full"
                    };
                    format!(" {kind} {}", row(table, &old.row))
                });
                let name = &relation(table).table.name;
                format!(
                    "update {name}{} {}",
                    old.unwrap_or_default(),
                    row(table, new)
                )
            }
            Change::Delete { table, old } => {
                let kind = if old.kind == OldKind::Key {
                    "key"
                } else {
                    "full"
                };
                format!(
                    "delete {} {kind} {}",
                    relation(table).table.name,
                    row(table, &old.row)
                )
            }
            Change::Truncate {
                tables,
                cascade,
                restart_identity,
            } => {
                let names: Vec<&str> = tables
                    .iter()
                    .map(|index| relation(index).table.name.as_str())
                    .collect();
                format!("truncate {names:?} {cascade} {restart_identity}")
            }
            Change::Message {
                prefix,
                content,
                transactional,
                ..
            } => {
                format!(
                    "message {prefix} {} {transactional}",
                    content.escape_ascii()
                )
            }
        }
    }

    fn row(&self, relation: &Relation, bytes: &Bytes) -> String {
        let columns: Vec<String> = row::Reader::new(&relation.table, bytes)
            .map(|value| match value.unwrap() {
                Value::Null => "null".to_owned(),
                Value::Unchanged => "unchanged".to_owned(),
                Value::NotSent => "not sent".to_owned(),
                value => {
                    let mut out = String::new();
                    assert!(text::write(value, &mut out));
                    format!("'{out}'")
                }
            })
            .collect();
        columns.join(",")
    }
}
