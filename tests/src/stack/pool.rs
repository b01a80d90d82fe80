//! Leases on stacks that are started on demand and then reused. A lease is a file lock.
//!
//! Tests on one publisher delay each other: a new slot waits for all open transactions, and each
//! walsender reads all WAL. So each test leases a publisher and a subscriber from the pool in
//! `WALBRAID_TEST_POOL_DIR`. The lease belongs to the test's thread, so all beds of a test share
//! it. The pool grows if all its servers are in use, so nobody waits.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use super::{Addresses, Server, up};

/// A stack that nobody else uses until this value is dropped.
pub(super) struct Lease {
    pub(super) directory: PathBuf,
    _lock: File,
}

impl Lease {
    /// Leases the stack in `directory`, unless it is in use.
    pub(super) fn try_take(directory: PathBuf) -> Option<Self> {
        std::fs::create_dir_all(&directory).unwrap();
        let lock = File::create(directory.join("in-use")).unwrap();
        match lock.try_lock() {
            Ok(()) => Some(Self {
                directory,
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => None,
            Err(TryLockError::Error(error)) => panic!("{}: {error}", directory.display()),
        }
    }
}

/// The addresses and the directory of this test's PostgreSQL servers, if there is a pool.
pub(super) fn lease_databases() -> Option<(Addresses, PathBuf)> {
    thread_local! {
        static LEASED: Option<(Addresses, Lease)> =
            std::env::var_os("WALBRAID_TEST_POOL_DIR").map(|pool| take_free(Path::new(&pool)));
    }
    LEASED.with(|leased| {
        let (addresses, lease) = leased.as_ref()?;
        Some((addresses.clone(), lease.directory.clone()))
    })
}

fn take_free(pool: &Path) -> (Addresses, Lease) {
    let take = |number: u32| Lease::try_take(pool.join(number.to_string()));
    let lease = (0..u32::MAX).find_map(take).unwrap();
    (up(&lease.directory, &Server::DATABASES, &[]), lease)
}
