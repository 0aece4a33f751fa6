//! What a writer does when others change its table, and what it reports.

use super::bench::{Bench, Mishap, SECOND, idle, options};
use super::engine::{Engine, HINT, key};
use super::model::{Event, Model, commit, progress, schema, upsert, write};
use crate::progress::{Checkpoint, KEY};
use crate::{Progress, Table, TableError, TableOptions};
use millrace_bucket::sim::Faults;
use millrace_iceberg_catalog::TableName;
use millrace_iceberg_format::{
    Cell, Changes, Commit, Content, Lookup, Operation, RefKind, SnapshotRef, TableMetadata, Update,
};
use millrace_model::{Random, lock};
use std::sync::Arc;

async fn open(bench: &Arc<Bench>) -> Table {
    bench.open(options(), 1 << 20).await.unwrap()
}

/// Returns a table with two rows at offset 3. Its second snapshot has replaced one of them.
async fn started() -> (Arc<Bench>, Table) {
    let bench = Bench::new(0);
    let mut table = open(&bench).await;
    commit(&mut table, &[upsert(1, 10), upsert(2, 20)]).await.unwrap();
    commit(&mut table, &[upsert(1, 11)]).await.unwrap();
    (bench, table)
}

fn refer_to_first_snapshot(engine: &Engine, name: &str, kind: RefKind) {
    let reference =
        SnapshotRef { snapshot_id: engine.table().snapshots[0].snapshot_id, kind, ..SnapshotRef::default() };
    engine.update(Update::SetSnapshotRef { ref_name: name.to_owned(), reference });
}

fn set_property(engine: &Engine, name: &str, value: &str) {
    engine.update(Update::SetProperties { updates: [(name.to_owned(), value.to_owned())].into() });
}

fn alter(engine: &Engine, change: impl FnOnce(&mut Commit, &TableMetadata)) {
    let mut commit = Commit::default();
    change(&mut commit, &engine.table());
    engine.commit(&commit);
}

