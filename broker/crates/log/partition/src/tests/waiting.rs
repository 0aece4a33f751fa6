//! Tests of changes while a batch waits for the produce stage or for the disk.

use super::*;
use millrace_metadata::Assignment;
use millrace_metadata::Command::{RegisterPlugin, SetAttachments, SetTopicConfig};
use millrace_model::LeaderEpoch;
use millrace_model::control::Marker;
use std::future::Future;
use tokio::sync::Semaphore;

/// A stage that processes one batch for each permit.
#[derive(Debug)]
struct Gated {
    permits: Arc<Semaphore>,
    seen: Mutex<Vec<Bytes>>,
    /// Sets this key on the batch's second record and drops the others.
    key: Option<&'static [u8]>,
}

impl Gated {
    fn new(key: Option<&'static [u8]>) -> Arc<Self> {
        Arc::new(Self { permits: Arc::new(Semaphore::new(0)), seen: Mutex::default(), key })
    }
}

impl BatchStage for Gated {
    fn run(&self, batch: Batch, _: StageContext) -> BoxFuture<'static, StageOutcome> {
        self.seen.lock().unwrap().push(first_value(&batch));
        let (permits, key) = (Arc::clone(&self.permits), self.key);
        Box::pin(async move {
            permits.acquire().await.unwrap().forget();
            match key {
                None => StageOutcome::Unchanged,
                Some(key) => StageOutcome::Replaced(second_only(&batch, Some(key), 0)),
            }
        })
    }
}

/// Provides the stage that belongs to a topic's first plugin.
#[derive(Debug)]
struct ByName(Vec<(&'static str, Arc<Gated>)>);

impl StageProvider for ByName {
    fn batch_stage(&self, topic: &Topic) -> Option<Arc<dyn BatchStage>> {
        let name = &topic.attachments.first()?.plugin.name;
        self.0.iter().find(|(known, _)| known == name).map(|(_, stage)| Arc::clone(stage) as Arc<dyn BatchStage>)
    }
}

/// Fails if the future does not complete without other work.
async fn at_once<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(1), future).await.unwrap_or_else(|_| panic!("{what} waits"))
}

