//! A store of durable files, for targets that share no transaction with it.
//!
//! Under a slot and gid stand two files: `prepared`, the identity and the payload, and `applied`,
//! the identity alone, which is the marker. Each is written aside, flushed, and renamed, and its
//! directory flushed, so that it is there whole or not at all. A marker counts before a payload: a
//! crash between the two that a commit does (write the marker, remove the payload) leaves both.
//!
//! A crash between the target's change and the marker applies again: the target must be idempotent.
//!
//! Files are readable by their owner only. Names are those of slot and gid in hexadecimal, cut into
//! directories, since a gid may be longer than a name; a directory goes with the last that is in
//! it. Between two steps others may run.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use walbraid_schemas::lsn::Lsn;

use super::{ErrorKind, Found, RecoveryError, Scope, Source, Store, nothing_prepared, torn};

/// What a file begins with.
const MAGIC: &[u8] = b"walbraid1";

/// Bytes of that, of xid and LSN, and of the number of pieces.
const HEAD_BYTES: usize = MAGIC.len() + 4 + 8 + 4;

/// Bytes of a name in one directory's name.
const NAME_BYTES: usize = 100;

/// A directory that keeps prepared transactions.
#[derive(Clone, Debug)]
pub struct DirectoryStore {
    root: PathBuf,
}

/// A commit in the making.
#[derive(Debug)]
pub struct DirectoryScope {
    store: DirectoryStore,
    /// The payload that is being read.
    payload: Option<StoredFile>,
}

impl DirectoryStore {
    /// The store in that directory, which is made with the first payload.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn place(&self, slot: &str, gid: &str) -> PathBuf {
        let mut place = self.root.clone();
        for (mark, name) in [('s', slot), ('g', gid)] {
            let chunks = name.as_bytes().chunks(NAME_BYTES);
            let empty = name.is_empty().then(|| format!("{mark}"));
            place.extend(empty);
            place.extend(chunks.map(|chunk| {
                let hex: String = chunk.iter().map(|byte| format!("{byte:02x}")).collect();
                format!("{mark}{hex}")
            }));
        }
        place
    }

    fn found(&self, slot: &str, gid: &str) -> Result<Option<Found>, RecoveryError> {
        let place = self.place(slot, gid);
        for (file, applied) in [("applied", true), ("prepared", false)] {
            let path = place.join(file);
            let stored =
                StoredFile::open(&path).map_err(|error| unread(&path, slot, gid, &error))?;
            if let Some(stored) = stored {
                let source = Source {
                    slot: slot.to_owned(),
                    gid: gid.to_owned(),
                    xid: stored.xid,
                    prepare_lsn: stored.prepare_lsn,
                };
                return Ok(Some(Found { source, applied }));
            }
        }
        Ok(None)
    }

    /// Makes sure that a file which is there will be.
    fn flush_all(&self, place: &Path) -> Result<(), RecoveryError> {
        for place in place.ancestors() {
            flush(place).map_err(|error| failed(place, &error))?;
            if place == self.root {
                break;
            }
        }
        Ok(())
    }

    /// Removes a file, durably, and the directories that are empty then.
    async fn remove(&self, place: &Path, name: &str) -> Result<(), RecoveryError> {
        let path = place.join(name);
        let done = |result: io::Result<()>| result.map_err(|error| failed(&path, &error));
        done(fs::remove_file(&path))?;
        tokio::task::yield_now().await;
        let mut place = place;
        // What is not empty stays.
        while place != self.root
            && fs::remove_dir(place).is_ok()
            && let Some(above) = place.parent()
        {
            tokio::task::yield_now().await;
            place = above;
        }
        done(flush(place))
    }
}

impl Store for DirectoryStore {
    type Scope = DirectoryScope;

    async fn prepare(&mut self, source: &Source, payload: &[Bytes]) -> Result<(), RecoveryError> {
        if let Some(found) = self.found(&source.slot, &source.gid)? {
            if found.source == *source {
                // Whoever wrote it may have been ended before it was durable.
                return self.flush_all(&self.place(&source.slot, &source.gid));
            }
            let message = format!("{source} cannot be stored: its gid is in use");
            let mut error = RecoveryError::new(ErrorKind::Protocol, message);
            let state = if found.applied { "applied" } else { "prepared" };
            let (xid, lsn) = (found.source.xid, found.source.prepare_lsn);
            error.detail = Some(format!(
                "The gid belongs to xid {xid}, {state}, prepared at {lsn}."
            ));
            return Err(error);
        }
        let place = self.place(&source.slot, &source.gid);
        write(&place, "prepared", source, payload).await
    }

    async fn begin(&mut self) -> Result<DirectoryScope, RecoveryError> {
        Ok(DirectoryScope {
            store: self.clone(),
            payload: None,
        })
    }

