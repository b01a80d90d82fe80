//! Assembles the text or the JSON line of a transaction from its pieces.
//!
//! Output is held back until the transaction is complete, because a restarted producer sends an
//! unfinished one again. Only a very large transaction is printed as it is read.

use serde_json::json;
use walbraid_admin::text::time::rfc3339;
use walbraid_reader::log::transactions::Piece;
use walbraid_reader::log::transactions::survey::read_commit_time;
use walbraid_schemas::{LinkKind, Part, Stop};

use super::change;
use crate::args::Tail;

const BUFFER_BYTES_MAX: usize = 32 << 20;

pub(super) struct Printer<'a> {
    options: &'a Tail,
    buffer: String,
    has_changes: bool,
    is_partly_printed: bool,
    /// The prepared transactions that were printed, whose outcome `--table` must not hide.
    prepared: Vec<u32>,
    /// How many transactions were printed.
    pub(super) printed: u64,
}

impl<'a> Printer<'a> {
    pub(super) fn new(options: &'a Tail) -> Self {
        Self {
            options,
            buffer: String::new(),
            has_changes: false,
            is_partly_printed: false,
            prepared: Vec::new(),
            printed: 0,
        }
    }

    /// Discards an unfinished transaction. Returns its ending if it was partly printed.
    pub(super) fn abandon(&mut self) -> &'static str {
        self.has_changes = false;
        match (
            std::mem::take(&mut self.is_partly_printed),
            self.options.json,
        ) {
            (false, _) => "",
            (true, true) => "],\"incomplete\":true}\n",
            (true, false) => "incomplete: the rest is not in the topic\n",
        }
    }

    /// Adds a piece and returns what can be printed now.
    pub(super) fn push(&mut self, piece: &Piece) -> Result<String, Stop> {
        let (part, json, mut output) = (&piece.part, self.options.json, String::new());
        if part.number == 0 {
            output.push_str(self.abandon());
            self.buffer = header(piece, json);
        }
        for one in &part.changes {
            for text in change::render(piece, one, self.options)? {
                if std::mem::replace(&mut self.has_changes, true) && json {
                    self.buffer.push(',');
                }
                self.buffer.push_str(&text);
            }
        }
        if part.last {
            let is_outcome = self.prepared.extract_if(.., |xid| *xid == part.xid).count() > 0;
            if !self.has_changes && !is_outcome && self.options.has_filter() {
                return Ok(output);
            }
            self.prepared
                .extend((name_kind(part) == "prepare").then_some(part.xid));
            self.buffer.push_str(&match json {
                true => format!("],\"end_lsn\":\"{}\"}}\n", piece.end_lsn),
                false => format!("end {}\n", piece.end_lsn),
            });
            self.printed += 1;
        }
        if part.last || self.buffer.len() > BUFFER_BYTES_MAX {
            self.is_partly_printed = !part.last;
            output.push_str(&std::mem::take(&mut self.buffer));
        }
        Ok(output)
    }
}

/// A part with schema changes belongs to an ordinary or a prepared transaction.
fn name_kind(part: &Part) -> &'static str {
    match part.kind {
        LinkKind::Ddl if part.gid.is_some() => "prepare",
        LinkKind::Transaction | LinkKind::Ddl => "transaction",
        LinkKind::Prepare => "prepare",
        LinkKind::CommitPrepared => "commit_prepared",
        LinkKind::RollbackPrepared => "rollback_prepared",
        LinkKind::Message => "message",
    }
}

fn header(Piece { part, lane, .. }: &Piece, json: bool) -> String {
    let kind = name_kind(part);
    let time = read_commit_time(part).map(rfc3339);
    let fields = [
        ("xid", json!(part.xid)),
        ("commit_lsn", json!(part.commit_lsn.to_string())),
        ("commit_time", json!(time)),
        ("lane", json!(lane)),
        ("gid", json!(part.gid)),
        (
            "origin",
            json!(part.origin.as_ref().map(|origin| &origin.name)),
        ),
    ];
    let fields = fields.map(|(name, value)| match json {
        true => format!(",\"{name}\":{value}"),
        false if value.is_null() => String::new(),
        false => format!(" {name}={value}"),
    });
    match json {
        true => format!("{{\"kind\":\"{kind}\"{},\"changes\":[", fields.concat()),
        false => format!("{kind}{}\n", fields.concat()),
    }
}
