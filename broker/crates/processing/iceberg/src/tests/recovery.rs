//! A writer continues after long outages, lost files and refused commits, and while its index is merged.

use super::bench::{Bench, SECOND, idle, name, options};
use super::engine::key;
use super::model::{Event, Model, commit, progress, upsert};
use crate::{Table, TableOptions};
use millrace_iceberg_catalog::CatalogError;
use millrace_iceberg_format::Operation;
use millrace_model::lock;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn files_that_have_waited_for_days_are_not_committed() {
    for is_rewrite in [false, true] {
        let (bench, events) = (Bench::new(0), [0, 1, 2, 3, 4].map(|id| upsert(id, id)));
        let (engine, mut table) = (&bench.engine, bench.open(options(), 1 << 20).await.unwrap());
        for event in events[..4].chunks(1) {
            commit(&mut table, event).await.unwrap();
        }
        *lock(&bench.refusal) = Some((0, CatalogError::Denied("the role has expired".into())));
        match is_rewrite {
            true => idle(&mut table, 5 * SECOND).await.unwrap(),
            false => assert!(commit(&mut table, &events[4..]).await.is_err() && table.is_usable()),
        }
        sleep(3 * 24 * 3600 * SECOND).await;
        // Another engine removes the orphans.
        let (needed, mut orphans) = (engine.reachable(&engine.table()), bench.store.keys());
        orphans.retain(|key| key.ends_with(".parquet") && !needed.contains(key));
        bench.store.remove(&orphans[0]);
        lock(&bench.refusal).take();
        let result = if is_rewrite { table.maintain().await } else { table.commit(progress(5)).await };
        assert_eq!(engine.rows().len(), 4);
        assert!(result.is_err_and(|it| it.is_retriable()) && !table.is_usable());
        commit(&mut bench.open(options(), 1 << 20).await.unwrap(), &events[4..]).await.unwrap();
        assert_eq!(engine.rows(), events.map(|it| it.row));
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_with_too_much_metadata_continues_with_a_shorter_retention() {
    let bench = Bench::new(0);
    *lock(&bench.refusal) = Some((3, CatalogError::Refused("the metadata is too large".into())));
    let mut table = bench.open(TableOptions::default(), 1 << 20).await.unwrap();
    for id in 0..4 {
        assert_eq!(commit(&mut table, &[upsert(id, id)]).await.is_ok(), id < 3);
        sleep(30 * SECOND).await;
    }
    let mut table = bench.open(TableOptions { maintains: false, ..options() }, 1 << 20).await.unwrap();
    assert!(commit(&mut table, &[upsert(3, 3)]).await.is_err_and(|it| it.to_string().contains("too large")));
    commit(&mut bench.open(options(), 1 << 20).await.unwrap(), &[upsert(3, 3)]).await.unwrap();
    assert_eq!(bench.engine.rows().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_snapshot_expires() {
    for (is_list, is_missing) in [(true, true), (true, false), (false, true)] {
        let bench = Bench::new(0);
        let mut table = bench.open(options(), 1 << 20).await.unwrap();
        for value in 0..3 {
            commit(&mut table, &[upsert(1, value)]).await.unwrap();
        }
        let old = bench.engine.table().snapshots.remove(1);
        let uri = if is_list { old.manifest_list } else { bench.engine.manifests(&old).remove(0).path };
        assert!(if is_missing { bench.store.remove(key(&uri)).is_some() } else { bench.store.damage(key(&uri), 0) });
        idle(&mut table, options().erase_within).await.unwrap();
        assert_eq!(table.warnings(), []);
        bench.engine.assert_erased(&[]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_data_file_is_reported_and_the_others_are_merged() {
    let bench = Bench::new(0);
    let mut table = bench.open(options(), 1 << 20).await.unwrap();
    for id in 0..6 {
        commit(&mut table, &[Event { operation: Operation::Append, ..upsert(id, id) }]).await.unwrap();
    }
    let uri = bench.engine.live(&bench.engine.table()).remove(0).file.path;
    bench.store.remove(key(&uri));
    idle(&mut table, 30 * SECOND).await.unwrap();
    assert!(matches!(&table.warnings()[..], [it] if it.cause.contains(&uri)));
    assert_eq!(bench.engine.live(&bench.engine.table()).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn commits_do_not_wait_for_a_large_merge_of_the_index() {
    let (bench, mut model) = (Bench::new(0), Model::default());
    let (environment, options) = (bench.environment(1 << 20), TableOptions { maintains: false, ..options() });
    let mut table = Table::open(environment.clone(), bench.clone(), name(), options).await.unwrap();
    for _ in 0..3 {
        let (turn, before) = (environment.rewrites.acquire().await, bench.disk.operations());
        for round in 0..12 {
            let events = Vec::from_iter((0..100).map(|_| upsert(bench.machine.below(800), round)));
            events.iter().for_each(|event| model.apply(event));
            commit(&mut table, &events).await.unwrap();
        }
        // Only merged runs are large enough for the disk.
        assert_eq!(bench.disk.operations(), before);
        drop(turn);
        idle(&mut table, 5 * SECOND).await.unwrap();
        assert!(bench.disk.operations() > before && bench.engine.rows() == model.rows());
    }
}
