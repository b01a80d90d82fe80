//! Structs that mirror `avsc/envelope.avsc` field by field and borrow everything, so that serde
//! goes straight between them and bytes: measured 7 to 10 times faster than a value tree. They
//! stay inside this module's parent; [`super::Envelope`] is what others see.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::codec::DecodeError;
use super::{
    Body, Change, Claim, Envelope, Fragment, Heartbeat, LinkKind, OldKind, OldTuple, Origin, Part,
    TableRef,
};
use crate::{Incarnation, Lsn, Notice};

fn lsn(field: &'static str, value: i64) -> Result<Lsn, DecodeError> {
    let lsn = u64::try_from(value).map_err(|_| DecodeError::OutOfRange { field, value })?;
    Ok(Lsn(lsn))
}

fn unsigned(field: &'static str, value: i64) -> Result<u32, DecodeError> {
    u32::try_from(value).map_err(|_| DecodeError::OutOfRange { field, value })
}

/// A slice that serde sees as Avro `bytes` or `fixed`.
#[derive(Clone, Copy)]
struct AvroBytes<'a>(&'a [u8]);

impl Serialize for AvroBytes<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for AvroBytes<'a> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&'a [u8]>::deserialize(deserializer).map(AvroBytes)
    }
}

impl AvroBytes<'_> {
    fn sixteen(self) -> Result<[u8; 16], DecodeError> {
        self.0
            .try_into()
            .map_err(|_| DecodeError::Datum("expected a fixed value of 16 bytes".to_owned()))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EnvelopeForm<'a> {
    #[serde(borrow)]
    incarnation: AvroBytes<'a>,
    timeline: i64,
    claim_offset: i64,
    options_hash: i64,
    seq: i64,
    end_lsn: i64,
    previous_end_lsn: i64,
    body: BodyForm<'a>,
}

#[derive(Serialize, Deserialize)]
enum BodyForm<'a> {
    #[serde(borrow, rename = "walbraid.Claim")]
    Claim(ClaimForm<'a>),
    #[serde(rename = "walbraid.Heartbeat")]
    Heartbeat(HeartbeatForm),
    #[serde(rename = "walbraid.Notice")]
    Notice(NoticeForm<'a>),
    #[serde(rename = "walbraid.Part")]
    Part(PartForm<'a>),
}

#[derive(Serialize, Deserialize)]
struct ClaimForm<'a> {
    generation: i64,
    #[serde(borrow)]
    id: AvroBytes<'a>,
    confirmed_lsn: i64,
    system_identifier: &'a str,
    database: &'a str,
    slot: &'a str,
    publications: Vec<&'a str>,
    protocol: i32,
    writer: &'a str,
    two_phase_lsn: i64,
}

#[derive(Serialize, Deserialize)]
struct HeartbeatForm {}

#[derive(Serialize, Deserialize)]
struct NoticeForm<'a> {
    kind: &'a str,
    message: &'a str,
    detail: Option<&'a str>,
    hint: Option<&'a str>,
}

#[derive(Serialize, Deserialize)]
enum LinkKindForm {
    Transaction,
    Prepare,
    CommitPrepared,
    RollbackPrepared,
    Message,
    Ddl,
}

#[derive(Serialize, Deserialize)]
struct PartForm<'a> {
    kind: LinkKindForm,
    xid: i64,
    commit_lsn: i64,
    commit_time_us: i64,
    prepare_end_lsn: i64,
    gid: Option<&'a str>,
    #[serde(borrow)]
    origin: Option<OriginForm<'a>>,
    number: i64,
    last: bool,
    tables: Vec<TableRefForm>,
    changes: Vec<ChangeForm<'a>>,
    fragment: Option<FragmentForm<'a>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Origin")]
struct OriginForm<'a> {
    name: &'a str,
    lsn: i64,
}

#[derive(Serialize, Deserialize)]
struct TableRefForm {
    schema_id: i32,
    fingerprint: i64,
}

