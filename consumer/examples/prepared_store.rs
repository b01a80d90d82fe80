//! Keeps prepared transactions in a directory across a restart, and applies the committed one once.
//!
//! `cargo run -p walbraid-consumer --example prepared_store` needs no servers. It works in a
//! temporary directory, and checks each result that it prints.

#![allow(clippy::print_stdout, reason = "the output is the example's point")]

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use walbraid_consumer::recovery::directory::{DirectoryScope, DirectoryStore};
use walbraid_consumer::recovery::{Coordinator, ErrorKind, Payload, RecoveryError, Source, Target};
use walbraid_schemas::Lsn;

const SLOT: &str = "shop";

/// Writes each transaction to a file that is named after its xid.
///
/// After a crash between `apply` and the store's marker, the transaction is applied again. This
/// target then overwrites the file with the same bytes, so it is idempotent.
struct FileTarget {
    folder: PathBuf,
}

impl Target<DirectoryScope> for FileTarget {
    async fn apply(
        &mut self,
        scope: &mut DirectoryScope,
        payload: &mut Payload<'_>,
    ) -> Result<(), RecoveryError> {
        let describe = |error: io::Error| RecoveryError::new(ErrorKind::Target, error.to_string());
        let path = self.folder.join(payload.source().xid.to_string());
        let mut file = File::create(path).map_err(describe)?;
        while let Some(piece) = payload.next(scope).await? {
            file.write_all(&piece).map_err(describe)?;
        }
        // The store removes the payload next, so the file and its name must be durable.
        file.sync_all().map_err(describe)?;
        let folder = File::open(&self.folder).map_err(describe)?;
        folder.sync_all().map_err(describe)
    }
}

/// A coordinator has no state in memory, so a new one stands for a restarted process.
fn open_coordinator(folder: &Path) -> Coordinator<DirectoryStore, FileTarget> {
    let target = FileTarget {
        folder: folder.to_owned(),
    };
    Coordinator::new(DirectoryStore::new(folder.join("store")), target)
}

fn identify_transaction(gid: &str, xid: u32, prepare_lsn: Lsn) -> Source {
    Source {
        slot: SLOT.to_owned(),
        gid: gid.to_owned(),
        xid,
        prepare_lsn,
    }
}

async fn replay_transactions(folder: &Path) -> Result<(), Box<dyn Error>> {
    let paid = identify_transaction("order-1", 701, Lsn(0x1000));
    let cancelled = identify_transaction("order-2", 702, Lsn(0x2000));
    let paid_file = folder.join(paid.xid.to_string());

    let mut coordinator = open_coordinator(folder);
    let pieces = [Bytes::from("debit 30; "), Bytes::from("credit 30")];
    coordinator.prepare(&paid, &pieces).await?;
    coordinator.prepare(&cancelled, &pieces).await?;
    assert!(!paid_file.exists());
    println!("PREPARE order-1 and order-2: stored, and not applied");

    coordinator = open_coordinator(folder);
    let is_applied_now = coordinator.commit(SLOT, &paid.gid).await?;
    assert!(is_applied_now);
    let applied = fs::read_to_string(&paid_file)?;
    assert_eq!(applied.as_bytes(), pieces.concat());
    println!("restart, COMMIT PREPARED order-1: applied {applied:?}");

    // The source repeats a commit until it has been acknowledged.
    coordinator = open_coordinator(folder);
    let is_applied_now = coordinator.commit(SLOT, &paid.gid).await?;
    assert!(!is_applied_now);
    println!("restart, the same commit again: not applied twice");

    coordinator.rollback(SLOT, &cancelled.gid).await?;
    assert!(!folder.join(cancelled.xid.to_string()).exists());
    println!("ROLLBACK PREPARED order-2: never applied");

    coordinator.acknowledge_commit(SLOT, &paid.gid).await?;
    assert_eq!(fs::read_dir(folder.join("store"))?.count(), 0);
    println!("order-1 is acknowledged: the store is empty");
    Ok(())
}

/// A test of the crate also calls this.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let folder = std::env::temp_dir().join(format!("walbraid-example-{}", uuid::Uuid::new_v4()));
    fs::create_dir(&folder)?;
    let result = replay_transactions(&folder).await;
    fs::remove_dir_all(&folder)?;
    result
}
