//! A table stays small and quick to query under a commit every five seconds.

use super::bench::{Bench, SECOND, idle};
use super::model::{Event, Model, commit, upsert};
use crate::TableOptions;
use millrace_iceberg_format::Operation;

async fn commit_steadily(commits: usize, options: TableOptions, keys: Option<usize>) {
    let (bench, mut model, mut peaks) = (Bench::new(1), Model::default(), [0; 6]);
    // A snapshot stays for up to one and a half retentions, and each commit can be followed by a rewrite.
    let snapshots = options.snapshot_retention.as_secs() as usize * 3 / 5 + 10;
    let limits = [16, 8, 2000, 4, snapshots, 5 * snapshots + 50];
    let mut table = bench.open(options, 64 << 20).await.unwrap();
    for round in 0..commits {
        let events = Vec::from_iter((round * 30..).take(30).map(|at| match keys {
            Some(keys) => upsert(bench.machine.below(keys), at),
            None => Event { operation: Operation::Append, ..upsert(at, at) },
        }));
        events.iter().for_each(|event| model.apply(event));
        commit(&mut table, &events).await.unwrap();
        let metadata = table.metadata().unwrap();
        let current = metadata.current_snapshot().unwrap();
        let [data, deletes, deleted] = ["data-files", "delete-files", "position-deletes"]
            .map(|it| current.summary[&format!("total-{it}")].parse().unwrap());
        let counts = [
            data,
            deletes,
            deleted,
            bench.engine.manifests(current).len(),
            metadata.snapshots.len(),
            bench.store.keys().len(),
        ];
        peaks = std::array::from_fn(|at| counts[at].max(peaks[at]));
        assert!(counts.iter().zip(limits).all(|(count, limit)| *count <= limit), "{counts:?} after {round} commits");
        idle(&mut table, 5 * SECOND).await.unwrap();
        assert_eq!(table.warnings(), []);
    }
    let counters = bench.store.counters();
    println!("the most data files, delete files, deletes, manifests, snapshots and objects: {peaks:?}; {counters:?}");
    assert!(counters.puts <= 11 * commits as u64);
    assert!(bench.engine.rows() == model.rows());
}

#[tokio::test(start_paused = true)]
async fn files_and_snapshots_are_bounded() {
    let commits = super::extent::pick(50, 200);
    for keys in [None, Some(2000)] {
        commit_steadily(commits, TableOptions { snapshot_retention: 30 * SECOND, ..TableOptions::default() }, keys)
            .await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "a campaign"]
async fn files_and_snapshots_are_bounded_for_a_day() {
    for keys in [None, Some(10_000)] {
        commit_steadily(24 * 3600 / 5, TableOptions::default(), keys).await;
    }
}
