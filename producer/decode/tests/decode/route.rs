//! Routing and cross-lane dependencies. Tenant `n` has lane `n`; link `n` commits at LSN `10 * n`.

mod restart;

use std::collections::HashMap;
use std::sync::Arc;

use walbraid_decode::route::{ForeignKey, Router, TableKeys, UniqueKey, lane_of_value};
use walbraid_decode::{
    Begin, Change, ChangeKind, Commit, Datum, Encoder, Event, LinkPart, LogicalMessage, OldTuple,
    Relation, Settled, Tuple,
};
use walbraid_schemas::envelope::lanes::{Cause, KeyKind, LaneInfo, Layout, Rules};
use walbraid_schemas::{Carrier, Column, Identity, LinkKind, Lsn, Table, TableRef};

/// Each table has the columns `tenant`, `id` and `other`: its name, key, and type of `id`.
const TABLES: [(&str, &str, &str); 12] = [
    ("mark", "", "int4"),
    ("plain", "id", "int4"),
    ("child", "id", "int4"),
    ("owned", "tenant id", "int4"),
    ("item", "tenant id", "int4"),
    ("user", "id", "int4"),
    ("price", "id", "numeric"),
    ("span", "id", "interval"),
    ("plain", "id", "int8"),
    ("weight", "id", "float8"),
    ("blob", "id", "bytea"),
    ("flag", "id", "bool"),
];

fn names(list: &str) -> Vec<String> {
    list.split(' ').map(str::to_owned).collect()
}

fn catalog() -> HashMap<u32, TableKeys> {
    let mut catalog: HashMap<u32, TableKeys> = HashMap::new();
    for (parent, child, columns) in [(1, 2, "other"), (3, 4, "tenant other")] {
        let key = ForeignKey {
            parent: ("public".into(), TABLES[parent].0.into()),
            parent_columns: names(TABLES[parent].1),
            columns: names(columns),
            ..ForeignKey::default()
        };
        catalog.entry(parent as u32).or_default().referenced = vec![key.clone()];
        catalog.entry(child).or_default().references = vec![key];
    }
    let unique = UniqueKey {
        columns: names("other"),
        ..UniqueKey::default()
    };
    catalog.entry(5).or_default().unique = vec![unique];
    catalog
}

fn rules() -> Rules {
    Rules {
        key: "tenant".into(),
        table_keys: [("public.span".into(), "other".into())].into(),
        ..Rules::default()
    }
}

fn layout() -> Layout {
    Layout::first(2, Lsn(1)).next(4, &rules(), Lsn(1))
}

fn router(last_link_lsn: Lsn, keys_max: usize) -> Router {
    Router::new(layout(), rules(), last_link_lsn, keys_max)
}

fn reference(relation: &Relation) -> TableRef {
    TableRef {
        schema_id: 1,
        fingerprint: relation.shape.into(),
    }
}

struct StoredRecord {
    claim: i64,
    link: LinkPart,
    info: LaneInfo,
}

struct Stream {
    router: Router,
    encoder: Encoder,
    relations: Vec<Arc<Relation>>,
    links: u64,
    last: LaneInfo,
    claim: i64,
    records: Vec<StoredRecord>,
}

impl Stream {
    fn new(keys_max: usize) -> Self {
        let mut router = router(Lsn(5), keys_max);
        router.set_catalog(catalog());
        let (mut encoder, mut relations) = (Encoder::for_lanes(16_384), Vec::new());
        for (shape, (name, key, id_type)) in (0..).zip(TABLES) {
            let column = |(name, type_name): (&str, &str)| Column {
                name: name.into(),
                type_name: format!("pg_catalog.{type_name}"),
                type_modifier: -1,
                key: key.contains(name),
                carrier: Carrier::of(&format!("pg_catalog.{type_name}")),
            };
            let table = Table {
                schema: "public".into(),
                name: name.into(),
                identity: Identity::Default,
                columns: [("tenant", "int4"), ("id", id_type), ("other", "int4")]
                    .map(column)
                    .into(),
            };
            let relation = Arc::new(Relation {
                shape,
                oid: shape,
                table,
            });
            router.register(&relation, reference(&relation));
            encoder.register(&relation, reference(&relation));
            relations.push(relation);
        }
        Self {
            router,
            encoder,
            relations,
            links: 0,
            last: LaneInfo::default(),
            claim: 0,
            records: Vec::new(),
        }
    }

    fn push(&mut self, event: Event<'_>) {
        let mut parts = Vec::new();
        self.router.push(&event);
        self.encoder.push(event, &mut parts).unwrap();
        for link in parts {
            self.last = self.router.describe(&link);
            let (claim, info) = (self.claim, self.last.clone());
            self.records.push(StoredRecord { claim, link, info });
        }
    }

