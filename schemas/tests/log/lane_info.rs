//! The field that envelope version 2 adds: golden bytes, a second Avro decoder, and damaged input.

use bytes::Bytes;
use walbraid_schemas::Lsn;
use walbraid_schemas::envelope::lanes::{
    Cause, Dependency, KeyKind, LaneInfo, Layout, Rules, TrackedKey,
};
use walbraid_schemas::envelope::{Version, decode_with_lanes, encode_with_lanes};

use crate::avro::read_as_json;
use crate::random::for_seeds;
use crate::versions::golden;

fn sample() -> LaneInfo {
    let rules = Rules {
        publications: vec!["shop".into()],
        local_origin_only: true,
        key: "tenant_id".into(),
        table_keys: [("public.tenants".into(), "id".into())].into(),
    };
    let mut info = LaneInfo::new(2, Layout::first(3, Lsn(1)).next(4, &rules, Lsn(1000)));
    info.layout.rules_fingerprint = -77;
    info.wal_previous_lsn = Lsn(2000);
    info.floor_lsn = Lsn(1500);
    info.barrier = true;
    info.after = vec![Dependency::new(3, Lsn(1901), -5, Cause::ForeignKey)];
    info.tracked = vec![TrackedKey::new(-5, KeyKind::Unique, &[1, 63]).unwrap()];
    info.rules = Some(Box::new(rules));
    info
}

#[test]
fn version_2_matches_its_golden_bytes_and_its_schema() {
    for (datum, _) in golden(Version::V2) {
        let (envelope, info) = decode_with_lanes(&datum).unwrap();
        assert_eq!(info, Some(sample()));
        let mut written = Vec::new();
        encode_with_lanes(&envelope, info.as_ref(), &mut written).unwrap();
        assert_eq!(written, datum);
        assert!(Version::V1.decode(&datum).is_err());
        let lanes = &read_as_json(Version::V2, &datum)["lanes"];
        assert_eq!(lanes["layout"]["since_lsn"], 1000);
        assert_eq!(lanes["after"][0]["cause"], "ForeignKey");
        assert_eq!(lanes["tracked"][0]["kind"], "Unique");
        assert_eq!(lanes["rules"]["table_keys"]["public.tenants"], "id");
    }
}

#[test]
fn damaged_lane_info_never_names_a_lane_that_does_not_exist() {
    let (datum, _) = golden(Version::V2).remove(1);
    for_seeds(5_000, |random, seed| {
        let mut bytes = datum.to_vec();
        for _ in 0..=random.below(3) {
            bytes[random.index(datum.len())] = random.next() as u8;
        }
        if random.chance(20) {
            bytes.truncate(random.index(datum.len()));
        }
        if let Ok((_, Some(info))) = decode_with_lanes(&Bytes::from(bytes)) {
            let mut named = info.after.iter().map(|one| one.lane).chain([info.lane]);
            assert!(named.all(|lane| lane < info.layout.lanes.min(64)), "{seed}");
        }
    });
}

#[test]
fn a_tracked_key_covers_indexes_that_contain_its_columns() {
    let info = sample();
    assert!(info.tracks(-5, KeyKind::Unique, &[63, 1, 70]));
    assert!(!info.tracks(-5, KeyKind::Unique, &[1]));
    assert!(!info.tracks(-5, KeyKind::UniqueWithNulls, &[1, 63]));
    assert!(!info.tracks(6, KeyKind::Unique, &[1, 63]));
}
