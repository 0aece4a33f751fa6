//! Keeps the queues that topic files and first workers have declared running, also without consumers.
//!
//! So their records are counted from the start, their dead letters are written, and producers learn of invalid delivery
//! times. A group names such topics in its configs `millrace.topics` and `millrace.worker.topics`.

use crate::task::longer;
use crate::{Queues, StateKey};
use futures::future::BoxFuture;
use millrace_client::{ClientError, CoordinatorKind, check_with, group_id, text, topic_name};
use millrace_cluster::ProposeError;
use millrace_config::kafka_keys::{WORKER_TOPICS, declared_topics};
use millrace_metadata::{Command, Feature, Image, Topic};
use millrace_model::{ProblemSubject, lock};
use millrace_problems::{Code, Slot};
use millrace_protocol::messages::ShareGroupHeartbeatRequest;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time between two looks at queues that run. Those that nobody looks at end after a longer time.
const INTERVAL: Duration = Duration::from_secs(5);

fn declared(image: &Image) -> impl Iterator<Item = (&String, &Arc<Topic>)> {
    let groups = image.group_configs().filter(|_| image.level(Feature::Share) > 0);
    groups.flat_map(move |(group, configs)| {
        declared_topics(configs).filter_map(move |name| Some((group, image.topic(name)?)))
    })
}

impl Queues {
    /// Ends what workers have declared of a group that was deleted, and with that its hold on the retention.
    ///
    /// # Errors
    /// Fails if the metadata cannot be changed. The queue then creates its group again.
    pub fn end_queue_of_workers<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<(), ProposeError>> {
        Box::pin(async move {
            let cluster = &self.context().node.cluster;
            if cluster.image().group_config(group).is_none_or(|configs| !configs.contains_key(WORKER_TOPICS)) {
                return Ok(());
            }
            let set = BTreeMap::from([(WORKER_TOPICS.to_owned(), None)]);
            cluster.propose(Command::SetGroupConfig { group: group.to_owned(), set, replace: false }).await.map(drop)
        })
    }

    /// Returns true if a queue that is starting was declared before its topic had any record.
    pub(crate) fn is_as_old_as_its_topic(&self, key: &StateKey) -> bool {
        lock(&self.0.new_queues).contains(&(key.group.to_string(), key.at.topic))
    }

    fn note_new_queues(&self, before: &Image, image: &Image) {
        let new = declared(image).filter(|(_, topic)| before.topic_by_id(image.source(topic).id).is_none());
        lock(&self.0.new_queues).extend(new.map(|(group, topic)| (group.clone(), topic.id)));
    }
}

pub(crate) async fn keep_running(queues: Queues) {
    let cluster = queues.context().node.cluster.clone();
    let (mut images, mut pause, mut problems) =
        (cluster.watch(), Duration::ZERO, BTreeMap::<ProblemSubject, Slot>::new());
    let mut known = Arc::clone(&images.borrow());
    loop {
        let (image, mut all_run, mut before) =
            (Arc::clone(&images.borrow_and_update()), true, std::mem::take(&mut problems));
        queues.note_new_queues(&known, &image);
        known = Arc::clone(&image);
        for (group, topic) in declared(&image) {
            let (runs, lacks_state) = open(&queues, &image, group, topic);
            all_run &= runs;
            if lacks_state
                && let Err(error) = join_and_leave(&queues, group, &topic.name).await
                && !error.is_of_failover()
            {
                let subject = ProblemSubject::queue(group, &topic.name, None);
                let slot = before
                    .remove(&subject)
                    .unwrap_or_else(|| cluster.problems().slot(Code::QueueStalled, subject.clone()));
                slot.report(
                    format!("the share group cannot start to read the topic: {error}"),
                    "if a consumer group or a streams group has the same name, delete that group or rename the queue",
                );
                problems.insert(subject, slot);
            }
        }
        drop(before);
        if all_run {
            lock(&queues.0.new_queues).clear();
        }
        // Partitions open a moment after the metadata has them.
        pause = if all_run { Duration::ZERO } else { longer(pause) };
        if !all_run {
            sleep(pause).await;
        } else if matches!(timeout(INTERVAL, images.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

/// Starts the queues of the partitions that this node leads. Returns whether all of them run, and whether one has no stored state.
fn open(queues: &Queues, image: &Image, group: &str, topic: &Topic) -> (bool, bool) {
    let (node, mut all_run, mut lacks_state) = (queues.context().node.node, true, false);
    for (index, _) in image.source(topic).numbered().filter(|(_, partition)| partition.leader == node) {
        let Ok(queue) = queues.open(&StateKey { group: group.into(), at: topic.at(index) }) else {
            all_run = false;
            continue;
        };
        let mut state = lock(&queue.state);
        state.used = queue.now().tick;
        (all_run, lacks_state) = (all_run && state.deliveries.is_some(), lacks_state || state.obstacle.is_some());
    }
    (all_run, lacks_state)
}

/// Makes the coordinator of a group create it, and the states of a topic's partitions.
async fn join_and_leave(queues: &Queues, group: &str, topic: &str) -> Result<(), ClientError> {
    let Some(client) = queues.client() else { return Ok(()) };
    let coordinator = client.coordinator(CoordinatorKind::Group, group).await?;
    let member = ShareGroupHeartbeatRequest::default()
        .with_group_id(group_id(group))
        .with_member_id(text(&format!("millrace-{}", queues.context().node.node)));
    for request in
        [member.clone().with_subscribed_topic_names(Some(vec![topic_name(topic)])), member.with_member_epoch(-1)]
    {
        let response = client.ask(coordinator, &request).await?;
        check_with("ShareGroupHeartbeat", response.error_code, response.error_message.as_ref())?;
    }
    Ok(())
}