type Case = (&'static str, fn(&Engine));

#[tokio::test(start_paused = true)]
async fn a_foreign_change_stops_a_running_and_a_new_writer_until_a_reset() {
    let cases: [Case; 8] = [
        ("rolled back", |it| refer_to_first_snapshot(it, "main", RefKind::Branch)),
        ("rolled back", |it| {
            refer_to_first_snapshot(it, "main", RefKind::Branch);
            it.compact();
            it.expire();
        }),
        ("the operation `delete`", |it| it.commit(&it.snapshot("delete", Vec::new(), &|_| true))),
        ("it has 0 rows", |it| {
            it.commit(&it.snapshot("delete", Vec::new(), &|_| true));
            it.compact();
            it.expire();
        }),
        ("it has 3 rows", |it| it.commit(&it.snapshot("replace", Vec::new(), &|file| file.content != Content::Data))),
        ("`text` was dropped", |it| alter(it, |commit, table| commit.set_schema(table, schema(2)))),
        ("`text` was made required", |it| {
            let mut schema = schema(3);
            schema.fields[2].required = true;
            alter(it, |commit, table| commit.set_schema(table, schema));
        }),
        ("is damaged", |it| set_property(it, KEY, "{")),
    ];
    for (cause, change) in cases {
        let (bench, mut running) = started().await;
        change(&bench.engine);
        let (version, mut new) = (bench.store.object(HINT), open(&bench).await);
        for error in [idle(&mut running, 11 * SECOND).await, new.check(), commit(&mut new, &[upsert(1, 12)]).await] {
            assert!(
                error.as_ref().is_err_and(|it| !it.is_retriable() && it.to_string().contains(cause)),
                "{cause}: {error:?}"
            );
        }
        assert_eq!(bench.store.object(HINT), version);
        *lock(&bench.mishap) = Some(Mishap::Late);
        new.reset(progress(0)).await.unwrap();
        commit(&mut open(&bench).await, &[upsert(1, 12), upsert(2, 22)]).await.unwrap();
        assert_eq!(bench.engine.rows(), [upsert(1, 12).row, upsert(2, 22).row], "{cause}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_foreign_change_that_costs_no_value_only_makes_a_writer_load_the_table_again() {
    let cases: [Case; 3] = [
        ("a new column", |it| alter(it, |commit, table| commit.set_schema(table, schema(4)))),
        ("a name and a comment", |it| {
            let mut schema = schema(3);
            (schema.fields[2].name, schema.fields[2].doc) = ("words".to_owned(), Some("Free text".to_owned()));
            alter(it, |commit, table| commit.set_schema(table, schema));
        }),
        ("a partitioning", |it| {
            alter(it, |commit, table| {
                commit.set_spec(table, table.spec_for(&["region".parse().unwrap()], table.schema()).unwrap())
            })
        }),
    ];
    for (case, change) in cases {
        let (bench, mut running) = started().await;
        change(&bench.engine);
        let changed = bench.engine.table();
        let error = commit(&mut running, &[upsert(1, 12)]).await.unwrap_err();
        assert!(error.is_retriable() && !running.is_usable(), "{case}: {error}");

        let mut new = open(&bench).await;
        commit(&mut new, &[upsert(1, 12), upsert(2, 22)]).await.unwrap();
        idle(&mut new, 11 * SECOND).await.unwrap();
        assert_eq!(bench.engine.rows(), [upsert(1, 12).row, upsert(2, 22).row], "{case}");
        let table = bench.engine.table();
        assert_eq!((table.schema(), table.default_spec()), (changed.schema(), changed.default_spec()), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_tells_a_rollback_a_drop_and_other_writers_apart() {
    let next = [upsert(3, 30)];
    let (bench, mut table) = started().await;
    refer_to_first_snapshot(&bench.engine, "main", RefKind::Branch);
    assert_eq!(commit(&mut table, &next).await, Err(TableError::RolledBack(Some(progress(2).into()))));

    let (bench, mut table) = started().await;
    let mut later = open(&bench).await;
    bench.store.keys().iter().for_each(|key| drop(bench.store.remove(key)));
    assert_eq!(commit(&mut table, &next).await, Err(TableError::Dropped));
    let mut rival = open(&bench).await;
    commit(&mut open(&bench).await, &next).await.unwrap();
    assert_eq!(commit(&mut later, &next).await, Err(TableError::Recreated));
    assert_eq!(commit(&mut rival, &next).await, Err(TableError::Superseded));

    for other in [
        Progress { connector: "b".into(), ..progress(3) },
        Progress { cluster: "b".into(), ..progress(3) },
        Progress { incarnation: 2, ..progress(3) },
    ] {
        let (bench, mut table) = started().await;
        assert!(matches!(open(&bench).await.commit(progress(2)).await, Err(TableError::Invalid(_))));
        open(&bench).await.reset(other.clone()).await.unwrap();
        for table in [&mut table, &mut open(&bench).await] {
            assert_eq!(commit(table, &next).await, Err(TableError::OtherWriter(other.clone().into())));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_prevents_an_erasure_is_reported_until_it_is_gone() {
    let cases: [Case; 6] = [
        ("Nessie", |it| set_property(it, "nessie.commit.id", "1")),
        ("the tag `audit`", |it| refer_to_first_snapshot(it, "audit", RefKind::Tag)),
        ("the branch `audit`", |it| refer_to_first_snapshot(it, "audit", RefKind::Branch)),
        ("gc.enabled=false", |it| set_property(it, "gc.enabled", "false")),
        ("own retention", |it| set_property(it, "history.expire.min-snapshots-to-keep", "10")),
        ("data/stray.parquet", |it| it.store.insert("n/t/data/stray.parquet", "rows".into())),
    ];
    for (cause, change) in cases {
        let (bench, mut table) = started().await;
        change(&bench.engine);
        let before = bench.engine.table();
        idle(&mut table, options().erase_within).await.unwrap();
        assert!(matches!(&table.warnings()[..], [it] if it.cause.contains(cause)), "{cause}: {:?}", table.warnings());
        let mut after = bench.engine.table();
        assert!(bench.store.remove("n/t/data/stray.parquet").is_some() || after.snapshots[0] == before.snapshots[0]);
        bench.engine.reachable(&after);
        after.refs.entry("audit".to_owned()).and_modify(|it| it.max_ref_age_ms = Some(1000));
        after.properties.retain(|name, _| name.starts_with("write."));
        bench.engine.replace(&after);
        idle(&mut table, 60 * SECOND).await.unwrap();
        assert_eq!(table.warnings(), []);
        bench.engine.assert_erased(&[]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_file_and_refused_deletions_are_reported_and_stop_no_commit() {
    let (bench, mut table) = started().await;
    let file = bench.engine.live(&bench.engine.table()).into_iter().find(|it| it.file.record_count == 2).unwrap().file;
    let toggle_damage = || assert!(bench.store.damage(key(&file.path), file.size as usize - 1));
    toggle_damage();
    bench.store.set_faults(Faults {
        is_denied: true,
        only: Some(millrace_bucket::Operation::Delete),
        ..Faults::default()
    });
    idle(&mut table, options().erase_within).await.unwrap();
    let warnings = format!("{:?}", table.warnings());
    assert!([&file.path, "cannot be removed", "due to be erased"].iter().all(|it| warnings.contains(it)), "{warnings}");
    commit(&mut table, &[upsert(3, 30)]).await.unwrap();
    toggle_damage();
    bench.store.set_faults(Faults::default());
    idle(&mut table, options().erase_within).await.unwrap();
    assert_eq!(table.warnings(), []);
    bench.engine.assert_erased(&[]);
}

#[tokio::test(start_paused = true)]
async fn deletes_during_a_rewrite_follow_their_rows_into_several_files() {
    let (bench, mut model) = (Bench::new(0), Model::default());
    let rounds = [1, 5, 97, 89].map(|step| Vec::from_iter((0..12_000).step_by(step).map(|id| upsert(id, step))));
    commit(&mut bench.open(options(), 64 << 20).await.unwrap(), &rounds[0]).await.unwrap();
    let mut table = bench.open(TableOptions { file_size: 10_000, ..options() }, 1 << 20).await.unwrap();
    commit(&mut table, &rounds[1]).await.unwrap();
    // This starts the rewrite, and only the next call commits it.
    table.maintain().await.unwrap();
    commit(&mut table, &rounds[2]).await.unwrap();
    idle(&mut table, 3 * SECOND).await.unwrap();
    commit(&mut table, &rounds[3]).await.unwrap();
    assert!(bench.engine.live(&bench.engine.table()).iter().all(|it| it.file.record_count < 6000));
    rounds.iter().flatten().for_each(|event| model.apply(event));
    assert!(bench.engine.rows() == model.rows());
    assert_eq!(table.warnings(), []);
}

#[tokio::test(start_paused = true)]
async fn the_properties_of_a_table_keep_statistics_out_of_its_manifests() {
    let modes = [("default", "truncate(2)"), ("column.region", "None")];
    let properties = modes.map(|(key, mode)| (format!("write.metadata.metrics.{key}"), mode.to_owned())).into();
    let bench = Bench::new(0);
    let mut table = bench.open(TableOptions { properties, ..options() }, 1 << 20).await.unwrap();
    commit(&mut table, &[upsert(1, 1234)]).await.unwrap();
    let metrics = bench.engine.live(&bench.engine.table()).remove(0).file.metrics;
    assert!(metrics.lower_bounds.iter().chain(&metrics.upper_bounds).map(|it| it.0.0).eq([1, 1]));
    assert!(metrics.value_counts.iter().map(|it| it.0.0).eq([1, 3]));
}

#[tokio::test(start_paused = true)]
async fn restarts_do_not_postpone_an_erasure() {
    let (bench, _) = started().await;
    for _ in 0..4 {
        idle(&mut open(&bench).await, options().erase_within / 4).await.unwrap();
    }
    bench.engine.assert_erased(&[]);
}

#[tokio::test(start_paused = true)]
async fn a_sweep_spares_other_tables_and_commits_in_flight_however_old_they_are() {
    let (bench, mut table) = started().await;
    let (metadata, mut others) = (bench.engine.table(), Vec::new());
    let neighbour = TableMetadata { table_uuid: bench.machine.uuid(), ..metadata.clone() };
    let [own, other] = [&metadata, &neighbour].map(|it| it.table_uuid.simple().to_string());
    for key in bench.store.keys() {
        others.push(key.replace("n/t/", "n/t/data/nested/"));
        others.push(key.replace(&own, &other).replace(".metadata.json", "0.metadata.json"));
    }
    others.retain(|key| key != HINT);
    others.iter().for_each(|key| bench.store.insert(key, neighbour.to_json().into()));
    for at in 0..25 {
        commit(&mut table, &[upsert(1, at)]).await.unwrap();
    }
    idle(&mut table, options().erase_within).await.unwrap();

    // The evolution uploads the rows of the first batch.
    write(&mut table, &Vec::from_iter((0..1000).map(|at| upsert(at, at)))).await.unwrap();
    table.evolve(schema(4)).await.unwrap();
    let foreign = bench.engine.snapshot("replace", Vec::new(), &|_| false);
    idle(&mut table, 5 * options().erase_within).await.unwrap();
    bench.engine.commit(&foreign);
    table.commit(progress(5000)).await.unwrap();
    assert_eq!(bench.engine.rows().len(), 1000);
    idle(&mut table, options().erase_within).await.unwrap();
    bench.engine.assert_erased(&others);
}

#[tokio::test(start_paused = true)]
async fn a_zombie_removes_no_file_of_a_successor_that_can_still_commit() {
    let (bench, mut zombie) = started().await;
    let mut successor = open(&bench).await;
    write(&mut successor, &[Event { operation: Operation::Append, ..upsert(3, 30) }]).await.unwrap();
    successor.evolve(schema(4)).await.unwrap();
    idle(&mut zombie, SECOND).await.unwrap();
    successor.commit(progress(4)).await.unwrap();
    assert_eq!(idle(&mut zombie, 11 * SECOND).await, Err(TableError::Superseded));
    assert_eq!(bench.engine.rows().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn tables_with_many_partitions_share_one_budget() {
    let bench = Bench::new(0);
    let (environment, mut tables) = (bench.environment(2 << 20), Vec::new());
    let events = Vec::from_iter((0..300).map(|at| Event { operation: Operation::Append, ..upsert(at, at) }));
    for name in ["t", "u", "v"] {
        let (name, options) =
            (TableName::new("n", name).unwrap(), TableOptions { partition_by: Some("id".into()), ..options() });
        tables.push(Table::open(environment.clone(), bench.clone(), name, options).await.unwrap());
        write(tables.last_mut().unwrap(), &events).await.unwrap();
    }
    for table in &mut tables {
        table.maintain().await.unwrap();
    }
    // An open file takes more than 10 KiB.
    assert!(bench.store.keys().iter().filter(|key| key.ends_with(".parquet")).count() >= 3 * 300 - 100);
    tables[0].commit(progress(300)).await.unwrap();
    assert!(bench.engine.rows().iter().eq(events.iter().map(|it| &it.row)));
}

#[tokio::test(start_paused = true)]
async fn a_kept_value_without_an_earlier_row_is_refused_with_its_column() {
    let (bench, mut table) = started().await;
    let mut changes = Changes::default();
    for (id, operation) in [
        (1, Operation::Delete),
        (1, Operation::Upsert { kept: vec![2], is_provisional: false }),
        (2, Operation::Delete),
    ] {
        let row = changes.rows.add_cells(&[Cell::Integer(id), Cell::Null, Cell::Null]);
        changes.push(operation, row);
    }
    let refused = table.write(changes, false).await.unwrap();
    assert!(matches!(&refused[..], [it] if it.index == 1 && it.reason.contains("column `text`")), "{refused:?}");
    table.commit(progress(4)).await.unwrap();
    assert_eq!(bench.engine.rows(), [upsert(2, 20).row]);
}

#[tokio::test(start_paused = true)]
async fn rows_follow_their_keys_across_writes_and_commits_with_little_memory() {
    let bench = Bench::new(0);
    let (mut table, random) = (bench.open(options(), 1 << 16).await.unwrap(), &bench.machine);
    let (mut rows, mut changes) = (Vec::from_iter((0..300).map(|id| upsert(id, id))), Changes::default());
    commit(&mut table, &rows).await.unwrap();
    for step in 300..3000 {
        let row = &mut rows[random.below(300)].row;
        let moved = Operation::Upsert { kept: vec![1, 2], is_provisional: false };
        for (id, operation) in [(row[0].replace(step).unwrap(), Operation::Delete), (step, moved)] {
            changes.lookups.push(Lookup { index: changes.len(), key_change: Some(step), doubtful_nulls: Vec::new() });
            let row = changes.rows.add_cells(&[Cell::Integer(id), Cell::Null, Cell::Null]);
            changes.push(operation, row);
            if random.below(300) == 0 || step == 2999 {
                assert!(table.write(std::mem::take(&mut changes), false).await.unwrap().is_empty());
                if random.below(2) == 0 || step == 2999 {
                    table.commit(progress(super::model::offset(table.progress()) + 1)).await.unwrap();
                }
            }
        }
    }
    rows.sort_by_key(|it| it.row);
    assert!(bench.engine.rows().iter().eq(rows.iter().map(|it| &it.row)));
}

#[test]
fn the_frozen_progress_is_read_and_a_later_version_is_refused() {
    let frozen = include_str!("../../fixtures/progress-1.json").trim();
    let read = |text: &str| Checkpoint::read(&[(KEY.to_owned(), text.to_owned())].into());
    let checkpoint = read(frozen).unwrap().unwrap();
    assert_eq!(
        (&checkpoint.progress, checkpoint.to_property()),
        (&progress(514), ("millrace.progress".into(), frozen.into()))
    );
    assert!(read(r#"{"version":2}"#).is_err_and(|it| it.to_string().contains("Upgrade")));
}
