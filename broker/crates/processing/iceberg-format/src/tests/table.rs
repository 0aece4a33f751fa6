//! Manifests and commits.

use super::generate::{Generator, PRIMITIVES, write};
use super::schema_of;
use crate::*;
use serde_json::json;

fn new_table(schema: Schema, terms: &str) -> TableMetadata {
    let spec = PartitionSpec::new(&PartitionTerm::parse_list(terms).unwrap(), &schema).unwrap();
    let properties = [("write.metadata.previous-versions-max".into(), "2".into())].into();
    TableMetadata::new(uuid::Uuid::nil(), "s3://lake/t", schema, spec, properties, 0).unwrap()
}

fn append(table: &TableMetadata, number: i64, timestamp_ms: i64) -> Commit {
    let (mut commit, snapshot_id, parent_snapshot_id) =
        (Commit::based_on(table), SnapshotId(number), table.current_snapshot_id);
    commit.add_snapshot(
        table,
        Snapshot { snapshot_id, parent_snapshot_id, sequence_number: number, timestamp_ms, ..Snapshot::default() },
    );
    commit
}

#[test]
fn manifests_keep_partitions_of_all_types_also_after_widening() {
    let types = PRIMITIVES.split(' ').filter(|it| !it.starts_with("fixed"));
    let names = Vec::from_iter((0..types.clone().count()).map(|it| format!("{it} é")));
    let schema = schema_of(&Vec::from_iter(names.iter().map(String::as_str).zip(types)));
    let (mut table, mut rows) = (new_table(schema.clone(), &names.join(",")), Rows::default());
    Generator(1).push_rows(&schema, 200, usize::MAX, &mut rows);
    let file = write(&schema, &rows).1;
    let partitions = Partitioner::new(table.default_spec(), &schema).unwrap().split(&rows, rows.roots()).into_keys();
    let kinds = [(Status::Added, 9), (Status::Added, 7), (Status::Existing, 5), (Status::Deleted, 2)];
    let mut entries =
        Vec::from_iter(partitions.zip(kinds.iter().cycle()).map(|(partition, &(status, sequence_number))| {
            let added = ManifestEntry::added(DataFile { partition, ..file.clone() }, SnapshotId(i64::MAX), 9);
            ManifestEntry { status, sequence_number, ..added }
        }));
    let (bytes, manifest) = write_manifest("m".into(), &table, SnapshotId(i64::MAX), 9, &entries).unwrap();
    assert_eq!((manifest.min_sequence_number, manifest.added_files, manifest.deleted_rows), (5, 100, 50 * 200));
    for list in [vec![], vec![manifest.clone(); 2]] {
        assert_eq!(read_manifest_list(&write_manifest_list(&Snapshot::default(), &list).unwrap()).unwrap(), list);
    }
    for (position, wider) in [(1, "long"), (3, "double"), (5, "decimal(30,2)")] {
        table.schemas[0].fields[position].of = wider.parse().unwrap();
    }
    entries.iter_mut().filter(|it| !it.is_live()).for_each(|it| it.file.metrics = Metrics::default());
    assert!(read_manifest(&bytes, &manifest, &table).unwrap() == entries);
    entries[1].file.content = Content::PositionDeletes;
    assert!(write_manifest("m".into(), &table, SnapshotId(1), 9, &entries).is_err());
}

#[test]
fn a_commit_has_the_json_of_the_rest_catalog() {
    let commit = append(&new_table(schema_of(&[("id", "int")]), ""), 1, 5);
    let json = json!(commit);
    assert_eq!(json["requirements"][1], json!({"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": null}));
    assert_eq!(
        json["updates"][1],
        json!({"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": 1})
    );
    assert_eq!(serde_json::from_value::<Commit>(json).unwrap(), commit);
}

#[test]
fn commits_apply_once_and_keep_the_logs_short_and_in_order() {
    let mut table = new_table(schema_of(&[("id", "int")]), "");
    for (number, time) in (1..).zip([10, 20, 40, 30]) {
        let commit = append(&table, number, time);
        table = table.apply(&commit, Some(&format!("v{number}")), time).unwrap();
        for stale in [commit, append(&table, number, time)] {
            assert!(matches!(table.apply(&stale, None, time), Err(FormatError::Conflict(_))));
        }
    }
    let updates = vec![Update::RemoveSnapshots { snapshot_ids: vec![SnapshotId(2)] }];
    let table = table.apply(&Commit { updates, ..Commit::default() }, None, 0).unwrap();
    assert_eq!(Vec::from_iter(table.ancestors(table.current_snapshot_id).map(|it| it.sequence_number)), [4, 3]);
    assert_eq!(
        Vec::from_iter(table.snapshot_log.iter().map(|it| (it.snapshot_id.0, it.timestamp_ms))),
        [(3, 40), (4, 40)]
    );
    assert_eq!(Vec::from_iter(table.metadata_log.iter().map(|it| &it.metadata_file)), ["v3", "v4"]);
    assert_eq!(TableMetadata::from_json(&table.to_json()).unwrap(), table);
}

