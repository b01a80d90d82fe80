//! Reads the table of contents of a schema-only archive in pg_dump's custom format.
//!
//! Unlike a plain dump, it separates the objects and lists their dependencies, so no SQL has to be
//! parsed. Format 1.14 is written from PostgreSQL 12, 1.15 by 16, and 1.16 from 17. A later minor
//! version is accepted if the whole archive parses.

/// The OID of a system catalog, and the OID of an object in it.
pub(super) type ObjectAddress = (u32, u32);

/// One object, or one step in creating an object.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ArchiveEntry {
    pub(super) id: i64,
    /// Zeros for a step such as `TABLE ATTACH`.
    pub(super) address: ObjectAddress,
    pub(super) name: String,
    /// Such as `TABLE` or `FK CONSTRAINT`.
    pub(super) kind: String,
    pub(super) sql: String,
    pub(super) schema: String,
    pub(super) dependencies: Vec<i64>,
}

/// The entries, each after those it depends on. `None` if the format is not understood.
pub(super) fn parse(archive: &[u8]) -> Option<Vec<ArchiveEntry>> {
    const CUSTOM: u8 = 1;
    let mut input = ArchiveReader(archive.strip_prefix(b"PGDMP")?);
    let &[1, minor @ 14..=255, _revision, 4, offset_bytes, CUSTOM] = input.bytes(6)? else {
        return None;
    };
    let compression_bytes = if minor >= 15 { 1 } else { INTEGER_BYTES };
    // Then come the seven fields of the time, the database's name and two version strings.
    input.bytes(compression_bytes + 7 * INTEGER_BYTES)?;
    input.skip_strings(3)?;
    let mut entries = Vec::new();
    for _ in 0..input.integer()? {
        entries.push(input.entry(minor)?);
        // The position of the entry's data, after a flag.
        input.bytes(1 + usize::from(offset_bytes))?;
    }
    input.0.is_empty().then_some(entries)
}

/// A sign and four bytes.
const INTEGER_BYTES: usize = 5;

struct ArchiveReader<'a>(&'a [u8]);

impl<'a> ArchiveReader<'a> {
    fn entry(&mut self, minor: u8) -> Option<ArchiveEntry> {
        let id = self.integer()?;
        let _has_data = self.integer()?;
        let address = (self.text()?.parse().ok()?, self.text()?.parse().ok()?);
        let (name, kind) = (self.text()?, self.text()?);
        let _section = self.integer()?;
        let sql = self.text()?;
        // The DROP and COPY statements.
        self.skip_strings(2)?;
        let schema = self.text()?;
        // The tablespace and the access method.
        self.skip_strings(2)?;
        if minor >= 16 {
            let _relation_kind = self.integer()?;
        }
        // The owner and an obsolete flag.
        self.skip_strings(2)?;
        let mut dependencies = Vec::new();
        loop {
            match self.text()?.as_str() {
                "" => break,
                id => dependencies.push(id.parse().ok()?),
            }
        }
        Some(ArchiveEntry {
            id,
            address,
            name,
            kind,
            sql,
            schema,
            dependencies,
        })
    }

    fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn integer(&mut self) -> Option<i64> {
        let (sign, digits) = self.bytes(INTEGER_BYTES)?.split_first()?;
        let magnitude = i64::from(u32::from_le_bytes(digits.try_into().ok()?));
        Some(if *sign == 0 { magnitude } else { -magnitude })
    }

    /// A null string, which has a negative length, is read as an empty one.
    fn string(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.integer()?).unwrap_or(0);
        self.bytes(length)
    }

    fn text(&mut self) -> Option<String> {
        String::from_utf8(self.string()?.to_vec()).ok()
    }

    fn skip_strings(&mut self, count: usize) -> Option<()> {
        (0..count).try_for_each(|_| self.string().map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `pg_dump --schema-only --format=custom` of `CREATE TABLE t (id int PRIMARY KEY)`.
    const ARCHIVES: [&[u8]; 3] = [
        include_bytes!("../../../../tests/archives/pg_dump-15.bin"),
        include_bytes!("../../../../tests/archives/pg_dump-16.bin"),
        include_bytes!("../../../../tests/archives/pg_dump-18.bin"),
    ];

    #[test]
    fn each_format_version_is_read() {
        for archive in ARCHIVES {
            let entries = parse(archive).unwrap();
            let find = |kind: &str| entries.iter().find(|entry| entry.kind == kind).unwrap();
            let table = find("TABLE");
            assert_eq!(
                (&*table.schema, &*table.name, table.address.0),
                ("public", "t", 1259)
            );
            assert!(table.sql.starts_with("CREATE TABLE public.t"));
            assert_eq!(find("CONSTRAINT").dependencies, [table.id]);
        }
    }

    #[test]
    fn a_damaged_archive_causes_no_panic() {
        for archive in ARCHIVES {
            for at in 0..archive.len() {
                assert_eq!(parse(&archive[..at]), None, "cut at {at}");
                for mask in [0x01, 0x10, 0x80, 0xff] {
                    let mut damaged = archive.to_vec();
                    damaged[at] ^= mask;
                    drop(parse(&damaged));
                }
            }
        }
    }
}
