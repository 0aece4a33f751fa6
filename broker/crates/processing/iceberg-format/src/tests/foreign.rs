//! Frozen files of other writers.
//!
//! pyiceberg 0.12 wrote the table, and its manifest list with three codecs. pyarrow 27 wrote the same rows with
//! pages of version 2, delta encodings, INT96, gzip, Snappy and LZ4, and the file without field ids.

use super::generate::{Generator, read, show, write};
use super::schema_of;
use crate::*;
use serde_json::{Value, json};

const METADATA: &[u8] = include_bytes!("../../fixtures/metadata.json");
const LIST: &[u8] = include_bytes!("../../fixtures/list-null.avro");
const MANIFEST: &[u8] = include_bytes!("../../fixtures/manifest.avro");
const DATA: &[u8] = include_bytes!("../../fixtures/data.parquet");
const OTHER_ENCODINGS: &[u8] = include_bytes!("../../fixtures/other-encodings.parquet");

fn table() -> TableMetadata {
    TableMetadata::from_json(METADATA).unwrap()
}

#[test]
fn the_rows_of_other_writers_are_read() {
    let mut expected = [
        json!({
            "id": -7, "ratio": "1.5", "total": "100000000000000000000000000000", "at": 1_000_000, "raw": "",
            "name": "größer als sechzehn Zeichen", "tags": [[1, null], [], null],
            "places": ["a", {"x": 1}, "b", null, "c", {}],
        }),
        json!({"id": -3, "total": "-129", "name": "grö", "raw": "\u{ff}", "tags": [], "places": []}),
        json!({"id": -1, "ratio": "-2.25", "name": "gröl", "places": []}),
    ];
    let same =
        json!({"flag": true, "weight": "0.1", "price": "-1065", "born": 11_016, "ts": -1, "uuid": "0123456789abcdef"});
    expected.iter_mut().for_each(|row| row.as_object_mut().unwrap().extend(same.as_object().unwrap().clone()));
    for bytes in [DATA, OTHER_ENCODINGS] {
        assert_eq!(show(table().schema(), &read(bytes, table().schema()).unwrap()), expected);
    }
}

#[test]
fn partitions_bounds_and_summaries_equal_those_of_pyiceberg() {
    let (table, list) = (table(), read_manifest_list(LIST).unwrap());
    assert_eq!(read_manifest_list(include_bytes!("../../fixtures/list-snappy.avro")).unwrap(), list);
    assert_eq!(read_manifest_list(include_bytes!("../../fixtures/list-zstandard.avro")).unwrap(), list);
    let (entries, id) = (read_manifest(MANIFEST, &list[0], &table).unwrap(), table.current_snapshot_id.unwrap());
    let (theirs, rows) = (&entries[0].file, read(DATA, table.schema()).unwrap());
    assert_eq!(entries, [ManifestEntry::added(theirs.clone(), id, 1)]);

    let partitions = Partitioner::new(table.default_spec(), table.schema()).unwrap().split(&rows, rows.roots());
    assert_eq!(Vec::from_iter(partitions.keys()), [&theirs.partition]);
    let ours = write(table.schema(), &rows).1;
    for field in &table.schema().fields {
        assert_eq!(ours.metrics.bounds(field.id), theirs.metrics.bounds(field.id), "{}", field.name);
    }
    let manifest = write_manifest(list[0].path.clone(), &table, id, 1, &entries).unwrap().1;
    assert_eq!(ManifestFile { length: list[0].length, ..manifest }, list[0]);
}

#[test]
fn metadata_keeps_unknown_members_and_refuses_other_versions() {
    let mut json: Value = serde_json::from_slice(METADATA).unwrap();
    json["later"] = json!({"a": [1]});
    json["snapshots"][0]["later"] = json!(i64::MAX);
    assert_eq!(
        serde_json::from_slice::<Value>(&TableMetadata::from_value(json.clone()).unwrap().to_json()).unwrap(),
        json
    );
    json["current-schema-id"] = json!(7);
    assert!(matches!(TableMetadata::from_value(json.clone()), Err(FormatError::Damaged { .. })));
    json["format-version"] = json!(3);
    assert!(matches!(TableMetadata::from_value(json), Err(FormatError::Unsupported(_))));
}

#[test]
fn columns_without_ids_or_of_other_types_are_refused() {
    for (bytes, of) in [(&include_bytes!("../../fixtures/no-ids.parquet")[..], "long"), (DATA, "decimal(9,0)")] {
        assert!(
            matches!(read(bytes, &schema_of(&[("id", of)])), Err(FormatError::Unsupported(it)) if it.contains("`id`"))
        );
    }
}

#[test]
fn damaged_files_do_not_panic() {
    let (table, list, mut failures) = (table(), read_manifest_list(LIST).unwrap(), 0);
    for seed in 0..100 {
        println!("seed {seed}");
        let mut random = Generator(seed);
        let mut damage = |bytes: &[u8]| {
            let mut damaged = bytes.to_vec();
            (0..3).for_each(|_| damaged[random.below(bytes.len())] ^= 1 << random.below(8));
            damaged
        };
        let errors = [
            read(&damage(DATA), table.schema()).err(),
            read(&damage(OTHER_ENCODINGS), table.schema()).err(),
            read_manifest(&damage(MANIFEST), &list[0], &table).err(),
            read_manifest_list(&damage(LIST)).err(),
            TableMetadata::from_json(&damage(METADATA)).err(),
        ];
        failures += errors.iter().flatten().inspect(|it| assert!(it.to_string().len() < 1000)).count();
    }
    assert!(failures > 200, "{failures}");
}

#[test]
fn a_manifest_that_ends_after_its_header_is_damaged() {
    let header = MANIFEST.windows(16).position(|it| MANIFEST.ends_with(it)).unwrap() + 16;
    let error = read_manifest(&MANIFEST[..header], &read_manifest_list(LIST).unwrap()[0], &table()).unwrap_err();
    assert!(error.to_string().contains("fewer files"), "{error}");
}
