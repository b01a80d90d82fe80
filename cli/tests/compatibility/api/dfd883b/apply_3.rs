//! The public items of `walbraid_apply` in release dfd883b, from `unit` to `worker`.

use walbraid_apply as apply;
use walbraid_consumer as consumer;
use walbraid_schemas as schemas;

const _: () = {
    use std::fmt::Debug;
    use std::hash::Hash;
    use std::sync::Arc;
    use walbraid_apply::unit::{Ending, Extension, Piece, Transaction, Unit, UnitId};
    constructible! {
        Ending; end_lsn: schemas::Lsn, commit_time_us: i64, last_offset: i64,
            position: schemas::chain::Position, claim_changed: bool,
            store: Option<Arc<apply::prepared::StoreCall>>
    }
    implements! { Ending; Clone, Debug, Eq, PartialEq, Send, Sync }
    constructible! { Extension; piece: Arc<Piece>, ending: Option<Ending> }
    implements! { Extension; Clone, Debug, Send, Sync }
    implements! { Piece; Debug, Default, Send, Sync }
    calls! {
        Piece::stored(apply::prepared::StoredRecord, usize) -> Piece;
        Piece::record(&Piece) -> Option<&apply::prepared::StoredRecord>;
        Piece::new(Vec<schemas::Change>, Vec<apply::mapping::Target>, usize) -> Piece;
        Piece::targets(&Piece) -> &[apply::mapping::Target];
        Piece::changes(&Piece) -> &[schemas::Change];
        Piece::size_bytes(&Piece) -> usize;
        Piece::truncates(&Piece) -> bool;
        Piece::defers(&Piece) -> bool;
        Piece::mapping_error(&Piece) -> Option<&Arc<apply::mapping::MappingError>>;
    }
    constructible! {
        Transaction; kind: schemas::LinkKind, xid: u32, commit_lsn: schemas::Lsn,
            commit_time_us: i64, gid: Option<Arc<str>>, origin: Option<schemas::Origin>,
            pieces: Vec<Arc<Piece>>, first_offset: i64, ending: Option<Ending>
    }
    implements! { Transaction; Clone, Debug, Send, Sync }
    calls! {
        Transaction::prepares(&Transaction, &str) -> bool;
        Transaction::name(&Transaction) -> String;
        Transaction::is_only_kept(&Transaction) -> bool;
        Transaction::size_bytes(&Transaction) -> usize;
        Transaction::change_count(&Transaction) -> usize;
        Transaction::mapping_error(&Transaction) -> Option<&Arc<apply::mapping::MappingError>>;
        Transaction::is_barrier(&Transaction) -> bool;
        Transaction::defers(&Transaction) -> bool;
    }
    constructible! { Unit; id: UnitId, transactions: Vec<Transaction> }
    implements! { Unit; Clone, Debug, Send, Sync }
    calls! {
        Unit::ending(&Unit) -> Option<&Ending>;
        Unit::is_only_kept(&Unit) -> bool;
        Unit::is_open(&Unit) -> bool;
        Unit::first_offset(&Unit) -> i64;
        Unit::claim_changed(&Unit) -> bool;
        Unit::mapping_error(&Unit) -> Option<&Arc<apply::mapping::MappingError>>;
        Unit::size_bytes(&Unit) -> usize;
        Unit::change_count(&Unit) -> usize;
    }
    constructible! { UnitId; 0: u64 }
    implements! { UnitId; Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Send, Sync }
};

const _: () = {
    use walbraid_apply::uproot::uproots;
    calls! { uproots(&schemas::Change, &apply::mapping::Mapped) -> bool; }
};

const _: () = {
    use std::fmt::Debug;
    use walbraid_apply::window::{GroupLimits, Window};
    constructible! { GroupLimits; transactions_max: usize, bytes_max: usize }
    implements! { GroupLimits; Clone, Copy, Debug, Eq, PartialEq, Send, Sync }
    implements! { Window; Debug, Default, Send, Sync }
    calls! {
        Window::push(&mut Window, apply::unit::Transaction) -> ();
        Window::ends_open(&Window) -> bool;
        Window::extend(&mut Window, apply::unit::Extension) -> ();
        Window::drop_open(&mut Window) -> ();
        Window::clear(&mut Window) -> ();
        Window::len(&Window) -> usize;
        Window::is_empty(&Window) -> bool;
        Window::size_bytes(&Window) -> usize;
        Window::next_bytes(&Window) -> Option<usize>;
        Window::prepares(&Window, &str) -> bool;
        Window::first_offset(&Window) -> Option<i64>;
        Window::get(&Window, usize) -> Option<&apply::unit::Transaction>;
        Window::take(&mut Window, GroupLimits, usize, usize) -> Vec<apply::unit::Transaction>;
    }
};

