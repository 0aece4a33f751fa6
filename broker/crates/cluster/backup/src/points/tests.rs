//! Restore points of a single node with its archiver. The simulation has those of clusters.

mod damage;
mod recovery;

use super::*;
use crate::testing::{Bench, partition};
use millrace_bucket::sim::Faults;
use millrace_bucket::{Bucket, Manifest, NoCounts, PartIndex, PartitionPoint, Point, keys, section};
use millrace_metadata::{Archive, BucketChange, Command, PartName, Plugin, RestoreChange};
use millrace_model::{Batch, LeaderEpoch, Offset};

const COMPONENT: &[u8] = b"a component";

/// Has one component. All others are built in.
#[derive(Debug)]
struct OneComponent;

impl Components for OneComponent {
    fn load(&self, hash: ContentHash) -> BoxFuture<'_, Result<Option<Bytes>, millrace_model::BoxError>> {
        Box::pin(async move { Ok((hash == ContentHash::of(COMPONENT)).then_some(Bytes::from_static(COMPONENT))) })
    }
}

/// Returns a node whose cluster has not had a bucket yet.
async fn unclaimed() -> Bench {
    let bench = Bench::start(1, &[]).await;
    bench.propose(Command::Bucket(BucketChange::End)).await;
    bench
}

/// Returns a node that has claimed its bucket and made a first point.
async fn start() -> (Bench, Arc<Points>) {
    let bench = unclaimed().await;
    let points = Points::new(bench.context.clone(), Arc::new(OneComponent));
    points.attempt().await.unwrap();
    (bench, points)
}

async fn head(bench: &Bench) -> Head {
    Head::load(&bench.context.bucket).await.unwrap().unwrap().0
}

async fn newest(bench: &Bench) -> Point {
    head(bench).await.points.last().unwrap().load(&bench.context.bucket).await.unwrap()
}

/// Returns the incarnation and the access in the metadata.
fn standing(bench: &Bench) -> (u64, BucketAccess) {
    bench.context.cluster.image().bucket().map(|bucket| (bucket.incarnation, bucket.access)).unwrap()
}

fn count(bench: &Bench, folder: &str) -> usize {
    bench.store.keys().iter().filter(|key| key.starts_with(folder)).count()
}

/// Checks that the parts and packs of a point have all its records, and no pack has one twice. Returns their number.
async fn records(bench: &Bench, point: &Point) -> i64 {
    let (bucket, partition) = (&bench.context.bucket, point.topics[0].partitions[0]);
    let bases = |batches: Bytes| Vec::from_iter(Batch::all(batches).map(|it| it.unwrap().header().base_offset.get()));
    let (stream, mut offsets) = (&point.streams[partition.stream], BTreeSet::new());
    for pack in &stream.packs {
        for extent in pack.load_extents(bucket, stream.id).await.unwrap() {
            let batches = extent.chunk.load(bucket, &keys::pack(stream.id, pack.number)).await.unwrap();
            assert!(bases(batches).into_iter().all(|base| offsets.insert(base)), "{extent:?}");
        }
    }
    for part in Manifest::all_parts(bucket, bench.at, &partition.archive).await.unwrap() {
        for chunk in PartIndex::load(bucket, bench.at, &part).await.unwrap().chunks {
            offsets.extend(bases(chunk.load(bucket, &keys::part(bench.at, part.name)).await.unwrap()));
        }
    }
    assert_eq!(Vec::from_iter(offsets), Vec::from_iter(0..partition.end.get()));
    partition.end.get()
}

async fn newest_records(bench: &Bench) -> i64 {
    records(bench, &newest(bench).await).await
}

#[tokio::test(start_paused = true)]
async fn a_point_has_the_committed_records_and_needs_packs_only_until_parts_have_them() {
    let (bench, points) = start().await;
    for (batches, end, packs) in [(2, 2, 1), (1, 3, 2)] {
        bench.append(batches).await;
        points.attempt().await.unwrap();
        let point = newest(&bench).await;
        assert_eq!((records(&bench, &point).await, point.streams[0].packs.len()), (end, packs));
    }
    bench.until_archived(700, 3).await;
    points.attempt().await.unwrap();
    let point = newest(&bench).await;
    assert_eq!((records(&bench, &point).await, point.streams[0].packs.len()), (3, 0));
    assert_eq!((count(&bench, keys::POINTS), count(&bench, keys::IMAGES)), (4, 1));
}