    async fn rollback(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError> {
        match self.found(slot, gid)? {
            None => Err(nothing_prepared(slot, gid, "rolled back")),
            Some(Found {
                source,
                applied: true,
            }) => {
                let message = format!("{source} cannot be rolled back: it was applied");
                Err(RecoveryError::new(ErrorKind::Protocol, message))
            }
            Some(_) => self.remove(&self.place(slot, gid), "prepared").await,
        }
    }

    async fn acknowledge_commit(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError> {
        match self.found(slot, gid)? {
            Some(Found { applied: true, .. }) => {
                let place = self.place(slot, gid);
                // A payload that a crash left must not stand without its marker.
                if place.join("prepared").exists() {
                    self.remove(&place, "prepared").await?;
                }
                self.remove(&place, "applied").await
            }
            _ => {
                let message = format!(
                    "prepared transaction {gid:?} of slot \"{slot}\" cannot be acknowledged: it \
                     is not marked as applied"
                );
                Err(RecoveryError::new(ErrorKind::Protocol, message))
            }
        }
    }
}

impl Scope for DirectoryScope {
    async fn find(&mut self, slot: &str, gid: &str) -> Result<Option<Found>, RecoveryError> {
        self.store.found(slot, gid)
    }

    async fn piece(
        &mut self,
        source: &Source,
        number: u32,
    ) -> Result<Option<Bytes>, RecoveryError> {
        let Source { slot, gid, xid, .. } = source;
        let path = self.store.place(slot, gid).join("prepared");
        let unread = |error| unread(&path, slot, gid, &error);
        if number == 0 {
            self.payload = StoredFile::open(&path).map_err(unread)?;
        }
        let stored = self.payload.as_mut();
        let stored = stored.filter(|stored| stored.xid == *xid && stored.next == number);
        let stored = stored.ok_or_else(|| torn(slot, gid))?;
        let piece = stored.read().map_err(unread)?;
        tokio::task::yield_now().await;
        Ok(piece)
    }

    async fn mark_applied(&mut self, source: &Source) -> Result<(), RecoveryError> {
        let place = self.store.place(&source.slot, &source.gid);
        write(&place, "applied", source, &[]).await?;
        self.store.remove(&place, "prepared").await
    }

    async fn end(self) -> Result<(), RecoveryError> {
        Ok(())
    }

    async fn abort(self) {}
}

/// A file of the store that is read piece by piece.
#[derive(Debug)]
struct StoredFile {
    file: BufReader<File>,
    xid: u32,
    prepare_lsn: Lsn,
    pieces: u32,
    /// Number of the piece that is read next.
    next: u32,
    /// Bytes behind what was read.
    left_bytes: u64,
}

impl StoredFile {
    /// Reads whose it is; none where there is no such file.
    fn open(path: &Path) -> io::Result<Option<Self>> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let length = file.metadata()?.len();
        let mut file = BufReader::new(file);
        let mut head = [0; HEAD_BYTES];
        file.read_exact(&mut head)?;
        let mut head = &head[..];
        let mut magic = [0; MAGIC.len()];
        head.copy_to_slice(&mut magic);
        if magic != MAGIC {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Some(Self {
            file,
            xid: head.get_u32(),
            prepare_lsn: Lsn(head.get_u64()),
            pieces: head.get_u32(),
            next: 0,
            left_bytes: length.saturating_sub(HEAD_BYTES as u64),
        }))
    }

    /// The next piece; none behind the last, where the file must end.
    fn read(&mut self) -> io::Result<Option<Bytes>> {
        if self.next == self.pieces {
            return match self.left_bytes {
                0 => Ok(None),
                _ => Err(io::ErrorKind::InvalidData.into()),
            };
        }
        let mut length = [0; 8];
        self.file.read_exact(&mut length)?;
        let length = u64::from_be_bytes(length);
        let left_bytes = self.left_bytes.checked_sub(8);
        let left_bytes = left_bytes.and_then(|left| left.checked_sub(length));
        let (Some(left_bytes), Ok(length)) = (left_bytes, usize::try_from(length)) else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let mut piece = BytesMut::zeroed(length);
        self.file.read_exact(&mut piece)?;
        self.left_bytes = left_bytes;
        self.next += 1;
        Ok(Some(piece.freeze()))
    }
}

/// Writes a file that is there, whole and durable, when this returns.
async fn write(
    place: &Path,
    name: &str,
    source: &Source,
    payload: &[Bytes],
) -> Result<(), RecoveryError> {
    let aside = place.join(format!("{name}.new"));
    let path = place.join(name);
    let done = |result: io::Result<()>| result.map_err(|error| failed(&path, &error));
    done(make(place))?;
    tokio::task::yield_now().await;
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let file = options
        .open(&aside)
        .map_err(|error| failed(&aside, &error))?;
    let mut file = BufWriter::new(file);
    let mut head = MAGIC.to_vec();
    head.put_u32(source.xid);
    head.put_u64(source.prepare_lsn.0);
    head.put_u32(u32::try_from(payload.len()).unwrap_or(u32::MAX));
    done(file.write_all(&head))?;
    for piece in payload {
        done(file.write_all(&(piece.len() as u64).to_be_bytes()))?;
        done(file.write_all(piece))?;
        tokio::task::yield_now().await;
    }
    done(file.flush())?;
    done(file.get_ref().sync_all())?;
    tokio::task::yield_now().await;
    done(fs::rename(&aside, &path))?;
    tokio::task::yield_now().await;
    done(flush(place))
}

/// Makes a directory and those above it, durably.
fn make(place: &Path) -> io::Result<()> {
    if place.is_dir() {
        return Ok(());
    }
    let above = place.parent().unwrap_or(Path::new("."));
    make(above)?;
    match DirBuilder::new().mode(0o700).create(place) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    flush(above)
}

fn flush(place: &Path) -> io::Result<()> {
    File::open(place)?.sync_all()
}

fn failed(path: &Path, error: &io::Error) -> RecoveryError {
    let message = format!("the store cannot use {}: {error}", path.display());
    RecoveryError::new(ErrorKind::Store, message)
}

/// Why a file could not be read: its disk, or what stands in it.
fn unread(path: &Path, slot: &str, gid: &str, error: &io::Error) -> RecoveryError {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => torn(slot, gid),
        _ => failed(path, error),
    }
}