#[derive(Serialize, Deserialize)]
pub(super) enum ChangeForm<'a> {
    #[serde(borrow, rename = "walbraid.Insert")]
    Insert(InsertForm<'a>),
    #[serde(rename = "walbraid.Update")]
    Update(UpdateForm<'a>),
    #[serde(rename = "walbraid.Delete")]
    Delete(DeleteForm<'a>),
    #[serde(rename = "walbraid.Truncate")]
    Truncate(TruncateForm),
    #[serde(rename = "walbraid.LogicalMessage")]
    LogicalMessage(LogicalMessageForm<'a>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct InsertForm<'a> {
    table: i64,
    #[serde(borrow)]
    new: AvroBytes<'a>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct UpdateForm<'a> {
    table: i64,
    #[serde(borrow)]
    old: Option<OldTupleForm<'a>>,
    new: AvroBytes<'a>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct DeleteForm<'a> {
    table: i64,
    #[serde(borrow)]
    old: OldTupleForm<'a>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "OldTuple")]
struct OldTupleForm<'a> {
    kind: OldKindForm,
    #[serde(borrow)]
    row: AvroBytes<'a>,
}

#[derive(Serialize, Deserialize)]
enum OldKindForm {
    Key,
    Full,
}

#[derive(Serialize, Deserialize)]
pub(super) struct TruncateForm {
    tables: Vec<i64>,
    cascade: bool,
    restart_identity: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct LogicalMessageForm<'a> {
    prefix: &'a str,
    #[serde(borrow)]
    content: AvroBytes<'a>,
    lsn: i64,
    transactional: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Fragment")]
struct FragmentForm<'a> {
    #[serde(borrow)]
    bytes: AvroBytes<'a>,
    last: bool,
}

impl<'a> EnvelopeForm<'a> {
    pub(super) fn of(envelope: &'a Envelope) -> EnvelopeForm<'a> {
        EnvelopeForm {
            incarnation: AvroBytes(&envelope.incarnation.0),
            timeline: envelope.timeline.into(),
            claim_offset: envelope.claim_offset,
            options_hash: envelope.options_hash,
            seq: envelope.seq,
            end_lsn: envelope.end_lsn.0 as i64,
            previous_end_lsn: envelope.previous_end_lsn.0 as i64,
            body: match &envelope.body {
                Body::Claim(claim) => BodyForm::Claim(ClaimForm::of(claim)),
                Body::Heartbeat(Heartbeat {}) => BodyForm::Heartbeat(HeartbeatForm {}),
                Body::Notice(notice) => BodyForm::Notice(NoticeForm {
                    kind: &notice.kind,
                    message: &notice.message,
                    detail: notice.detail.as_deref(),
                    hint: notice.hint.as_deref(),
                }),
                Body::Part(part) => BodyForm::Part(PartForm::of(part)),
            },
        }
    }

    pub(super) fn into_envelope(self, datum: &Bytes) -> Result<Envelope, DecodeError> {
        Ok(Envelope {
            incarnation: Incarnation(self.incarnation.sixteen()?),
            timeline: unsigned("timeline", self.timeline)?,
            claim_offset: self.claim_offset,
            options_hash: self.options_hash,
            seq: self.seq,
            end_lsn: lsn("end_lsn", self.end_lsn)?,
            previous_end_lsn: lsn("previous_end_lsn", self.previous_end_lsn)?,
            body: match self.body {
                BodyForm::Claim(form) => Body::Claim(form.into_claim()?),
                BodyForm::Heartbeat(HeartbeatForm {}) => Body::Heartbeat(Heartbeat {}),
                BodyForm::Notice(form) => Body::Notice(Notice {
                    kind: form.kind.to_owned(),
                    message: form.message.to_owned(),
                    detail: form.detail.map(str::to_owned),
                    hint: form.hint.map(str::to_owned),
                }),
                BodyForm::Part(form) => Body::Part(form.into_part(datum)?),
            },
        })
    }
}

impl<'a> ClaimForm<'a> {
    fn of(claim: &'a Claim) -> ClaimForm<'a> {
        ClaimForm {
            generation: claim.generation,
            id: AvroBytes(&claim.id),
            confirmed_lsn: claim.confirmed_lsn.0 as i64,
            system_identifier: &claim.system_identifier,
            database: &claim.database,
            slot: &claim.slot,
            publications: claim.publications.iter().map(String::as_str).collect(),
            protocol: claim.protocol,
            writer: &claim.writer,
            two_phase_lsn: claim.two_phase_lsn.0 as i64,
        }
    }

    fn into_claim(self) -> Result<Claim, DecodeError> {
        Ok(Claim {
            generation: self.generation,
            id: self.id.sixteen()?,
            confirmed_lsn: lsn("confirmed_lsn", self.confirmed_lsn)?,
            system_identifier: self.system_identifier.to_owned(),
            database: self.database.to_owned(),
            slot: self.slot.to_owned(),
            publications: self.publications.into_iter().map(str::to_owned).collect(),
            protocol: self.protocol,
            writer: self.writer.to_owned(),
            two_phase_lsn: lsn("two_phase_lsn", self.two_phase_lsn)?,
        })
    }
}

impl<'a> PartForm<'a> {
    fn of(part: &'a Part) -> PartForm<'a> {
        PartForm {
            kind: match part.kind {
                LinkKind::Transaction => LinkKindForm::Transaction,
                LinkKind::Prepare => LinkKindForm::Prepare,
                LinkKind::CommitPrepared => LinkKindForm::CommitPrepared,
                LinkKind::RollbackPrepared => LinkKindForm::RollbackPrepared,
                LinkKind::Message => LinkKindForm::Message,
                LinkKind::Ddl => LinkKindForm::Ddl,
            },
            xid: part.xid.into(),
            commit_lsn: part.commit_lsn.0 as i64,
            commit_time_us: part.commit_time_us,
            prepare_end_lsn: part.prepare_end_lsn.0 as i64,
            gid: part.gid.as_deref(),
            origin: part.origin.as_ref().map(|origin| OriginForm {
                name: &origin.name,
                lsn: origin.lsn.0 as i64,
            }),
            number: part.number.into(),
            last: part.last,
            tables: part
                .tables
                .iter()
                .map(|table| TableRefForm {
                    schema_id: table.schema_id,
                    fingerprint: table.fingerprint,
                })
                .collect(),
            changes: part.changes.iter().map(ChangeForm::of).collect(),
            fragment: part.fragment.as_ref().map(|fragment| FragmentForm {
                bytes: AvroBytes(&fragment.bytes),
                last: fragment.last,
            }),
        }
    }

    fn into_part(self, datum: &Bytes) -> Result<Part, DecodeError> {
        let changes = self
            .changes
            .into_iter()
            .map(|change| change.into_change(datum));
        Ok(Part {
            kind: match self.kind {
                LinkKindForm::Transaction => LinkKind::Transaction,
                LinkKindForm::Prepare => LinkKind::Prepare,
                LinkKindForm::CommitPrepared => LinkKind::CommitPrepared,
                LinkKindForm::RollbackPrepared => LinkKind::RollbackPrepared,
                LinkKindForm::Message => LinkKind::Message,
                LinkKindForm::Ddl => LinkKind::Ddl,
            },
            xid: unsigned("xid", self.xid)?,
            commit_lsn: lsn("commit_lsn", self.commit_lsn)?,
            commit_time_us: self.commit_time_us,
            prepare_end_lsn: lsn("prepare_end_lsn", self.prepare_end_lsn)?,
            gid: self.gid.map(str::to_owned),
            origin: match self.origin {
                None => None,
                Some(form) => Some(Origin {
                    name: form.name.to_owned(),
                    lsn: lsn("origin.lsn", form.lsn)?,
                }),
            },
            number: unsigned("number", self.number)?,
            last: self.last,
            tables: self
                .tables
                .into_iter()
                .map(|form| TableRef {
                    schema_id: form.schema_id,
                    fingerprint: form.fingerprint,
                })
                .collect(),
            changes: changes.collect::<Result<_, _>>()?,
            fragment: self.fragment.map(|form| Fragment {
                bytes: datum.slice_ref(form.bytes.0),
                last: form.last,
            }),
        })
    }
}

impl<'a> ChangeForm<'a> {
    pub(super) fn of(change: &'a Change) -> ChangeForm<'a> {
        match change {
            Change::Insert { table, new } => ChangeForm::Insert(InsertForm {
                table: (*table).into(),
                new: AvroBytes(new),
            }),
            Change::Update { table, old, new } => ChangeForm::Update(UpdateForm {
                table: (*table).into(),
                old: old.as_ref().map(OldTupleForm::of),
                new: AvroBytes(new),
            }),
            Change::Delete { table, old } => ChangeForm::Delete(DeleteForm {
                table: (*table).into(),
                old: OldTupleForm::of(old),
            }),
            Change::Truncate {
                tables,
                cascade,
                restart_identity,
            } => ChangeForm::Truncate(TruncateForm {
                tables: tables.iter().map(|table| (*table).into()).collect(),
                cascade: *cascade,
                restart_identity: *restart_identity,
            }),
            Change::Message {
                prefix,
                content,
                lsn,
                transactional,
            } => ChangeForm::LogicalMessage(LogicalMessageForm {
                prefix,
                content: AvroBytes(content),
                lsn: lsn.0 as i64,
                transactional: *transactional,
            }),
        }
    }

    pub(super) fn into_change(self, datum: &Bytes) -> Result<Change, DecodeError> {
        Ok(match self {
            ChangeForm::Insert(form) => Change::Insert {
                table: unsigned("table", form.table)?,
                new: datum.slice_ref(form.new.0),
            },
            ChangeForm::Update(form) => Change::Update {
                table: unsigned("table", form.table)?,
                old: form.old.map(|old| old.into_old_tuple(datum)),
                new: datum.slice_ref(form.new.0),
            },
            ChangeForm::Delete(form) => Change::Delete {
                table: unsigned("table", form.table)?,
                old: form.old.into_old_tuple(datum),
            },
            ChangeForm::Truncate(form) => {
                let tables = form
                    .tables
                    .into_iter()
                    .map(|table| unsigned("tables", table));
                Change::Truncate {
                    tables: tables.collect::<Result<_, _>>()?,
                    cascade: form.cascade,
                    restart_identity: form.restart_identity,
                }
            }
            ChangeForm::LogicalMessage(form) => Change::Message {
                prefix: form.prefix.to_owned(),
                content: datum.slice_ref(form.content.0),
                lsn: lsn("lsn", form.lsn)?,
                transactional: form.transactional,
            },
        })
    }
}

impl<'a> OldTupleForm<'a> {
    fn of(old: &'a OldTuple) -> OldTupleForm<'a> {
        OldTupleForm {
            kind: match old.kind {
                OldKind::Key => OldKindForm::Key,
                OldKind::Full => OldKindForm::Full,
            },
            row: AvroBytes(&old.row),
        }
    }

    fn into_old_tuple(self, datum: &Bytes) -> OldTuple {
        OldTuple {
            kind: match self.kind {
                OldKindForm::Key => OldKind::Key,
                OldKindForm::Full => OldKind::Full,
            },
            row: datum.slice_ref(self.row.0),
        }
    }
}
