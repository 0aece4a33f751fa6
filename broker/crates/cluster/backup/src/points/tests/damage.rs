//! Objects that the store loses or changes while the node runs.

use super::*;
use crate::BucketHistory;
use millrace_partition::{BucketCopy, History};
use millrace_problems::Repaired;
use millrace_storage::io::sim::SimDisk;

const TIERED: (&str, &str) = ("remote.storage.enable", "true");

#[derive(Clone, Copy, Debug)]
enum Harm {
    Deleted,
    Cut,
    Changed,
}

const HARMS: [Harm; 3] = [Harm::Deleted, Harm::Cut, Harm::Changed];

fn harm(bench: &Bench, key: &str, harm: Harm) {
    let bytes = bench.store.object(key).unwrap();
    match harm {
        Harm::Deleted => drop(bench.store.remove(key)),
        Harm::Cut => bench.store.insert(key, bytes.slice(..bytes.len() / 2)),
        Harm::Changed => assert!(bench.store.damage(key, bytes.len() / 2)),
    }
}

/// Returns a node whose newest point has the offsets 0 to 11 in three parts, and 12 and 13 in a pack.
pub(super) async fn with_records(configs: &[(&str, &str)]) -> (Bench, Arc<Points>) {
    let (bench, points) = start().await;
    bench.configure(configs).await;
    for end in [4, 8, 12] {
        bench.append(4).await;
        bench.until_archived(700, end).await;
    }
    bench.append(2).await;
    sleep(Duration::from_secs(1)).await;
    points.attempt().await.unwrap();
    (bench, points)
}

async fn part_keys(bench: &Bench) -> Vec<String> {
    bench.parts().await.iter().map(|part| keys::part(bench.at, part.name)).collect()
}

/// Returns the keys of the objects that an audit finds damaged.
async fn audited(bench: &Bench, points: &Points) -> Vec<String> {
    points.audit().await.unwrap();
    points.confirm_damage().await.unwrap();
    bench.context.status.damaged().into_iter().map(|damage| damage.key).collect()
}

fn repairs(bench: &Bench) -> u64 {
    bench.context.cluster.problems().repairs(Repaired::Object)
}

fn history(bench: &Bench) -> Arc<BucketHistory> {
    let Context { bucket, cluster, offload, .. } = bench.context.clone();
    BucketHistory::new(bucket, cluster, Arc::new(SimDisk::new(3)), offload, "/cache".into(), 1 << 20)
}

