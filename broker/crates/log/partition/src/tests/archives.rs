//! Partitions with an archive. The test plays the archiver, and changes the metadata itself.

use super::*;
use futures::FutureExt;
use millrace_metadata::{
    Archive, ArchiveChange, ArchiveStep, BucketAccess, BucketChange, ClusterBucket, ManifestRef, MetadataVersion,
    PartName, REMOTE_STORAGE, Span,
};
use millrace_model::control::Marker;
use millrace_model::{LeaderEpoch, lock};
use millrace_storage::{AbortedTransaction, FileSlice, LogState, ReadError};

const EPOCH: LeaderEpoch = LeaderEpoch::new(0);
const TIERED: (&str, &str) = (REMOTE_STORAGE, "true");
const FOR_EVER: (&str, &str) = ("retention.ms", "-1");
/// All records of the tests are older than this.
const SHORT_TAIL: (&str, &str) = ("local.retention.ms", "1000");

fn at(offset: i64) -> Offset {
    Offset::new(offset)
}

/// A bucket that has only a state, and is down without one.
#[derive(Debug, Default)]
struct StateOnly {
    state: Mutex<Option<LogState>>,
    trims: Mutex<Vec<Offset>>,
}

fn down() -> ReadError {
    ReadError::RemoteUnavailable("it is down".to_owned())
}

impl History for StateOnly {
    fn state(&self, _: TopicPartition, _: Archive) -> BoxFuture<'_, Result<LogState, ReadError>> {
        std::future::ready(lock(&self.state).clone().ok_or_else(down)).boxed()
    }

    fn trim(
        &self,
        _: TopicPartition,
        _: LeaderEpoch,
        start: Offset,
    ) -> BoxFuture<'_, Result<(), millrace_model::BoxError>> {
        lock(&self.trims).push(start);
        std::future::ready(Ok(())).boxed()
    }

    fn read(
        &self,
        _: ReplicaArchive,
        _: ReadRequest,
    ) -> BoxFuture<'_, Result<(FileSlice, Vec<AbortedTransaction>), ReadError>> {
        std::future::ready(Err(down())).boxed()
    }

    fn seek(
        &self,
        _: ReplicaArchive,
        _: Offset,
        _: Timestamp,
    ) -> BoxFuture<'_, Result<Option<(Offset, Timestamp)>, ReadError>> {
        std::future::ready(Err(down())).boxed()
    }
}

/// A node of a cluster that owns a bucket.
struct Node {
    bench: Bench,
    bucket: Arc<StateOnly>,
}

impl Node {
    async fn new(configs: &[(&str, &str)]) -> Self {
        let mut node = Self { bench: Bench::new(None, &[]).await, bucket: Arc::default() };
        let bucket = ClusterBucket { url: "file:///b".to_owned(), incarnation: 1, access: BucketAccess::Owner };
        node.bench.apply(Command::Upgrade(MetadataVersion::OLDEST));
        node.bench.apply(Command::Bucket(BucketChange::Begin(bucket)));
        node.configure(configs).await;
        node.start(NODE, SimDisk::new(2)).await;
        node
    }

    /// Continues as a node with this disk.
    async fn start(&mut self, id: NodeId, disk: SimDisk) {
        let clock = Arc::new(TokioClock(SystemClock::default().now(), tokio::time::Instant::now()));
        let history = Some(Arc::clone(&self.bucket) as Arc<dyn History>);
        let options = Options { clock, history, ..Bench::open(&disk, Arc::new(Stages(None))).options().clone() };
        (self.bench.disk, self.bench.partitions) = (disk, Partitions::new(id, options, Arc::new(Stages(None))));
        assert!(self.bench.follow().await);
    }

    async fn restart(&mut self) {
        let disk = self.bench.disk.restart(Crash::Process);
        self.start(NODE, disk).await;
    }

    async fn configure(&mut self, configs: &[(&str, &str)]) {
        let set = configs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect();
        self.bench.apply(Command::SetTopicConfig { topic: self.bench.topic, set, replace: true });
        self.bench.follow().await;
    }

    fn id(&self) -> TopicPartition {
        TopicPartition { topic: self.bench.topic, partition: PartitionId::new(0) }
    }

    fn replica(&self) -> PartitionHandle {
        self.bench.partitions.replica(self.id()).unwrap()
    }

    async fn step(&mut self, step: ArchiveStep) {
        let (at, before) = (self.id(), self.bench.image.archive(self.id()));
        let change = ArchiveChange { at, leader_epoch: EPOCH, step };
        self.bench.apply(Command::Bucket(BucketChange::Archives(vec![change])));
        assert_ne!(self.bench.image.archive(at), before, "{step:?}");
        self.bench.follow().await;
    }

    async fn begin_history(&mut self) {
        self.step(ArchiveStep::BeginHistory { start: Offset::ZERO }).await;
    }