#[tokio::test(start_paused = true)]
async fn the_head_marks_the_last_point_of_a_deleted_topic() {
    let (bench, points) = start().await;
    bench.append(1).await;
    points.attempt().await.unwrap();
    bench.propose(Command::DeleteTopics { topics: vec![bench.at.topic] }).await;
    points.attempt().await.unwrap();
    let marks = Vec::from_iter(head(&bench).await.points.iter().map(|point| point.precedes_deletion));
    assert_eq!(marks, [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn an_entry_of_the_metadata_log_that_changes_nothing_causes_no_request() {
    let (bench, points) = start().await;
    let (before, last) = (bench.store.counters(), bench.context.status.last_point().unwrap());
    bench.propose(Command::BARRIER).await;
    sleep(Duration::from_secs(5)).await;
    points.attempt().await.unwrap();
    let now = bench.context.status.last_point().unwrap();
    assert_eq!((bench.store.counters(), now.number, now.time), (before, last.number, last.time));
    assert!(now.current_at > last.current_at);
}

#[tokio::test(start_paused = true)]
async fn a_component_is_written_once_and_encrypted_unless_it_is_built_in() {
    let (bench, points) = start().await;
    for (name, content) in [("own", COMPONENT), ("built-in", b"another".as_slice())] {
        let plugin = Plugin::new(name, "1", ContentHash::of(content), 0);
        bench.propose(Command::RegisterPlugin(plugin)).await;
        points.attempt().await.unwrap();
    }
    let (plugins, head) = (newest(&bench).await.plugins, head(&bench).await);
    let [(_, key)] = plugins.as_slice() else { panic!("{plugins:?}") };
    assert_eq!((count(&bench, keys::PLUGINS), count(&bench, keys::IMAGES)), (1, 3));
    assert_eq!(Vec::from_iter(head.plugins), [(key.clone(), None)]);
    let opened = bench.context.seal.open(key, &bench.store.object(key).unwrap()).unwrap();
    assert_eq!(section::unframe(&opened).unwrap(), COMPONENT);
}

#[tokio::test(start_paused = true)]
async fn lost_answers_and_late_writes_leave_only_whole_points_in_one_incarnation() {
    let (bench, points) = start().await;
    let (before, mut failures) = (standing(&bench), 0);
    bench.store.set_faults(Faults { lost_answers: 15, late_writes: 10, throttled: 5, ..Faults::default() });
    for _ in 0..60 {
        bench.append(1).await;
        failures += usize::from(points.attempt().await.is_err());
        sleep(Duration::from_secs(1)).await;
    }
    bench.store.set_faults(Faults::default());
    bench.store.settle();
    points.make_last_point().await.unwrap();
    for (point, number) in head(&bench).await.points.iter().zip(1..) {
        assert_eq!(point.number, number);
        records(&bench, &point.load(&bench.context.bucket).await.unwrap()).await;
    }
    assert_eq!((newest_records(&bench).await, standing(&bench)), (60, before));
    assert!(failures > 0 && bench.context.status.point_obstacle().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_was_taken_over_is_fenced_and_keeps_serving() {
    let (bench, points) = start().await;
    let ours = head(&bench).await;
    let theirs = Head { cluster_id: "restored".to_owned(), incarnation: ours.incarnation + 1, ..ours };
    bench.store.insert(keys::HEAD, section::encode(&theirs).unwrap());
    bench.append(1).await;
    assert!(points.make_last_point().await.unwrap_err().contains("belongs to the cluster restored"));
    assert_eq!(standing(&bench).1, BucketAccess::Fenced);
    let puts = bench.store.counters().puts;
    bench.append(10).await;
    sleep(Duration::from_secs(10)).await;
    assert!(points.attempt().await.unwrap_err().lasts);
    assert_eq!((bench.handle().high_watermark().get(), bench.store.counters().puts), (11, puts));
    assert_eq!(head(&bench).await, theirs);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_bucket_is_not_claimed_again_also_if_its_store_would_replace_a_missing_head_but_another_one_is() {
    let (bench, points) = start().await;
    bench.append(2).await;
    bench.until_archived(700, 2).await;
    points.attempt().await.unwrap();
    let (incarnation, _) = standing(&bench);
    bench.store.keys().iter().for_each(|key| drop(bench.store.remove(key)));
    bench.append(1).await;
    bench.store.set_faults(Faults { ignores_conditions: true, ..Faults::default() });
    assert!(points.attempt().await.is_err() && bench.store.object(keys::HEAD).is_none());
    bench.store.set_faults(Faults::default());
    let (puts, archive) = (bench.store.counters().puts, bench.archive());
    for _ in 0..2 {
        assert!(points.attempt().await.unwrap_err().reason.contains("has lost its head"));
        bench.append(5).await;
        sleep(Duration::from_secs(10)).await;
    }
    assert_eq!(standing(&bench), (incarnation, BucketAccess::Fenced));
    assert_eq!((bench.store.counters().puts, bench.archive(), bench.context.bucket.is_lost()), (puts, archive, true));

    drop(points);
    let bucket = Bucket::new(bench.store.clone(), "sim://another", Arc::new(NoCounts));
    let points = Points::new(Context { bucket, ..bench.context.clone() }, Arc::new(OneComponent));
    points.attempt().await.unwrap();
    assert_eq!((standing(&bench), newest_records(&bench).await), ((incarnation + 1, BucketAccess::Owner), 13));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_misses_the_head_names_no_part_although_its_cluster_owns_the_bucket() {
    let (bench, _points) = start().await;
    let (bucket, head) = (&bench.context.bucket, bench.store.remove(keys::HEAD).unwrap());
    owner::load_head(bucket, &bench.context.cluster.image()).await.unwrap();
    bench.append(8).await;
    sleep(Duration::from_secs(10)).await;
    assert!(owner::confirm(&bench.context).await.is_err() && count(&bench, keys::PARTS) == 0);
    bench.store.insert(keys::HEAD, head);
    owner::confirm(&bench.context).await.unwrap();
    bench.until_archived(700, 8).await;
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_has_lost_history_is_not_written_until_its_objects_are_back() {
    let (bench, points) = start().await;
    bench.configure(&[("remote.storage.enable", "true")]).await;
    bench.append(2).await;
    bench.until_archived(700, 2).await;
    points.attempt().await.unwrap();
    let (incarnation, _) = standing(&bench);
    let objects = Vec::from_iter(bench.store.keys().into_iter().map(|key| (bench.store.remove(&key).unwrap(), key)));
    bench.append(1).await;
    assert!(points.make_last_point().await.unwrap_err().contains("has lost its head"));
    assert_eq!(standing(&bench), (incarnation, BucketAccess::Fenced));
    bench.store.keys().iter().for_each(|key| drop(bench.store.remove(key)));
    bench.store.insert(keys::HEAD, objects.iter().find(|(_, key)| key == keys::HEAD).unwrap().0.clone());
    assert!(points.attempt().await.unwrap_err().reason.contains("emptied or replaced"));
    objects.into_iter().for_each(|(bytes, key)| bench.store.insert(&key, bytes));
    points.attempt().await.unwrap();
    assert_eq!((standing(&bench), newest_records(&bench).await), ((incarnation + 1, BucketAccess::Owner), 3));
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_was_replaced_by_an_older_copy_gets_the_missing_packs_again() {
    let (bench, points) = start().await;
    let copy = Vec::from_iter(bench.store.keys().into_iter().map(|key| (bench.store.object(&key).unwrap(), key)));
    bench.append(1).await;
    points.attempt().await.unwrap();
    bench.store.keys().iter().for_each(|key| drop(bench.store.remove(key)));
    copy.into_iter().for_each(|(bytes, key)| bench.store.insert(&key, bytes));
    bench.append(1).await;
    points.make_last_point().await.unwrap();
    assert_eq!(newest_records(&bench).await, 2);
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_ends_with_one_point_and_no_writes() {
    let bench = unclaimed().await;
    let mut context = bench.context.clone();
    context.options.keep = Duration::from_secs(80);
    let running = tokio::spawn(Points::new(context, Arc::new(OneComponent)).run());
    for _ in 0..10 {
        bench.append(1).await;
        sleep(Duration::from_secs(5)).await;
    }
    assert!(count(&bench, keys::POINTS) > 5 && count(&bench, keys::PACKS) > 0);
    sleep(Duration::from_secs(1500)).await;
    assert_eq!([keys::POINTS, keys::IMAGES, keys::PACKS].map(|folder| count(&bench, folder)), [1, 1, 0]);
    let counters = bench.store.counters();
    sleep(Duration::from_secs(200)).await;
    let later = bench.store.counters();
    assert_eq!(later.puts, counters.puts);
    assert!(later.requests() - counters.requests() <= 20 * 20, "an audit has few requests: {later:?}");
    assert_eq!(newest_records(&bench).await, 10);
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn a_part_with_the_next_version_is_deleted_unless_its_leader_is_uploading() {
    let (bench, points) = start().await;
    bench.append(2).await;
    bench.until_archived(700, 2).await;
    sleep(Duration::from_secs(1)).await;
    let (named, index) = (bench.archive().manifest.unwrap().part, bench.context.cluster.image().index());
    points.sweep_all(&head(&bench).await).await.unwrap();
    assert_eq!(count(&bench, keys::PARTS), 1, "a part that was named after the point remains");
    points.attempt().await.unwrap();
    let abandoned = keys::part(bench.at, PartName { version: named.version + 1, index, ..named });
    bench.store.insert(&abandoned, Bytes::from_static(b"records"));
    let mut newest = head(&bench).await;
    newest.points.drain(..newest.points.len() - 1);
    bench.context.status.begin_upload(bench.at);
    points.sweep_all(&newest).await.unwrap();
    assert!(bench.store.object(&abandoned).is_some());
    bench.context.status.end_upload(bench.at);
    points.sweep_all(&newest).await.unwrap();
    assert!(bench.store.object(&abandoned).is_none());
    assert_eq!(newest_records(&bench).await, 2);
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_deletes_what_a_probe_has_left_at_its_start_or_in_an_outage() {
    let bench = unclaimed().await;
    let (mut context, bucket, content) = (bench.context.clone(), &bench.context.bucket, Bytes::from_static(b"probe"));
    context.options.keep = Duration::from_secs(80);
    bench.store.insert(&keys::probe(1), content.clone());
    let running = tokio::spawn(Points::new(context, Arc::new(OneComponent)).run());
    sleep(Duration::from_secs(200)).await;
    assert_eq!(count(&bench, keys::PROBES), 0);
    bench.store.set_faults(Faults { is_denied: true, ..Faults::default() });
    assert!(bucket.create(&keys::probe(2), vec![content.clone()]).await.is_err());
    sleep(Duration::from_secs(5)).await;
    bench.store.set_faults(Faults::default());
    bucket.create(&keys::probe(2), vec![content]).await.unwrap();
    bench.until(60, |bench| count(bench, keys::PROBES) == 0).await;
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_deletes_the_parts_of_a_copy_that_has_begun_and_failed_between_two_points() {
    let bench = unclaimed().await;
    let (mut context, cluster, at) = (bench.context.clone(), &bench.context.cluster, partition(2));
    context.options.keep = Duration::from_secs(80);
    let running = tokio::spawn(Points::new(context, Arc::new(OneComponent)).run());
    sleep(Duration::from_secs(202)).await;
    let begin = RestoreChange::BeginCopy { topic: at.topic, name: "gone".to_owned(), broker: cluster.node_id() };
    bench
        .propose(Command::All(vec![Command::Restore(begin), Command::Restore(RestoreChange::EndCopy(at.topic))]))
        .await;
    let image = cluster.image();
    let name = PartName { incarnation: standing(&bench).0, version: 1, index: image.index(), random: 0 };
    bench.store.insert(&keys::part(at, name), Bytes::from_static(b"records"));
    bench.until(120, |bench| count(bench, keys::PARTS) == 0).await;
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn a_pack_of_a_failed_attempt_is_deleted_although_no_record_follows_it() {
    let (bench, points) = start().await;
    let stream = newest(&bench).await.streams.remove(0);
    let abandoned = keys::pack(stream.id, stream.next);
    bench.append(1).await;
    bench.store.set_faults(Faults { is_denied: true, ..Faults::default() });
    assert!(points.attempt().await.is_err());
    bench.store.set_faults(Faults::default());
    // The write that has failed takes effect after all.
    bench.store.insert(&abandoned, Bytes::from_static(b"records"));
    points.attempt().await.unwrap();
    let mut newest = head(&bench).await;
    newest.points.drain(..newest.points.len() - 1);
    points.sweep_all(&newest).await.unwrap();
    assert!(bench.store.object(&abandoned).is_none());
    assert_eq!(newest_records(&bench).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_cut_counts_only_from_the_leader_and_under_the_leader_epoch_of_the_image() {
    let (bench, _points) = start().await;
    let (image, recorded) = (bench.context.cluster.image(), newest(&bench).await.topics[0].partitions[0]);
    let nodes = [NodeId::new(2), bench.context.cluster.node_id()];
    let none = std::collections::BTreeMap::new();
    let former = PartitionPoint { leader_epoch: LeaderEpoch::NONE, end: Offset::new(9), ..recorded };
    let topics =
        cut::topics(&image, &nodes, vec![vec![(bench.at, former)], vec![(bench.at, recorded)]], &none).unwrap();
    assert_eq!(topics[0].partitions, [PartitionPoint { stream: 1, ..recorded }]);
    for cuts in [vec![vec![(bench.at, recorded)], Vec::new()], vec![Vec::new(), vec![(bench.at, former)]]] {
        assert_eq!(cut::topics(&image, &nodes, cuts, &none).unwrap_err(), "the partition t-0 has a new leader");
    }
}

#[tokio::test(start_paused = true)]
async fn metadata_from_an_old_copy_does_not_continue_a_point() {
    let (bench, _points) = start().await;
    let (image, point) = (bench.context.cluster.image(), newest(&bench).await);
    assert!(cut::descends_from(&image, &point));
    assert!(!cut::descends_from(&image, &Point { index: image.index() + 1, ..point.clone() }));
    let mut later = point;
    later.topics[0].partitions[0].archive = Archive { version: 1, ..Archive::EMPTY };
    assert!(!cut::descends_from(&image, &later));
}
