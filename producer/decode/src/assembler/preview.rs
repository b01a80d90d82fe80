//! Lists the tables that the next messages will announce. A preview changes no event.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher};

use walbraid_schemas::avro::names::OWN_SCHEMA;
use walbraid_schemas::{Lsn, Table};

use super::{Assembler, AssemblerState};
use crate::decoder::relation::table;
use crate::pgoutput::message::{Framing, Message};

impl Assembler {
    /// Whether the next message describes a table as no previewed message has, outside a block.
    #[inline]
    pub fn needs_preview(&self, bytes: &[u8]) -> bool {
        bytes.starts_with(b"R")
            && !matches!(self.state, AssemblerState::Block(_))
            && !self.previewed.contains(&hash_message(bytes))
    }

    /// The tables that `messages` describe and then change, with their OIDs. A partition that is
    /// published via its root is only described. The list ends at a name's second definition, and
    /// at a block, whose transaction may still abort.
    pub fn preview_tables<'a>(
        &mut self,
        messages: impl Iterator<Item = &'a [u8]>,
    ) -> Vec<(u32, Table)> {
        let mut types = self.decoder.types().clone();
        let mut definitions = HashMap::new();
        let mut described = HashMap::new();
        let mut changed = Vec::new();
        for bytes in messages {
            match Message::parse(bytes, Framing::default()) {
                Ok(Message::Type {
                    oid, schema, name, ..
                }) => types.insert(oid, schema, name),
                Ok(Message::Relation(body)) => {
                    let earlier = definitions.insert((body.schema, body.name), bytes);
                    if earlier.is_some_and(|earlier| earlier != bytes) {
                        break;
                    }
                    self.previewed.insert(hash_message(bytes));
                    if earlier.is_none()
                        && body.schema != OWN_SCHEMA
                        && let Ok(definition) = table(Lsn::INVALID, &body, &types)
                    {
                        described.insert(body.oid, definition);
                    }
                }
                Ok(
                    Message::Insert { relation, .. }
                    | Message::Update { relation, .. }
                    | Message::Delete { relation, .. },
                ) => changed.extend(described.remove_entry(&relation)),
                Ok(Message::Truncate { relations, .. }) => {
                    changed.extend(
                        relations
                            .iter()
                            .filter_map(|oid| described.remove_entry(&oid)),
                    );
                }
                Ok(Message::StreamStart { .. }) | Err(_) => break,
                Ok(_) => {}
            }
        }
        changed
    }
}

fn hash_message(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::{Decoder, Protocol, Streaming};

    fn describe(oid: u8, schema: &str, name: &str) -> Vec<u8> {
        let rest = format!("{schema}\0{name}\0d\0\0");
        [&[b'R', 0, 0, 0, oid][..], rest.as_bytes()].concat()
    }

    fn insert(oid: u8) -> Vec<u8> {
        vec![b'I', 0, 0, 0, oid, b'N', 0, 0]
    }

    #[test]
    fn a_preview_lists_changed_tables_up_to_a_second_definition_or_a_block() {
        for end in [describe(5, "s", "a"), vec![b'S', 0, 0, 0, 9, 1]] {
            let protocol = Protocol {
                version: 2,
                streaming: Streaming::On,
                two_phase: false,
            };
            let mut assembler = Assembler::new(Decoder::new(protocol), Lsn::INVALID);
            let messages = [
                describe(1, "s", "a"),
                describe(2, "s", "partition"),
                insert(1),
                describe(1, "s", "a"),
                insert(1),
                describe(3, OWN_SCHEMA, "own"),
                insert(3),
                describe(4, "s", "b"),
                insert(4),
                end,
                describe(6, "s", "c"),
                insert(6),
            ];
            let tables = assembler.preview_tables(messages.iter().map(Vec::as_slice));
            assert_eq!(Vec::from_iter(tables.iter().map(|(oid, _)| *oid)), [1, 4]);
            assert!(!assembler.needs_preview(&describe(2, "s", "partition")));
            assert!(assembler.needs_preview(&describe(6, "s", "c")));
        }
    }
}