    /// Lets the archive end at an offset, with 1,000 bytes.
    async fn store(&mut self, end: i64, last_epoch: LeaderEpoch) {
        let Archive { version, start, .. } = self.bench.image.archive(self.id());
        let part = PartName { incarnation: 1, version: version + 1, index: self.bench.image.index(), random: 0 };
        let manifest = ManifestRef { part, span: Span::default() };
        self.step(ArchiveStep::Store { manifest, start, end: at(end), last_epoch, bytes: 1000 }).await;
    }

    /// Appends four records of an idempotent producer in two batches. Returns the stored batches.
    async fn produce(&self) -> Bytes {
        for sequence in [0, 2] {
            self.replica().append(batch(&["a", "b"], Some(sequence)), Origin::Client).await.unwrap();
        }
        self.replica().read_stored(at(0), at(4), 1 << 20).await.unwrap().0
    }

    async fn recognizes_a_retry(&self) -> bool {
        self.replica().append(batch(&["a", "b"], Some(2)), Origin::Client).await.unwrap().duplicate
    }

    /// Returns the log start offset and the local start after retention.
    async fn retained(&self) -> (i64, i64) {
        let replica = self.replica();
        replica.apply_retention().await;
        (replica.log_start().get(), replica.local_start().get())
    }
}

fn state_after(batches: &[u8]) -> LogState {
    let mut state = LogState::default();
    state.apply(batches).unwrap();
    state
}

