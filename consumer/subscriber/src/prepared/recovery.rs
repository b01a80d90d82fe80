//! The recovery coordinator: prepared transactions survive whoever applies them.
//!
//! A source prepares a transaction, and commits or rolls it back later, when the process that
//! heard of the PREPARE may be gone. Four calls carry it over, each refused by name where it does
//! not fit:
//!
//! - [`Coordinator::prepare`] keeps the payload durably; a replay with the same xid after it was
//!   applied keeps the marker. Refused: xid or LSN zero (constraint error); another xid under a
//!   slot and gid in use (protocol error); what cannot be kept (store error).
//! - [`Coordinator::commit`] applies the payload once and sets the applied marker; whoever finds
//!   the marker does not apply again. Refused: nothing prepared (protocol error); a marker that
//!   cannot be kept (store error).
//! - [`Coordinator::rollback`] forgets a prepared transaction that was not applied. Refused: one
//!   that is missing or applied (protocol error); one that cannot be removed (store error).
//! - [`Coordinator::acknowledge_commit`] drops the marker once the source's commit is itself
//!   durably acknowledged. Refused: one that is not marked (protocol error), or is gone before it
//!   was removed (store error).
//!
//! A [`Store`] keeps payloads and markers, a [`Target`] applies. Where both are in one database,
//! marker and rows share one transaction, the store's [`Scope`], and stand or fall together
//! ([`table`]: the default, whose rules are the SQL functions that the workers' target transactions
//! call too). Where they cannot ([`directory`]), a crash between the two applies again, so the
//! target must be idempotent. One contract is tested on every implementation.
//!
//! A payload may be larger than memory: it is kept in the pieces in which it was given, and the
//! target reads one after the other ([`Payload`]).
//!
//! A call may be given up in the middle, by a time-out perhaps: that is as if the process had ended
//! there, and the next call finds what a replacement would.
//!
//! Identity is (slot, gid, xid, prepare LSN): a gid is used again.
//!
//! Whoever calls owns the source: two coordinators at once are kept apart by the lane's fence.

pub mod directory;
pub mod table;

use std::fmt;

use bytes::Bytes;
use walbraid_schemas::lsn::Lsn;

/// A prepared transaction of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The slot it came from.
    pub slot: String,
    /// Its global id.
    pub gid: String,
    /// Its transaction id.
    pub xid: u32,
    /// Where its PREPARE record starts.
    pub prepare_lsn: Lsn,
}

/// What kind of refusal it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// What was given cannot be.
    Constraint,
    /// The call does not fit what was called before.
    Protocol,
    /// The store cannot do its part.
    Store,
    /// The target cannot do its part.
    Target,
}

/// Why a call was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryError {
    /// What kind it is.
    pub kind: ErrorKind,
    /// Primary message, naming slot, gid, xid and LSN as far as they are known.
    pub message: String,
    /// More about it, in sentences.
    pub detail: Option<String>,
}

impl RecoveryError {
    /// An error with a primary message alone.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            detail: None,
        }
    }
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.detail {
            Some(detail) => write!(f, "\nDETAIL:  {detail}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for RecoveryError {}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            slot,
            gid,
            xid,
            prepare_lsn,
        } = self;
        write!(
            f,
            "prepared transaction {gid:?}, xid {xid}, at {prepare_lsn}, of slot \"{slot}\""
        )
    }
}

/// What stands under a slot and gid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Whose it is.
    pub source: Source,
    /// It was applied: this is its marker.
    pub applied: bool,
}

/// Keeps payloads and markers, durably.
#[allow(async_fn_in_trait)]
pub trait Store {
    /// What one commit is made in.
    type Scope: Scope;

    /// Keeps a payload; it is durable when this returns. A replay keeps what is there.
    async fn prepare(&mut self, source: &Source, payload: &[Bytes]) -> Result<(), RecoveryError>;

    /// Begins a commit.
    async fn begin(&mut self) -> Result<Self::Scope, RecoveryError>;

