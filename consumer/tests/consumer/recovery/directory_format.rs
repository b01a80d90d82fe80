//! Format 1 of the directory store, byte for byte. It is released and must stay readable.

use std::fs;

use super::{Ground, InDirectory, payload, rows, source};

/// Slot "walbraid_shop", gid "g".
const ENTRY: &str = "store/s77616c62726169645f73686f70/g67";

/// Magic, xid 7, LSN 0/1007, the number of pieces, and each piece after its length.
const PREPARED: &[u8] = b"walbraid1\0\0\0\x07\0\0\0\0\0\0\x10\x07\0\0\0\x02\
    \0\0\0\0\0\0\0\x0700007-0\0\0\0\0\0\0\0\x0700007-1";
const APPLIED: &[u8] = b"walbraid1\0\0\0\x07\0\0\0\0\0\0\x10\x07\0\0\0\0";

#[tokio::test]
async fn format_1_is_read_and_written() {
    let mut ground = InDirectory::new("format").await;
    let (slot, entry) = (ground.slot(), ground.root.join(ENTRY));
    fs::create_dir_all(&entry).unwrap();
    fs::write(entry.join("prepared"), PREPARED).unwrap();
    let mut coordinator = ground.coordinator().await;
    assert!(coordinator.commit(slot, "g").await.unwrap());
    assert_eq!(ground.applied().await, rows(&[7]));
    assert_eq!(fs::read(entry.join("applied")).unwrap(), APPLIED);
    assert!(!coordinator.commit(slot, "g").await.unwrap());
    coordinator.acknowledge_commit(slot, "g").await.unwrap();

    let one = source(&ground, "g", 7);
    coordinator.prepare(&one, &payload(&one)).await.unwrap();
    assert_eq!(fs::read(entry.join("prepared")).unwrap(), PREPARED);
    coordinator.rollback(slot, "g").await.unwrap();
    ground.done().await;
}