#[tokio::test(start_paused = true)]
async fn local_retention_deletes_only_what_is_archived_and_only_while_the_cluster_owns_the_bucket() {
    let mut node = Node::new(&[TIERED, FOR_EVER, SHORT_TAIL]).await;
    node.begin_history().await;
    node.bench.append("a").await;
    assert!(!node.replica().wants_archiving());
    assert_eq!(node.retained().await, (0, 0));
    assert!(node.replica().wants_archiving(), "the old active segment was closed");
    node.store(2, EPOCH).await;
    assert!(!node.replica().wants_archiving());
    node.bench.append("b").await;
    assert_eq!(node.retained().await, (0, 2));

    node.bench.partitions.write_checkpoints(DirIndex::FIRST).unwrap();
    node.restart().await;
    assert_eq!(node.retained().await, (0, 2));
    assert_eq!(node.replica().epoch_before(at(1)), EPOCH);
    node.store(4, EPOCH).await;
    node.bench.apply(Command::Bucket(BucketChange::Fence { incarnation: 1 }));
    node.bench.follow().await;
    assert_eq!(node.retained().await, (0, 2));
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_loses_what_is_archived_unless_the_copy_is_disabled() {
    let mut node = Node::new(&[TIERED, FOR_EVER, ("remote.log.copy.disable", "true")]).await;
    node.begin_history().await;
    node.produce().await;
    node.store(4, EPOCH).await;
    node.bench.disk.set_capacity(Some(0));
    let dirs = Arc::clone(&node.bench.partitions.options().dirs);
    dirs.first().report_failed_write();
    assert_eq!(dirs.first().examine(), millrace_storage::data_dir::Condition::Full);
    // This stands for the reserve of a node.
    node.bench.disk.set_capacity(None);
    assert_eq!(node.retained().await, (0, 0));
    node.configure(&[TIERED, FOR_EVER]).await;
    assert_eq!(node.retained().await, (0, 4));
    assert_eq!([500, 5000].map(|bytes| node.replica().inner().start_of_newest(bytes).get()), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn with_history_only_a_trim_of_the_archive_applies_total_retention() {
    let mut node = Node::new(&[TIERED, ("retention.ms", "1")]).await;
    node.bench.append("a").await;
    assert_eq!(node.retained().await, (0, 0), "the history is about to begin");
    node.begin_history().await;
    assert_eq!(node.retained().await, (0, 0));
    assert_eq!(node.replica().expired_before(at(0)).await, at(2));
    node.step(ArchiveStep::Trim { start: at(2), left: None }).await;
    assert_eq!((node.retained().await, node.replica().log_size()), ((2, 2), 0));
}

/// Redpanda brought deleted records back (redpanda#27952).
#[tokio::test(start_paused = true)]
async fn deleted_records_of_a_tiered_topic_never_return() {
    let mut node = Node::new(&[TIERED, FOR_EVER]).await;
    node.produce().await;
    let unanswered = node.bench.delete_records(1).await;
    assert!(matches!(unanswered, Err(DeleteRecordsError::Untrimmed { .. })), "{unanswered:?}");
    assert_eq!(node.replica().log_start(), at(0));

    let (partitions, wanted) = (node.bench.partitions.clone(), vec![(node.replica(), 2)]);
    let deletion = tokio::spawn(async move { partitions.delete_records(wanted).await.remove(0) });
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(*lock(&node.bucket.trims), [at(1), at(2)]);
    node.step(ArchiveStep::Trim { start: at(2), left: None }).await;
    assert_eq!(deletion.await.unwrap().unwrap(), at(2));
    // This command was under way with the old start.
    node.begin_history().await;
    assert_eq!(node.replica().settled_start().await, at(2));

    // No checkpoint has this trim of another leader.
    node.step(ArchiveStep::Trim { start: at(3), left: None }).await;
    node.configure(&[FOR_EVER, ("remote.log.delete.on.disable", "true")]).await;
    node.step(ArchiveStep::EndHistory { start: at(3) }).await;
    node.restart().await;
    assert_eq!(node.replica().log_start(), at(3));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_lost_its_disk_serves_nothing_until_it_has_appended_its_archive() {
    let mut node = Node::new(&[]).await;
    let batches = node.produce().await;
    node.store(4, EPOCH).await;
    node.start(NODE, SimDisk::new(3)).await;
    let leader = node.replica();
    let (first, second) = (batches.slice(..batches.len() / 2), batches.slice(batches.len() / 2..));
    for part in [first, second.clone()] {
        assert!(leader.is_catching_up() && node.bench.partitions.get(node.id()).is_none());
        assert!(leader.caught_up().now_or_never().is_none());
        let refused = leader.append(batch(&["x"], None), Origin::Client).await;
        assert!(matches!(refused, Err(AppendError::NotLeader)), "{refused:?}");
        leader.append_archived(EPOCH, part).unwrap();
    }
    leader.caught_up().await;
    leader.committed(at(4), EPOCH).await.unwrap();
    assert_eq!(node.bench.partition().high_watermark(), at(4));
    assert!(node.recognizes_a_retry().await);
    assert!(matches!(leader.append_archived(EPOCH, second), Err(ReplicaError::NotFollower { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_history_continues_empty_at_the_end_of_its_archive() {
    let mut node = Node::new(&[TIERED, FOR_EVER]).await;
    node.begin_history().await;
    let state = state_after(&node.produce().await);
    node.store(4, EPOCH).await;
    node.start(NODE, SimDisk::new(3)).await;
    node.replica().continue_at(&node.bench.partitions, EPOCH, at(4), state.clone()).await.unwrap();
    for _ in 0..2 {
        let leader = node.bench.partition();
        assert_eq!([leader.log_start(), leader.local_start(), leader.last_stable_offset()], [0, 4, 4].map(at));
        assert!(node.recognizes_a_retry().await && !leader.is_behind_former_leader());
        node.restart().await;
    }
    node.bench.append("c").await;
    let refused = node.replica().continue_at(&node.bench.partitions, EPOCH, at(4), state).await;
    assert!(refused.is_err() && node.replica().log_end() == at(6), "a leader that matches keeps its records");
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_records_have_another_epoch_than_the_archive_does_not_match_it() {
    let mut node = Node::new(&[]).await;
    node.produce().await;
    node.store(2, EPOCH).await;
    assert!(node.replica().matches_archive());
    node.store(4, LeaderEpoch::new(1)).await;
    let leader = node.replica();
    assert!(leader.is_catching_up());
    leader.continue_at(&node.bench.partitions, EPOCH, at(0), LogState::default()).await.unwrap();
    assert!(leader.is_catching_up() && leader.high_watermark() == at(0));
}

#[tokio::test(start_paused = true)]
async fn a_new_follower_skips_the_history_and_copies_it_if_the_bucket_is_down() {
    let mut node = Node::new(&[]).await;
    let (batches, other) = (node.produce().await, NodeId::new(2));
    let registration = node.bench.image.broker(NODE).unwrap().registration.clone();
    node.bench.apply(Command::RegisterBroker(BrokerRegistration { id: other, port: 9093, ..registration }));
    node.bench.topic = TopicId::new(uuid::Uuid::from_u128(8));
    let topic = NewTopic {
        id: node.bench.topic,
        name: "replicated".to_owned(),
        placement: Placement::Assigned(BTreeMap::from([(PartitionId::new(0), vec![NODE, other])])),
        config: BTreeMap::from([(REMOTE_STORAGE.to_owned(), "true".to_owned())]),
        attachments: Vec::new(),
    };
    node.bench.apply(Command::CreateTopics { topics: vec![topic] });
    node.start(other, SimDisk::new(3)).await;
    node.store(4, EPOCH).await;
    let follower = node.replica();
    assert!(!follower.is_far_behind_archive(), "the archive is only a backup");
    node.begin_history().await;
    assert!(follower.is_far_behind_archive());
    assert!(!follower.skip_to_archive(&node.bench.partitions, EPOCH).await.unwrap());
    assert!(!follower.is_far_behind_archive(), "it asks its leader now");

    // The leader answers OFFSET_MOVED_TO_TIERED_STORAGE.
    *lock(&node.bucket.state) = Some(state_after(&batches));
    assert!(follower.skip_to_archive(&node.bench.partitions, EPOCH).await.unwrap());
    let next = follower.next_fetch().unwrap();
    assert_eq!((next.offset, next.last_epoch, follower.log_start()), (at(4), EPOCH, at(0)));
    assert!(follower.matches_archive() && follower.producers().unwrap().len() == 1);
}

#[tokio::test(start_paused = true)]
async fn a_pin_keeps_deleted_records_readable_until_it_has_held_them_for_a_minute() {
    let node = Node::new(&[("retention.ms", "1")]).await;
    let leader = node.replica();
    leader.pin(at(0));
    node.retained().await;
    tokio::time::advance(DAY).await;
    let batches = node.produce().await;
    assert_eq!(node.retained().await, (0, 0), "the pin of an idle partition does not age");
    assert_eq!(node.bench.delete_records(4).await.unwrap(), at(4));
    node.retained().await;
    assert_eq!(leader.read_stored(at(0), at(4), 1 << 20).await.unwrap().0, batches);
    tokio::time::advance(Duration::from_secs(61)).await;
    leader.pin(at(0));
    node.retained().await;
    assert!(matches!(leader.read_stored(at(0), at(4), 1 << 20).await, Err(ReadError::OutOfRange { .. })));
}

#[tokio::test(start_paused = true)]
async fn the_cleaner_stops_at_the_pin() {
    let node = Node::new(&[("cleanup.policy", "compact"), ("segment.bytes", "1048576")]).await;
    // Each batch has two records, and a segment of its own.
    for _ in 0..4 {
        node.bench.append(&"x".repeat(300_000)).await;
    }
    let options = CleanerOptions { enabled: true, backoff: DAY, bytes_per_second: None, rounds: <_>::default() };
    for (pin, is_cleaned) in [(0, false), (4, true)] {
        node.replica().pin(at(pin));
        assert_eq!(node.bench.partitions.clean_one(&options, &crate::NoOtherReplicas).await, is_cleaned);
        assert_eq!(node.replica().cleaned_upto(), at(pin));
    }
}

const FIRST_SEGMENT: &str = "/data/t-0/00000000000000000000.log";

#[tokio::test(start_paused = true)]
async fn a_leader_appends_nothing_while_a_hole_hides_the_last_batches_of_a_producer() {
    let mut node = Node::new(&[]).await;
    let batches = node.produce().await;
    node.restart().await;
    node.bench.disk.replace_behind(Path::new(FIRST_SEGMENT), None);
    let leader = node.replica();
    leader.reader().suspect_all();
    let mending = leader.mending().await;
    mending.mend_suspects().await.unwrap();
    let retry = leader.append(batch(&["a", "b"], Some(2)), Origin::Client).await;
    assert!(matches!(retry, Err(AppendError::NotLeader)), "{retry:?}");

    let batches = Batch::all(batches).map(Result::unwrap).collect();
    let (refill, _) = mending.push(mending.refill(at(0)).unwrap(), batches).await.unwrap();
    mending.finish(refill).await.unwrap();
    assert!(node.recognizes_a_retry().await);
}

#[tokio::test(start_paused = true)]
async fn a_leader_does_not_end_an_archived_transaction_whose_marker_can_be_in_a_hole() {
    let mut node = Node::new(&[]).await;
    let (producer_id, producer_epoch) = (ProducerId::new(5), ProducerEpoch::new(0));
    let Admission::Verify(guard) = node.replica().admission(producer_id, producer_epoch) else { panic!("it is open") };
    let mut builder = BatchBuilder::new().producer(producer_id, producer_epoch, 0).transactional();
    builder.append(Timestamp::new(1000), Some(b"k"), Some(b"v"), HeaderSource::None).unwrap();
    let condition = AppendCondition { guard: Some(guard), ..AppendCondition::default() };
    node.replica().append_with(builder.build().unwrap(), Origin::Client, condition).await.unwrap();
    let without_marker = node.bench.disk.content(Path::new(FIRST_SEGMENT));
    let marker = Marker { producer_id, producer_epoch, committed: true, coordinator_epoch: 0 };
    node.replica().append(marker.batch(Timestamp::new(1000)).unwrap(), Origin::Coordinator).await.unwrap();
    node.store(1, EPOCH).await;

    node.restart().await;
    node.bench.disk.replace_behind(Path::new(FIRST_SEGMENT), without_marker);
    node.replica().reader().suspect_all();
    node.replica().mending().await.mend_suspects().await.unwrap();
    node.restart().await;
    let leader = node.replica();
    assert_eq!(leader.damage().holes, [at(1)..at(2)]);
    assert!(leader.holds_appends() && !leader.lacks_only_markers());
}