    /// Runs `verb table tenant id other`, where `-` is NULL and `?` an unchanged TOAST value.
    fn change(&mut self, text: &str) {
        let words: Vec<_> = text.split(' ').collect();
        let named = self.relations.iter().find(|one| one.table.name == words[1]);
        let relation = Arc::clone(named.unwrap());
        let data = words[2..].iter().map(|word| match *word {
            "-" => Datum::Null,
            "?" => Datum::Unchanged,
            text => Datum::Text(text.as_bytes()),
        });
        let bytes = Tuple::build(&data.collect::<Vec<_>>());
        let (new, lsn) = (Tuple::from_bytes(&bytes).unwrap(), Lsn(1));
        let kind = match words[0] {
            "insert" => ChangeKind::Insert { relation, new },
            "update" => ChangeKind::Update {
                relation,
                old: None,
                new,
            },
            "delete" => ChangeKind::Delete {
                relation,
                old: OldTuple::Key(new),
            },
            "truncate" => ChangeKind::Truncate {
                relations: vec![relation],
                cascade: false,
                restart_identity: false,
            },
            prefix => ChangeKind::Message(LogicalMessage {
                lsn,
                transactional: true,
                prefix,
                content: b"",
            }),
        };
        self.push(Event::Change(Change { lsn, kind }));
    }

    fn link(&mut self, gid: Option<&str>, changes: &str) -> &LaneInfo {
        self.links += 1;
        self.push(Event::Begin(Begin {
            kind: gid.map_or(LinkKind::Transaction, |_| LinkKind::Prepare),
            xid: 7,
            commit_lsn: Lsn(self.links * 10),
            commit_time_us: 0,
            gid: gid.map(str::to_owned),
            origin: None,
        }));
        changes.split("; ").for_each(|one| self.change(one));
        let end_lsn = Lsn(self.links * 10 + 5);
        self.push(Event::Commit(Commit { end_lsn }));
        &self.last
    }

    fn commit_prepared(&mut self, gid: &str) -> &LaneInfo {
        self.links += 1;
        self.push(Event::Settled(Settled {
            kind: LinkKind::CommitPrepared,
            xid: 7,
            gid: gid.into(),
            commit_lsn: Lsn(self.links * 10),
            end_lsn: Lsn(self.links * 10 + 5),
            commit_time_us: 0,
            prepare_end_lsn: Lsn(0),
        }));
        &self.last
    }

    /// Commits a transaction and checks which links it waits for.
    #[track_caller]
    fn check(&mut self, changes: &str, expected: &[(u64, Cause)]) {
        assert_eq!(waits(self.link(None, changes)), expected, "{changes}");
    }
}

fn waits(info: &LaneInfo) -> Vec<(u64, Cause)> {
    assert!(!info.barrier && info.after.iter().all(|one| one.lsn.0 % 10 == 1));
    info.after
        .iter()
        .map(|one| (one.lsn.0 / 10, one.cause))
        .collect()
}

#[test]
fn values_keep_their_lanes_and_spread_evenly() {
    let lanes = ["7", "255", "256", "1000000", "-1", "acme", "public.orders"];
    assert_eq!(
        lanes.map(|text| lane_of_value(text.as_bytes(), 64)),
        [7, 63, 56, 20, 31, 33, 40]
    );
    for (first, stride, most) in [(1, 1, 16), (100_001, 1, 17), (1_000, 1_000, 26)] {
        let mut counts = [0; 4];
        for id in (0..64).map(|index: u64| first + index * stride) {
            counts[lane_of_value(id.to_string().as_bytes(), 4) as usize] += 1;
        }
        assert!(counts.iter().all(|count| *count <= most), "{counts:?}");
    }
}

#[test]
fn the_first_row_chooses_the_lane() {
    let mut stream = Stream::new(100);
    for (changes, lane) in [
        ("insert plain 2 1 -; insert plain 3 2 -", 2),
        ("message mark; delete owned 3 1 -", 3),
        ("insert span 2 1 1", 1),
        ("delete plain - 1 -", lane_of_value(b"public.plain", 4)),
        ("message mark", 0),
    ] {
        let previous = Lsn(stream.links * 10 + 5);
        let info = stream.link(None, changes);
        assert_eq!((info.lane, info.wal_previous_lsn), (lane, previous));
    }
}