#[test]
fn earlier_schemas_specs_and_partition_fields_keep_their_ids() {
    let (first, second) = (schema_of(&[("id", "int")]), schema_of(&[("id", "long"), ("ts", "timestamp")]));
    let mut table = new_table(first.clone(), "id");
    for (schema, terms, id, fields) in [(second, "day(ts), id", 1, vec![1001, 1000]), (first, "id", 0, vec![1000])] {
        let mut commit = Commit::based_on(&table);
        commit.set_schema(&table, schema.clone());
        commit.set_spec(&table, table.spec_for(&PartitionTerm::parse_list(terms).unwrap(), &schema).unwrap());
        table = table.apply(&commit, None, 0).unwrap();
        assert_eq!((table.current_schema_id, table.default_spec_id, table.last_column_id), (id, id, FieldId(2)));
        assert_eq!(Vec::from_iter(table.default_spec().fields.iter().map(|it| it.field_id.0)), fields);
    }
}

#[test]
fn a_new_column_cannot_have_the_name_of_a_partition_field() {
    let table = new_table(schema_of(&[("ts", "timestamp")]), "day(ts), ts");
    let mut commit = Commit::based_on(&table);
    commit.set_schema(&table, schema_of(&[("ts", "timestamp"), ("ts_day", "int")]));
    assert!(matches!(table.apply(&commit, None, 0), Err(FormatError::Invalid(text)) if text.contains("`ts_day`")));
}

#[test]
fn floats_declare_the_order_that_all_readers_know() {
    let (bytes, _) = write(&schema_of(&[("a", "double"), ("b", "long"), ("c", "float")]), &Rows::default());
    let footer = parquet::file::metadata::ParquetMetaDataReader::new().parse_and_finish(&bytes).unwrap();
    for column in 0..3 {
        let order = footer.file_metadata().column_order(column);
        assert!(matches!(order, parquet::basic::ColumnOrder::TYPE_DEFINED_ORDER(_)), "{order:?}");
    }
}

#[test]
fn bounds_of_uuids_also_hold_in_the_order_of_java() {
    let table = new_table(schema_of(&[("id", "uuid")]), "id");
    let signed = |it: u128| ((it >> 64) as i64, it as i64);
    let halves = [0, 5, 6, i64::MAX as u128, 1 << 63, 3 << 62, u64::MAX.into()];
    let ids = Vec::from_iter(halves.into_iter().flat_map(|high| [high << 64 | 1, high << 64 | 1 << 63]));
    for ids in (1..5).flat_map(|count| ids.windows(count)) {
        let (mut rows, mut entries) = (Rows::default(), Vec::new());
        for id in ids.iter().map(|it| it.to_be_bytes()) {
            let cell = rows.add_bytes(&id);
            let (row, partition) = (rows.add_cells(&[cell]), Partition(vec![Literal::Bytes(id.into())]));
            rows.push(row);
            entries.push(ManifestEntry::added(DataFile { partition, ..DataFile::default() }, SnapshotId(1), 1));
        }
        let (bytes, file) = write(table.schema(), &rows);
        let footer = parquet::file::metadata::ParquetMetaDataReader::new().parse_and_finish(&bytes).unwrap();
        let (chunk, bounds) = (footer.row_group(0).column(0).statistics().unwrap(), file.metrics.bounds(FieldId(1)));
        assert_eq!([chunk.min_bytes_opt(), chunk.max_bytes_opt()], bounds);
        let summaries = write_manifest("m".into(), &table, SnapshotId(1), 1, &entries).unwrap().1.partitions;
        let summary = summaries.as_ref().map(|it| [it[0].lower_bound.as_deref(), it[0].upper_bound.as_deref()]);
        assert_eq!(summary, bounds[0].map(|_| bounds));
        match bounds.map(|it| Some(u128::from_be_bytes(it?.try_into().unwrap()))) {
            [Some(low), Some(high)] => {
                assert!(ids.iter().all(|id| (low..=high).contains(id)));
                assert!(ids.iter().all(|id| (signed(low)..=signed(high)).contains(&signed(*id))), "{ids:x?}");
                assert_eq!(chunk.min_is_exact(), low == high);
            }
            _ => assert!(ids.len() > 1 && !ids.iter().all(|id| matches!(id >> 64, 5 | 6))),
        }
    }
}