    /// Forgets a prepared transaction that was not applied.
    async fn rollback(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError>;

    /// Drops an applied marker.
    async fn acknowledge_commit(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError>;
}

/// One commit in the making.
#[allow(async_fn_in_trait)]
pub trait Scope {
    /// What stands under the slot and gid; nobody else changes it before the end.
    async fn find(&mut self, slot: &str, gid: &str) -> Result<Option<Found>, RecoveryError>;

    /// The piece of that number, from 0, of the payload of what was found; none behind the last.
    /// They are asked for in their order.
    async fn piece(&mut self, source: &Source, number: u32)
    -> Result<Option<Bytes>, RecoveryError>;

    /// Sets the applied marker.
    async fn mark_applied(&mut self, source: &Source) -> Result<(), RecoveryError>;

    /// Makes it durable.
    async fn end(self) -> Result<(), RecoveryError>;

    /// Gives it up, as far as that can be.
    async fn abort(self);
}

/// A payload that is being applied.
#[derive(Debug)]
pub struct Payload<'a> {
    source: &'a Source,
    next: u32,
}

impl Payload<'_> {
    /// Whose it is.
    pub fn source(&self) -> &Source {
        self.source
    }

    /// The next piece, as it was given to `prepare`; none behind the last.
    pub async fn next(&mut self, scope: &mut impl Scope) -> Result<Option<Bytes>, RecoveryError> {
        let piece = scope.piece(self.source, self.next).await?;
        self.next += 1;
        Ok(piece)
    }
}

/// Applies payloads. Must be idempotent where the scope is not its own transaction.
#[allow(async_fn_in_trait)]
pub trait Target<S: Scope> {
    /// Applies a payload within the scope, from which it reads it piece by piece.
    async fn apply(
        &mut self,
        scope: &mut S,
        payload: &mut Payload<'_>,
    ) -> Result<(), RecoveryError>;
}

/// The four calls, over a store and a target.
#[derive(Debug)]
pub struct Coordinator<S, T> {
    store: S,
    target: T,
}

impl<S: Store, T: Target<S::Scope>> Coordinator<S, T> {
    /// A coordinator that finds what one before it left.
    pub fn new(store: S, target: T) -> Self {
        Self { store, target }
    }

    /// The source prepared a transaction: when this returns, the payload is durable.
    pub async fn prepare(
        &mut self,
        source: &Source,
        payload: &[Bytes],
    ) -> Result<(), RecoveryError> {
        if source.xid == 0 || source.prepare_lsn.is_invalid() {
            let message = format!("{source} cannot be stored");
            let mut error = RecoveryError::new(ErrorKind::Constraint, message);
            error.detail = Some("The xid or LSN is missing.".to_owned());
            return Err(error);
        }
        self.store.prepare(source, payload).await
    }

    /// The source committed it: applies it, unless it was applied. True if it is applied now.
    pub async fn commit(&mut self, slot: &str, gid: &str) -> Result<bool, RecoveryError> {
        let mut scope = self.store.begin().await?;
        match commit_within(&mut scope, &mut self.target, slot, gid).await {
            Ok(applied_now) => {
                scope.end().await?;
                Ok(applied_now)
            }
            Err(error) => {
                scope.abort().await;
                Err(error)
            }
        }
    }

    /// The source rolled it back.
    pub async fn rollback(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError> {
        self.store.rollback(slot, gid).await
    }

    /// The source will not speak of its commit again.
    pub async fn acknowledge_commit(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError> {
        self.store.acknowledge_commit(slot, gid).await
    }
}

async fn commit_within<S: Scope, T: Target<S>>(
    scope: &mut S,
    target: &mut T,
    slot: &str,
    gid: &str,
) -> Result<bool, RecoveryError> {
    let Some(Found { source, applied }) = scope.find(slot, gid).await? else {
        return Err(nothing_prepared(slot, gid, "committed"));
    };
    if applied {
        return Ok(false);
    }
    let mut payload = Payload {
        source: &source,
        next: 0,
    };
    target.apply(scope, &mut payload).await?;
    scope.mark_applied(&source).await?;
    Ok(true)
}

fn torn(slot: &str, gid: &str) -> RecoveryError {
    let message =
        format!("stored data of prepared transaction {gid:?} of slot \"{slot}\" cannot be read");
    RecoveryError::new(ErrorKind::Store, message)
}

fn nothing_prepared(slot: &str, gid: &str, what: &str) -> RecoveryError {
    let message = format!(
        "prepared transaction {gid:?} of slot \"{slot}\" cannot be {what}: nothing was prepared"
    );
    RecoveryError::new(ErrorKind::Protocol, message)
}