#[test]
fn equal_keys_are_ordered_across_lanes() {
    let mut stream = Stream::new(100);
    stream.check("insert user 0 1 5; insert user 0 2 -", &[]);
    stream.check("update user 1 1 6", &[(1, Cause::Row)]);
    stream.check("insert user 2 3 5", &[(1, Cause::Unique)]);
    stream.check("insert user 3 4 -", &[]);
    assert!(stream.last.tracks(5, KeyKind::Unique, &[2]));
    assert!(!stream.last.tracks(5, KeyKind::Unique, &[0]));
    stream.check("update user 0 2 ?", &[(2, Cause::Table), (3, Cause::Table)]);
    stream.check("insert price 0 10.00 -", &[]);
    stream.check("insert price 1 1 -", &[]);
    stream.check("insert price 1 10 -", &[(6, Cause::Row)]);
    stream.check("insert span - 24:00 0", &[]);
    stream.check("insert span - 1day 1", &[(9, Cause::Table)]);
}

#[test]
fn a_parent_is_deleted_after_children_whose_delete_lacks_the_foreign_key() {
    let mut stream = Stream::new(100);
    stream.check("insert plain 0 1 -", &[]);
    stream.check("update plain 0 1 9", &[]);
    stream.check("insert child 1 1 1", &[(1, Cause::ForeignKey)]);
    stream.check("insert mark 2 - -; delete child - 1 -", &[(3, Cause::Row)]);
    stream.check(
        "insert mark 0 - -; delete plain - 1 -",
        &[(4, Cause::ForeignKey)],
    );
}

#[test]
fn tenants_with_composite_keys_stay_independent_when_keys_are_forgotten() {
    let mut stream = Stream::new(16);
    for (id, tenant) in (0..5).flat_map(|id| (1..=64).map(move |tenant| (id, tenant))) {
        let key = format!("{tenant} {id}");
        stream.check(
            &format!("insert owned {key} -; insert item {key} {id}"),
            &[],
        );
        stream.check(&format!("update item {key} {id}; insert mark {key} -"), &[]);
        stream.check(&format!("delete item {key} -; delete owned {key} -"), &[]);
        assert_eq!(stream.last.floor_lsn, Lsn(5));
    }
}

#[test]
fn tenants_that_share_a_sequence_and_an_unchanged_parent_are_independent() {
    let mut stream = Stream::new(1_000);
    for id in 0..256 {
        let row = format!("{} {id} 1", id % 64);
        stream.check(&format!("insert child {row}; update child {row}"), &[]);
    }
}

#[test]
fn a_forgotten_key_is_still_waited_for() {
    let mut stream = Stream::new(4);
    stream.check("insert owned 0 1 -", &[]);
    (0..8).for_each(|id| stream.check(&format!("insert owned 1 {id} -"), &[]));
    stream.check(
        "insert mark 2 - -; update owned 0 1 -",
        &[(1, Cause::Forgotten)],
    );
}

#[test]
fn prepared_keys_count_from_their_commit_or_make_it_a_barrier() {
    let mut stream = Stream::new(80);
    stream.check("insert user 0 1 -", &[]);
    let prepare = stream.link(Some("3"), "update user 0 1 -");
    assert_eq!((prepare.lane, waits(prepare)), (1, vec![]));
    let commit = stream.commit_prepared("3");
    assert_eq!((commit.lane, waits(commit)), (1, vec![(1, Cause::Row)]));
    assert!(commit.tracks(5, KeyKind::Identity, &[1]));
    stream.check("update user 2 1 -", &[(3, Cause::Row)]);
    assert!(stream.commit_prepared("before a restart").barrier);
    let too_many = ["update user 0 1 -"; 20].join("; ");
    assert!(!stream.link(Some("3"), &too_many).barrier);
    assert!(stream.commit_prepared("3").barrier);
}

#[test]
fn truncate_and_changes_of_a_table_or_its_keys_are_barriers() {
    let mut stream = Stream::new(100);
    let is_barrier = |stream: &mut Stream, changes| {
        let info = stream.link(None, changes);
        assert!(info.barrier && info.floor_lsn == info.wal_previous_lsn);
        stream.check("insert mark 1 - -", &[]);
        assert_eq!(stream.last.floor_lsn, stream.last.wal_previous_lsn);
    };
    stream.check("insert plain 0 1 -", &[]);
    is_barrier(&mut stream, "truncate user");
    stream.relations.reverse();
    is_barrier(&mut stream, "update plain 1 1 -");
    stream.router.set_catalog(catalog());
    stream.check("insert user 0 1 1", &[]);
    stream
        .router
        .set_catalog([(5, TableKeys::default())].into());
    is_barrier(&mut stream, "insert user 1 2 1");
}