async fn bench(stages: &[(&'static str, &Arc<Gated>)], configs: &[(&str, &str)]) -> Bench {
    let named = stages.iter().map(|(name, stage)| (*name, Arc::clone(stage))).collect();
    let mut bench = Bench::with(Arc::new(ByName(named)), configs).await;
    for (name, _) in stages {
        bench.apply(RegisterPlugin(registered(name)));
    }
    if let Some((name, _)) = stages.first() {
        bench.attach(&[name]).await;
    }
    bench
}

fn config(topic: TopicId, key: &str, value: &str) -> Command {
    SetTopicConfig { topic, set: [(key.to_owned(), Some(value.to_owned()))].into(), replace: false }
}

fn without_key(value: &str) -> Batch {
    let mut builder = BatchBuilder::new();
    for value in [value, "second"] {
        builder.append(Timestamp::new(1000), None, Some(value.as_bytes()), HeaderSource::None).unwrap();
    }
    builder.build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_producers_of_the_same_partition_wait_for_a_stage_that_never_answers() {
    let stuck = Gated::new(None);
    let mut bench = bench(&[("stuck", &stuck)], &[]).await;
    let partition = bench.partition();
    bench.apply(SetAttachments { topic: bench.topic, attachments: Vec::new() });
    bench.follow().await;
    bench.append("before").await;
    bench.attach(&["stuck"]).await;
    let waiting = partition.append(batch(&["a"], Some(0)), Origin::Client).now().unwrap_err();
    let behind = partition.append(batch(&["b"], Some(1)), Origin::Client).now().unwrap_err();

    at_once("a coordinator's batch", partition.append(batch(&["c"], None), Origin::Coordinator)).await.unwrap();
    at_once("housekeeping", partition.apply_retention()).await;
    at_once("a flush", partition.inner().flush_to(partition.high_watermark())).await.unwrap();
    assert_eq!(partition.inner().flushed(), Offset::new(3));
    assert!(partition.producers().unwrap().is_empty());
    at_once("a deletion of records", bench.delete_records(1)).await.unwrap();
    bench.apply(config(bench.topic, "retention.ms", "5000"));
    at_once("a change of the topic's configs", bench.follow()).await;
    assert_eq!(partition.settings().retention, Some(Duration::from_secs(5)));
    bench.create(TopicId::new(uuid::Uuid::from_u128(8)), "another", 1, &[]);
    at_once("another topic", bench.follow()).await;
    assert!(bench.partitions.topic_named("another").is_some());
    let batches = vec![batch(&["d"], Some(2))];
    assert!(matches!(partition.append_together(None, batches).remove(0), Append::Pending(_)));
    assert_eq!(*stuck.seen.lock().unwrap(), ["a"], "a change of configs does not run the plugins again");

    bench.apply(Command::DeleteTopics { topics: vec![bench.topic] });
    at_once("the topic's deletion", bench.follow()).await;
    for append in [waiting, behind] {
        assert!(matches!(at_once("an append to a deleted topic", append).await, Err(AppendError::NotLeader)));
    }
}

#[tokio::test(start_paused = true)]
async fn detaching_a_plugin_that_never_answers_frees_the_batches_that_wait_for_it() {
    let stuck = Gated::new(None);
    let mut bench = bench(&[("stuck", &stuck)], &[]).await;
    let partition = bench.partition();
    let appends = [0, 1, 2].map(|sequence| partition.append(batch(&["a"], Some(sequence)), Origin::Client));
    at_once("detaching", bench.attach(&[])).await;
    let late = partition.append(batch(&["a"], Some(3)), Origin::Client);
    for (offset, append) in appends.into_iter().chain([late]).enumerate() {
        let appended = at_once("an append without a stage", append).await.unwrap();
        assert_eq!(appended.base_offset, Offset::new(offset as i64));
    }
    assert_eq!(bench.generations(), [], "no plugin has handled a record");
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_waited_for_plugins_of_before_passes_those_in_force() {
    let (old, new) = (Gated::new(Some(b"old")), Gated::new(Some(b"new")));
    let mut bench = bench(&[("old", &old), ("new", &new)], &[]).await;
    let partition = bench.partition();
    let append = partition.append(batch(&["a", "b"], Some(0)), Origin::Client);
    let generation = bench.attach(&["new"]).await;
    // The result of the old stage arrives too late.
    old.permits.add_permits(1);
    new.permits.add_permits(1);
    at_once("an append", append).await.unwrap();
    assert_eq!((old.seen.lock().unwrap().len(), new.seen.lock().unwrap().len()), (1, 1));
    // The control record of the generation comes before it.
    let section = stored(&partition)[1].records_section();
    let record = millrace_model::record::Records::new(&section, 1).next().unwrap().unwrap();
    assert_eq!(record.key(), Some(&b"new"[..]));
    assert_eq!(bench.generations(), [(generation, 0, "new".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_held_against_the_configs_in_force_when_it_gets_its_offset() {
    let stage = Gated::new(None);
    for (detach, queued) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut bench = bench(&[("stage", &stage)], &[]).await;
        let partition = bench.partition();
        let before = queued.then(|| partition.append(batch(&["before"], None), Origin::Client));
        let append = partition.append(without_key("a"), Origin::Client);
        bench.apply(config(bench.topic, "cleanup.policy", "compact"));
        if detach {
            bench.apply(SetAttachments { topic: bench.topic, attachments: Vec::new() });
        }
        bench.follow().await;
        stage.permits.add_permits(2);
        if let Some(before) = before {
            at_once("the batch before", before).await.unwrap();
        }
        match at_once("an append", append).await {
            Err(AppendError::Invalid { records, .. }) => assert_eq!(records.len(), 2, "{records:?}"),
            other => panic!("a record without a key is in a compacted log: {other:?}"),
        }
        stage.permits.forget_permits(2);
    }
}

#[tokio::test(start_paused = true)]
async fn plugins_may_supply_the_key_that_a_compacted_topic_asks_for() {
    for (key, is_stored) in [(Some(&b"k"[..]), true), (None, false)] {
        let stage = Gated::new(key);
        stage.permits.add_permits(1);
        let bench = bench(&[("stage", &stage)], &[("cleanup.policy", "compact")]).await;
        let appended = bench.partition().append(without_key("a"), Origin::Client).await;
        assert_eq!(appended.is_ok(), is_stored, "{appended:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_transaction_ends_while_it_waits_for_the_stage_is_refused() {
    let stage = Gated::new(None);
    let bench = bench(&[("stage", &stage)], &[]).await;
    let (partition, id, epoch) = (bench.partition(), ProducerId::new(5), ProducerEpoch::new(0));
    let Admission::Verify(guard) = partition.admission(id, epoch) else { panic!("nothing is open") };
    let mut builder = BatchBuilder::new().producer(id, epoch, 0).transactional();
    builder.append(Timestamp::new(1000), Some(b"k"), Some(b"v"), HeaderSource::None).unwrap();
    let condition = AppendCondition { guard: Some(guard), ..AppendCondition::default() };
    let append = partition.append_with(builder.build().unwrap(), Origin::Client, condition);
    let marker = Marker { producer_id: id, producer_epoch: epoch, committed: false, coordinator_epoch: 1 };
    let marker = marker.batch(Timestamp::new(1000)).unwrap();
    at_once("a marker", partition.append(marker, Origin::Coordinator)).await.unwrap();
    stage.permits.add_permits(1);
    let refused = at_once("an append", append).await;
    assert!(matches!(refused, Err(AppendError::NotInTransaction { .. })), "{refused:?}");
    assert_eq!(partition.last_stable_offset(), Offset::new(1), "no transaction stays open");
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_came_under_an_earlier_leader_epoch_gets_no_offset() {
    let stage = Gated::new(None);
    let bench = bench(&[("stage", &stage)], &[]).await;
    let partition = bench.partition();
    let append = partition.append(batch(&["a"], None), Origin::Client);
    let rules = Arc::clone(&partition.inner().rules());
    let assignment = partition.assignment();
    let next =
        Assignment { leader_epoch: LeaderEpoch::new(assignment.leader_epoch.get() + 1), ..(*assignment).clone() };
    partition.inner().reconfigure(&rules, next);
    assert!(matches!(at_once("an append", append).await, Err(AppendError::NotLeader)));
    assert_eq!(partition.high_watermark(), Offset::ZERO);
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "polled after completion")]
async fn an_append_that_is_polled_after_its_outcome_does_not_wait_for_ever() {
    let bench = Bench::new(None, &[]).await;
    let mut append = bench.partition().append(batch(&["a"], None), Origin::Client);
    (&mut append).await.unwrap();
    let _ = tokio::time::timeout(Duration::from_millis(10), &mut append).await;
}

/// Runs jobs immediately, or holds them back while it is closed.
#[derive(Debug, Default)]
struct Later {
    closed: std::sync::atomic::AtomicBool,
    jobs: Mutex<Vec<Job>>,
}

struct Job(Box<dyn FnOnce() + Send>);

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job")
    }
}

impl Offload for Later {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        match self.closed.load(std::sync::atomic::Ordering::Relaxed) {
            true => self.jobs.lock().unwrap().push(Job(job)),
            false => job(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_nobody_waits_for_any_more_is_done_before_the_partitions_directory_is_renamed() {
    for plugin in [false, true] {
        let stage = Gated::new(None);
        let mut bench = bench(&[("stage", &stage)], &[("flush.messages", "1")]).await;
        if !plugin {
            bench.attach(&[]).await;
        }
        stage.permits.add_permits(1);
        let later = Arc::<Later>::default();
        let options = Options { offload: Arc::clone(&later) as _, ..bench.partitions.options().clone() };
        bench.partitions = Partitions::new(NODE, options, Arc::new(ByName(vec![("stage", stage)])));
        bench.follow().await;
        later.closed.store(true, std::sync::atomic::Ordering::Relaxed);
        // The append waits for the flush.
        let append = bench.partition().append(batch(&["a"], None), Origin::Client);
        assert!(tokio::time::timeout(Duration::from_secs(1), append).await.is_err());
        assert_eq!(later.jobs.lock().unwrap().len(), 1);
        bench.apply(Command::DeleteTopics { topics: vec![bench.topic] });
        let follow = bench.follow();
        tokio::pin!(follow);
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut follow).await.is_err(), "plugin: {plugin}");
        later.closed.store(false, std::sync::atomic::Ordering::Relaxed);
        let jobs = std::mem::take(&mut *later.jobs.lock().unwrap());
        jobs.into_iter().for_each(|Job(job)| job());
        at_once("the deletion", follow).await;
    }
}

/// Gives a bench threads whose jobs a test can hold back.
async fn with_later(bench: &mut Bench) -> Arc<Later> {
    let later = Arc::<Later>::default();
    let options = Options { offload: Arc::clone(&later) as _, ..bench.partitions.options().clone() };
    bench.partitions = Partitions::new(NODE, options, Arc::new(ByName(Vec::new())));
    bench.follow().await;
    later
}

impl Later {
    /// Runs the jobs that wait, and later ones at once.
    fn release(&self) {
        self.closed.store(false, Relaxed);
        let jobs = std::mem::take(&mut *self.jobs.lock().unwrap());
        jobs.into_iter().for_each(|Job(job)| job());
    }
}

#[tokio::test(start_paused = true)]
async fn readers_see_a_record_when_it_is_synced_even_if_its_producer_has_gone() {
    let mut bench = bench(&[], &[("flush.messages", "1")]).await;
    let (later, partition) = (with_later(&mut bench).await, bench.partition());
    let visible = || (partition.high_watermark().get(), partition.last_stable_offset().get());
    later.closed.store(true, Relaxed);
    let append = partition.append(batch(&["a"], None), Origin::Client);
    assert_eq!((partition.log_end().get(), visible()), (1, (0, 0)));
    later.release();
    append.await.unwrap();
    assert_eq!(visible(), (1, 1));

    later.closed.store(true, Relaxed);
    drop(partition.append(batch(&["b"], None), Origin::Client));
    later.release();
    let once_a_day = Intervals { retention_check: DAY, checkpoint: DAY, high_watermarks: DAY };
    tokio::spawn(bench.partitions.clone().keep_house(once_a_day));
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(visible(), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn readers_see_after_a_kill_what_they_saw_before_it() {
    let mut bench = bench(&[], &[("flush.messages", "1")]).await;
    bench.append("a").await;
    bench.restart(Crash::Process, Arc::new(ByName(Vec::new()))).await;
    let partition = bench.partition();
    assert_eq!((partition.inner().flushed().get(), partition.high_watermark().get()), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn no_metadata_change_waits_for_the_removal_of_a_log_whose_sync_does_not_return() {
    let mut bench = bench(&[], &[("flush.messages", "1")]).await;
    let id = |number| TopicId::new(uuid::Uuid::from_u128(number));
    bench.create(id(8), "other", 1, &[]);
    let later = with_later(&mut bench).await;
    later.closed.store(true, Relaxed);
    let append = bench.partition().append(batch(&["a"], None), Origin::Client);
    later.closed.store(false, Relaxed);
    bench.apply(Command::DeleteTopics { topics: vec![bench.topic] });
    at_once("the deletion", bench.partitions.apply(&Arc::new(bench.image.clone()))).await;
    bench.topic = id(9);
    bench.create(bench.topic, "t", 1, &[]);
    bench.apply(config(id(8), "retention.ms", "5000"));
    at_once("the next change", bench.partitions.apply(&Arc::new(bench.image.clone()))).await;
    let first = |topic| bench.partitions.topic_named(topic).unwrap().get(PartitionId::new(0)).cloned();
    assert_eq!(first("other").unwrap().settings().retention, Some(Duration::from_secs(5)));
    tokio::time::sleep(DAY).await;
    assert!(first("t").is_none(), "the old log still has the directory");
    drop(append);
    later.release();
    at_once("the new topic", bench.partitions.opened(bench.image.index(), &["t"])).await;
    assert_eq!(bench.partition().log_end(), Offset::ZERO);
}

#[tokio::test(start_paused = true)]
async fn the_deletion_of_a_topic_waits_only_for_its_own_syncs() {
    let mut bench = bench(&[], &[]).await;
    let [slow, together, later] = [8, 9, 10].map(|number| TopicId::new(uuid::Uuid::from_u128(number)));
    bench.create(slow, "slow", 2, &[]);
    bench.create(together, "together", 1, &[]);
    bench.create(later, "later", 1, &[]);
    bench.follow().await;
    let first = bench.partitions.get(TopicPartition { topic: slow, partition: PartitionId::new(0) }).unwrap();
    // A sync that does not return holds this guard.
    let sync = first.inner().flusher.files().await;
    for (topics, awaited) in [(vec![slow, together], together), (vec![later], later)] {
        bench.apply(Command::DeleteTopics { topics });
        bench.partitions.apply(&Arc::new(bench.image.clone())).await;
        at_once("another deletion", bench.partitions.topics_in_line_with(bench.image.index(), &[awaited].into())).await;
    }
    let renamed = || bench.disk.list("/data".as_ref()).unwrap().iter().filter(|it| it.ends_with("-delete")).count();
    let (index, slow) = (bench.image.index(), [slow].into());
    assert!(
        tokio::time::timeout(Duration::from_secs(1), bench.partitions.topics_in_line_with(index, &slow)).await.is_err()
    );
    assert_eq!(renamed(), 3, "only the first partition of the slow topic remains");
    assert_eq!(at_once("the list of slow topics", bench.partitions.topics_behind(index)).await, slow);
    drop(sync);
    at_once("the slow deletion", bench.partitions.topics_in_line_with(index, &slow)).await;
    assert_eq!(renamed(), 4);
    assert!(bench.partitions.topics_behind(index).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_change_does_not_wait_for_a_locked_log_and_holds_for_the_next_batch() {
    let mut bench = bench(&[], &[]).await;
    let (later, partition) = (with_later(&mut bench).await, bench.partition());
    later.closed.store(true, Relaxed);
    bench.apply(config(bench.topic, "max.message.bytes", "100"));
    let image = Arc::new(bench.image.clone());
    let writer = partition.inner().lock();
    futures::FutureExt::now_or_never(bench.partitions.apply(&image)).unwrap();
    drop(writer);
    at_once("a fetcher", bench.partitions.nearly_in_line_with(image.index())).await;
    assert!(tokio::time::timeout(DAY, bench.partitions.in_line_with(image.index())).await.is_err());
    let refused = partition.append(batch(&[&"x".repeat(200)], None), Origin::Client).await;
    assert!(matches!(refused, Err(AppendError::TooLarge { .. })), "{refused:?}");
    later.release();
    at_once("the change", bench.partitions.in_line_with(image.index())).await;
}

#[tokio::test(start_paused = true)]
async fn a_locked_log_delays_only_its_own_deletion_of_records() {
    let mut bench = bench(&[], &[]).await;
    let topic = TopicId::new(uuid::Uuid::from_u128(8));
    bench.create(topic, "other", 1, &[]);
    let (later, slow) = (with_later(&mut bench).await, bench.partition());
    let sound = bench.partitions.get(TopicPartition { topic, partition: PartitionId::new(0) }).unwrap();
    for partition in [&slow, &sound] {
        partition.append(batch(&["a", "b"], None), Origin::Client).await.unwrap();
    }
    let ((has_locked, locked), (unblock, unblocked)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel::<()>());
    let inner = Arc::clone(slow.inner());
    let blocked_write = std::thread::spawn(move || {
        let _writer = inner.lock();
        has_locked.send(()).unwrap();
        // With this limit, a deletion that blocks the thread of the test fails it instead of hanging.
        _ = unblocked.recv_timeout(Duration::from_secs(60));
    });
    locked.recv().unwrap();

    later.closed.store(true, Relaxed);
    let mut both = Box::pin(bench.partitions.delete_records(vec![(slow.clone(), 1), (sound.clone(), 1)]));
    assert!(tokio::time::timeout(DAY, &mut both).await.is_err());
    let Job(checkpoint) = later.jobs.lock().unwrap().remove(0);
    checkpoint();
    assert!(tokio::time::timeout(DAY, &mut both).await.is_err());
    assert_eq!((slow.log_start().get(), sound.log_start().get()), (0, 1));
    later.closed.store(false, Relaxed);
    let next = at_once("the next deletion", bench.partitions.delete_records(vec![(sound, 2)])).await;
    assert!(next.iter().all(Result::is_ok), "{next:?}");

    drop(unblock);
    blocked_write.join().unwrap();
    later.release();
    let starts = at_once("the slow deletion", both).await;
    assert_eq!(Vec::from_iter(starts.into_iter().map(|start| start.unwrap().get())), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_search_by_timestamp_that_waits_for_the_disk_delays_no_heavy_work() {
    let mut bench = bench(&[], &[]).await;
    let (later, partition) = (with_later(&mut bench).await, bench.partition());
    bench.append("a").await;
    later.closed.store(true, Relaxed);
    // The runtime of the test has one worker, so one job takes all permits.
    let mut search = Box::pin(partition.find_offset(OffsetQuery::MaxTimestamp, partition.log_end()));
    assert!(tokio::time::timeout(DAY, &mut search).await.is_err());
    later.closed.store(false, Relaxed);
    assert_eq!(at_once("heavy work", bench.partitions.heavy().call(|| 7)).await, Some(7));
    later.release();
    assert!(at_once("the search", search).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn no_metadata_change_waits_until_the_log_of_another_topic_is_open() {
    let mut bench = bench(&[], &[]).await;
    let later = with_later(&mut bench).await;
    let apply = async |bench: &Bench, topic| {
        bench.partitions.apply(&Arc::new(bench.image.clone())).await;
        bench.partitions.opened(bench.image.index(), &[topic]).await;
    };
    let id = |number| TopicId::new(uuid::Uuid::from_u128(number));
    later.closed.store(true, std::sync::atomic::Ordering::Relaxed);
    bench.create(id(8), "slow", 2, &[]);
    assert!(tokio::time::timeout(Duration::from_secs(1), apply(&bench, "slow")).await.is_err());
    later.closed.store(false, std::sync::atomic::Ordering::Relaxed);
    bench.create(id(9), "another", 1, &[]);
    bench.apply(config(bench.topic, "retention.ms", "5000"));
    at_once("another topic", apply(&bench, "another")).await;
    assert!(bench.partitions.topic_named("another").unwrap().get(PartitionId::new(0)).is_some());
    assert_eq!(bench.partition().settings().retention, Some(Duration::from_secs(5)));

    // The topic is replaced by another one with the same name before its logs are open.
    bench.apply(Command::DeleteTopics { topics: vec![id(8)] });
    bench.create(id(10), "slow", 2, &[]);
    assert!(tokio::time::timeout(Duration::from_secs(1), apply(&bench, "slow")).await.is_err());
    let jobs = std::mem::take(&mut *later.jobs.lock().unwrap());
    jobs.into_iter().for_each(|Job(job)| job());
    at_once("the new topic", apply(&bench, "slow")).await;
    let topic = bench.partitions.topic_named("slow").unwrap();
    assert_eq!(topic.iter().map(|partition| partition.id().topic).collect::<Vec<_>>(), [id(10); 2]);
    let mut names = bench.disk.list("/data".as_ref()).unwrap();
    names.retain(|name| name.starts_with("slow"));
    let deleted = names.iter().filter(|name| name.ends_with("-delete")).count();
    assert_eq!((deleted, names.len()), (2, 4), "{names:?}");
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_created_again_does_not_wait_for_the_batch_that_opens_its_old_logs() {
    let mut bench = bench(&[], &[]).await;
    let later = with_later(&mut bench).await;
    let run_first_job = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let Job(job) = later.jobs.lock().unwrap().remove(0);
        job();
    };
    let id = |number| TopicId::new(uuid::Uuid::from_u128(number));
    later.closed.store(true, Relaxed);
    bench.create(id(8), "again", 1, &[]);
    bench.create(id(9), "other", 1, &[]);
    bench.partitions.apply(&Arc::new(bench.image.clone())).await;
    // It chooses the directories. Two jobs then open the logs, and the second one never ends.
    run_first_job().await;
    bench.apply(Command::DeleteTopics { topics: vec![id(8)] });
    bench.create(id(10), "again", 1, &[]);
    bench.partitions.apply(&Arc::new(bench.image.clone())).await;
    run_first_job().await;
    later.closed.store(false, Relaxed);
    at_once("the new topic", bench.partitions.opened(bench.image.index(), &["again"])).await;
    assert!(bench.partitions.get(TopicPartition { topic: id(10), partition: PartitionId::new(0) }).is_some());
    assert_eq!(later.jobs.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn no_append_waits_while_retention_syncs_renames_and_removes_files() {
    // The first config leaves the last segment, the second one none.
    for config in [("retention.bytes", "1"), ("retention.ms", "1")] {
        let bench = bench(&[], &[config, ("segment.bytes", "1048576"), ("file.delete.delay.ms", "0")]).await;
        for _ in 0..200 {
            bench.append(&"x".repeat(10_000)).await;
        }
        let partition = bench.partition();
        let slow = Arc::<Mutex<Vec<(&str, bool)>>>::default();
        let (seen, inner) = (Arc::clone(&slow), Arc::clone(partition.inner()));
        bench.disk.set_hook(move |operation| {
            // A snapshot is written under the lock, as by each append that begins a segment.
            let is_snapshot = operation.path.extension().is_some_and(|extension| extension == "tmp");
            if matches!(operation.what, "sync" | "sync dir" | "rename" | "remove") && !is_snapshot {
                seen.lock().unwrap().push((operation.what, inner.is_locked()));
            }
            Verdict::Proceed
        });
        partition.apply_retention().await;
        bench.disk.clear_hook();
        let slow = std::mem::take(&mut *slow.lock().unwrap());
        assert!(slow.iter().all(|(_, is_locked)| !is_locked), "{config:?}: {slow:?}");
        for what in ["sync dir", "rename", "remove"] {
            assert!(slow.iter().any(|(operation, _)| *operation == what), "{config:?}: no {what} in {slow:?}");
        }
        assert!(partition.log_start() > Offset::ZERO);
    }
}

#[tokio::test]
async fn no_append_waits_for_the_write_of_a_periodic_snapshot() {
    let mut bench = bench(&[], &[UNSYNCED]).await;
    let later = with_later(&mut bench).await;
    let disk = bench.disk.clone();
    let has_snapshot = || disk.list("/data/t-0".as_ref()).unwrap().iter().any(|name| name.ends_with(".snapshot"));
    later.closed.store(true, Relaxed);
    for _ in 0..5000 {
        bench.partition().append(batch(&["a"], None), Origin::Client).now().unwrap().unwrap();
    }
    assert!(!has_snapshot());
    later.release();
    assert!(has_snapshot());
}

#[tokio::test(start_paused = true)]
async fn a_directory_is_not_writable_while_a_sync_or_a_write_does_not_return() {
    let mut bench = bench(&[], &[("flush.messages", "1")]).await;
    let later = with_later(&mut bench).await;
    let (partition, mut detector) = (bench.partition(), StallDetector::new(bench.partitions.clone()));
    assert_eq!(detector.interval(), Duration::from_secs(1));
    let mut sample = |count| Vec::from_iter((0..count).flat_map(|_| detector.sample()));
    let is_writable = async || bench.partitions.directories().await[0].is_writable();

    later.closed.store(true, Relaxed);
    let append = partition.append(batch(&["a"], None), Origin::Client);
    later.closed.store(false, Relaxed);
    assert_eq!((sample(30), is_writable().await), (vec![], true));
    assert_eq!((sample(1), is_writable().await), (vec![("/data".into(), StalledOperation::Sync)], false));
    std::mem::take(&mut *later.jobs.lock().unwrap()).into_iter().for_each(|Job(job)| job());
    append.await.unwrap();
    assert_eq!((sample(1), is_writable().await), (vec![], true));

    // A busy log can be locked in every sample, but it grows.
    for _ in 0..40 {
        bench.append("a").await;
        let _writer = partition.inner().lock();
        assert_eq!(sample(1), []);
    }
    let _writer = partition.inner().lock();
    assert_eq!(sample(30), [("/data".into(), StalledOperation::Write)]);
}