#[tokio::test(start_paused = true)]
async fn a_damaged_part_is_uploaded_again_and_the_parts_before_it_stay() {
    for configs in [&[][..], &[TIERED][..]] {
        for (position, kind) in (0..3).flat_map(|position| HARMS.map(|kind| (position, kind))) {
            let (bench, points) = with_records(configs).await;
            let before = part_keys(&bench).await;
            harm(&bench, &before[position], kind);
            points.audit().await.unwrap();
            bench.until(10, |bench| repairs(bench) == 1).await;
            points.attempt().await.unwrap();
            assert!(audited(&bench, &points).await.is_empty(), "{position}, {kind:?}");
            assert_eq!(part_keys(&bench).await[..position], before[..position]);
            assert_eq!(bench.archived().await, bench.stored(0, 12).await);
            assert_eq!(newest_records(&bench).await, 14);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_manifest_of_the_newest_part_is_found_and_written_again() {
    let (bench, points) = with_records(&[]).await;
    let key = part_keys(&bench).await.pop().unwrap();
    assert!(bench.store.damage(&key, bench.store.object(&key).unwrap().len() - 10));
    points.audit().await.unwrap();
    bench.until(10, |bench| repairs(bench) == 1).await;
    points.attempt().await.unwrap();
    assert!(audited(&bench, &points).await.is_empty());
    assert_eq!(bench.archived().await, bench.stored(0, 12).await);
}

#[tokio::test(start_paused = true)]
async fn the_next_point_replaces_a_damaged_pack_point_or_image_although_nothing_has_changed() {
    for folder in [keys::PACKS, keys::POINTS, keys::IMAGES] {
        for kind in HARMS {
            let (bench, points) = with_records(&[]).await;
            let key = bench.store.keys().into_iter().filter(|key| key.starts_with(folder)).max().unwrap();
            harm(&bench, &key, kind);
            assert_eq!(audited(&bench, &points).await, [key]);
            points.attempt().await.unwrap();
            assert!(audited(&bench, &points).await.is_empty(), "{folder}, {kind:?}");
            assert_eq!((repairs(&bench), newest_records(&bench).await), (1, 14));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_head_is_written_again_also_after_a_restart() {
    for (kind, restarts) in HARMS.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let (bench, mut points) = with_records(&[]).await;
        let listed = head(&bench).await.points.len();
        harm(&bench, keys::HEAD, kind);
        assert!(points.audit().await.is_err());
        if restarts {
            points = Points::new(bench.context.clone(), Arc::new(OneComponent));
        }
        points.attempt().await.unwrap();
        assert_eq!(head(&bench).await.points.len(), listed + 1);
        assert_eq!((repairs(&bench), standing(&bench).1), (1, BucketAccess::Owner));
        assert_eq!(newest_records(&bench).await, 14);
    }
}

#[tokio::test(start_paused = true)]
async fn a_head_is_written_again_although_the_newest_point_or_its_image_is_lost_with_it() {
    let cases = HARMS.into_iter().flat_map(|kind| [(kind, false), (kind, true)]);
    for ((kind, restarts), is_image) in cases.flat_map(|case| [(case, false), (case, true)]) {
        let (bench, mut points) = with_records(&[]).await;
        for _ in 0..2 {
            bench.append(1).await;
            sleep(Duration::from_secs(1)).await;
            points.attempt().await.unwrap();
        }
        let last = head(&bench).await.points.pop().unwrap();
        harm(&bench, &if is_image { last.image.clone() } else { last.key() }, kind);
        harm(&bench, keys::HEAD, kind);
        assert!(points.audit().await.is_err());
        if restarts {
            points = Points::new(bench.context.clone(), Arc::new(OneComponent));
        }
        points.attempt().await.unwrap();
        assert_eq!(standing(&bench).1, BucketAccess::Owner, "{kind:?}, {restarts}, {is_image}");
        assert_eq!(newest_records(&bench).await, 16);
    }
}

#[tokio::test(start_paused = true)]
async fn a_head_is_written_again_although_all_points_are_damaged_with_it() {
    for restarts in [false, true] {
        let (bench, mut points) = with_records(&[]).await;
        for key in bench.store.keys().iter().filter(|key| key.starts_with(keys::POINTS)) {
            harm(&bench, key, Harm::Changed);
        }
        harm(&bench, keys::HEAD, Harm::Changed);
        assert!(points.audit().await.is_err());
        if restarts {
            points = Points::new(bench.context.clone(), Arc::new(OneComponent));
        }
        points.attempt().await.unwrap();
        assert_eq!((standing(&bench).1, newest_records(&bench).await), (BucketAccess::Owner, 14), "{restarts}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_part_without_another_copy_is_listed_and_no_point_is_current_until_it_is_back() {
    let (mut bench, points) = with_records(&[TIERED]).await;
    drop(points);
    bench.lose_logs().await;
    bench.start_archiver();
    bench.until(5, |bench| bench.handle().matches_archive()).await;
    let points = Points::new(bench.context.clone(), Arc::new(OneComponent));
    points.attempt().await.unwrap();
    let key = part_keys(&bench).await.remove(1);
    let bytes = bench.store.remove(&key).unwrap();
    assert_eq!(audited(&bench, &points).await, std::slice::from_ref(&key));
    let status = &bench.context.status;
    let damage = status.damaged().remove(0);
    assert_eq!(damage.records.map(|it| (it.start.get(), it.end.get())), Some((4, 8)));

    bench.append(4).await;
    bench.until_archived(700, 16).await;
    sleep(Duration::from_secs(1)).await;
    points.attempt().await.unwrap();
    assert_eq!(newest(&bench).await.topics[0].partitions[0].end, Offset::new(16));
    assert_eq!(status.restorable_point().unwrap().current_at, damage.found);
    bench.store.insert(&key, bytes);
    points.confirm_damage().await.unwrap();
    assert_eq!((status.restorable_point(), repairs(&bench)), (status.last_point(), 0));
}

#[tokio::test(start_paused = true)]
async fn a_copy_comes_from_parts_and_packs_and_names_the_offset_after_a_damaged_object() {
    let (bench, _points) = with_records(&[]).await;
    let history = history(&bench);
    let copy = |from| history.copy(bench.at, Offset::new(from));
    assert_eq!(copy(12).await.unwrap(), BucketCopy::Batches(bench.stored(12, 14).await));
    assert_eq!(copy(7).await.unwrap(), BucketCopy::Batches(bench.stored(7, 8).await));
    assert_eq!(copy(14).await.unwrap(), BucketCopy::Nothing);
    harm(&bench, &part_keys(&bench).await[1], Harm::Deleted);
    assert_eq!(copy(5).await.unwrap(), BucketCopy::NextAt(Offset::new(8)));
    assert_eq!(history.first_damaged(bench.at, Offset::ZERO), Some(Offset::new(5)));
    bench.store.set_faults(Faults { is_down: true, ..Faults::default() });
    assert!(copy(0).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_does_not_claim_the_backup_of_another_one_that_has_lost_its_head() {
    let (bench, points) = start().await;
    let mut point = newest(&bench).await;
    let origin = point.origin.as_mut().unwrap();
    origin.cluster_id = "other".to_owned();
    let key = origin.reference.key();
    bench.store.insert(&key, section::encode(&point).unwrap());
    bench.store.remove(keys::HEAD).unwrap();
    bench.propose(Command::Bucket(BucketChange::End)).await;
    let puts = bench.store.counters().puts;
    let obstacle = points.attempt().await.unwrap_err();
    assert!(obstacle.lasts && obstacle.reason.contains("belongs to the cluster other"), "{obstacle:?}");
    let Context { bucket, seal, cluster, random, .. } = &bench.context;
    assert!(owner::check_owner(bucket, seal, &cluster.image(), &**random).await.is_err());
    assert_eq!(bench.store.counters().puts, puts);
}