const _: () = {
    use std::fmt::Debug;
    use std::fmt::Display;
    use std::sync::Arc;
    use walbraid_apply::worker::{
        Counts, MissingRow, Next, Order, OutOfStep, Peers, Prepared, Reply, ServerError, Settings,
        Sink, SourceCommit, StoreRequest, Summary, Worker,
    };
    readable! {
        Counts; inserts: u64, updates: u64, deletes: u64, truncates: u64, missing_updates: u64,
            missing_deletes: u64, batched: u64
    }
    implements! { Counts; Clone, Copy, Debug, Default, Eq, PartialEq, Send, Sync }
    calls! { Counts::missing(&Counts) -> u64; }
    readable! {
        MissingRow; conflict: consumer::config::ConflictType, commit_lsn: schemas::Lsn,
            record: String
    }
    implements! { MissingRow; Clone, Debug, Send, Sync }
    enumerates! {
        Next; Send, Cancel, Rollback(Vec<String>), Sync, AwaitReply,
            AwaitOrder { sync_after_ms: Option<u64> }
    }
    implements! { Next; Debug, Eq, PartialEq, Send, Sync }
    enumerates! {
        Order; Run { run: u64, unit: Arc<apply::unit::Unit>, commit: apply::coordinator::Commit,
            singly: bool }, Extend { run: u64, unit: apply::unit::UnitId,
            extension: apply::unit::Extension }, Commit { run: u64 }, Abandon { run: u64,
            unit: apply::unit::UnitId }; _
    }
    implements! { Order; Debug, Send, Sync }
    implements! { OutOfStep; Debug, Display, Send, Sync, std::error::Error }
    implements! { Peers; Debug, Default, Send, Sync }
    readable! { Prepared; name: &str, statement: &apply::statement::Statement }
    implements! { Prepared; Clone, Copy, Debug, Send, Sync }
    enumerates! {
        Reply; Completed(u64), Committed, Error(Box<ServerError>), Resolved(
            Box<apply::resolution::Resolved>); _
    }
    implements! { Reply; Debug, Send, Sync }
    implements! { ServerError; Clone, Debug, Send, Sync }
    calls! { ServerError::new(apply::failure::ServerFailure, Option<String>) -> ServerError; }
    readable! {
        Settings; id: apply::scheduler::WorkerId, server_major: u32,
            on_missing: consumer::config::OnMissing, truncate_cascade: bool,
            statement_timeout_ms: u64, lock_timeout_ms: u64
    }
    implements! { Settings; Clone, Copy, Debug, Send, Sync }
    calls! {
        Settings::new(apply::scheduler::WorkerId, u32, consumer::config::OnMissing) -> Settings;
    }
    readable! { SourceCommit; xid: u32, commit_lsn: schemas::Lsn, commit_time_us: Option<i64> }
    implements! { SourceCommit; Clone, Copy, Debug, Default, Send, Sync }
    enumerates! {
        StoreRequest; RollbackOrphan(&str, schemas::Lsn), AcknowledgeBefore(&str, schemas::Lsn),
            AddRecord(&apply::prepared::StoredRecord), Finish(&apply::prepared::StoreCall,
            &apply::unit::Ending)
    }
    implements! { StoreRequest; Clone, Copy, Debug, Send, Sync }
    readable! {
        Summary; transactions: Vec<SourceCommit>, counts: Counts, missing: Vec<(
            apply::missing::Missing, apply::failure::Place)>, missing_rows: Vec<MissingRow>,
            resolved: Vec<(String, apply::resolution::Resolved, u64)>, orphan: Option<Arc<str>>
    }
    implements! { Summary; Debug, Default, Send, Sync }
    implements! { Worker; Debug, Send, Sync }
    calls! {
        Worker::new(Settings, Arc<Peers>) -> Worker;
        Worker::accept(&mut Worker, Order) -> ();
        Worker::examine_until(&mut Worker, schemas::Lsn) -> ();
        Worker::unit_count(&Worker) -> usize;
        Worker::poll(&mut Worker, u64, &mut super::traits::Probe) -> Result<Next, OutOfStep>;
        Worker::reply(&mut Worker, Reply, u64, &mut super::traits::Probe) -> Result<(), OutOfStep>;
        Worker::may_need_cancel(&Worker) -> bool;
        Worker::send_stalled(&mut Worker) -> bool;
        Worker::rolled_back(&mut Worker, &mut super::traits::Probe) -> ();
        Worker::synced(&mut Worker) -> ();
    }
};
