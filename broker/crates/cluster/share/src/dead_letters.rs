//! Writes the records that a share group has given up to its dead-letter topic (KIP-1191).
//!
//! A record waits until its dead letter is committed, so after a failover it can get a second one.
//!
//! A queue whose configs name no topic gets its default one with its first dead letter. The name is then stored, because
//! redrives and the lists of copies and readers find dead letters by that config.

use crate::QueueContext;
use crate::read::Collected;
use crate::task::Task;
use millrace_access::queues::{self, of_dead_letters};
use millrace_access::{Caller, rights};
use millrace_client::{Acks, Client, PartitionRef};
use millrace_cluster::ClusterHandle;
use millrace_config::kafka_keys::{
    BrokerKeys, DEAD_LETTER_TOPIC, DeadLetterSettings, KeyError, TopicSettings, declared_topics, is_queue,
};
use millrace_dead_letter_format::queue::{Cause, Encoder};
use millrace_dead_letter_format::times::Timestamps;
use millrace_dead_letter_format::topic::missing_configs;
use millrace_metadata::{
    Command, ConfigOf, MetadataVersion, NewTopic, Placement, QueueChange, Relation, Topic, default_dead_letter_topic,
};
use millrace_model::{Batch, IntoOrdered as _, Offset, PartitionId, Random, TopicId, lock};
use millrace_problems::Code;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The config with which a topic accepts dead letters.
const ENABLED: &str = "errors.deadletterqueue.group.enable";
/// The config with the size of a topic's largest batch.
const MAX_BYTES: &str = "max.message.bytes";

/// The most dead letters in one batch.
const AT_ONCE: i64 = 256;
/// The pause before dead letters that have failed are tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// Records that are given up, with the number of their deliveries.
type Dying = Vec<(Range<Offset>, i16, Cause)>;

/// Why dead letters cannot be written.
#[derive(Debug)]
pub struct Obstacle {
    /// What is wrong.
    pub cause: String,
    /// What a person can do.
    pub next_step: String,
    /// True if other records may have more luck.
    is_of_records: bool,
}

fn obstacle(cause: impl Into<String>, next_step: impl Into<String>) -> Obstacle {
    Obstacle { cause: cause.into(), next_step: next_step.into(), is_of_records: false }
}

fn passing(cause: impl ToString) -> Obstacle {
    obstacle(
        cause.to_string(),
        "if this continues, fix the other listed problems of the group's topic and of its dead-letter topic",
    )
}

/// Writes dead letters whenever there are some.
pub(crate) async fn write(task: &Task) -> Infallible {
    let (queue, problem) = (&task.queue, task.slot(Code::LettersWaiting));
    loop {
        queue.signals.dead_letters.notified().await;
        match write_all(task).await {
            None => problem.clear(),
            Some(Obstacle { cause, next_step, .. }) => {
                let records = queue.look(|deliveries| deliveries.counts().dying).unwrap_or(0);
                problem.report(
                    format!("{records} records are waiting to be written to the dead-letter topic: {cause}"),
                    next_step,
                );
                tokio::time::sleep(PAUSE).await;
                queue.signals.dead_letters.notify_one();
            }
        }
    }
}

/// Tries the dead letter of each record once. Returns the last obstacle.
async fn write_all(task: &Task) -> Option<Obstacle> {
    let (mut from, mut most, mut last) = (Offset::ZERO, AT_ONCE, None);
    loop {
        let (dying, settings) = task.queue.look(|it| (it.next_dying(from, most), it.settings.dead_letters.clone()))?;
        let Some(first) = dying.first().map(|(offsets, ..)| offsets.start) else { return last };
        let outcome = match &settings {
            Some(settings) => write_some(task, settings, &dying).await,
            // The group no longer has a topic for them.
            None => Ok(Offset::new(i64::MAX)),
        };
        match outcome {
            Ok(end) => {
                let written =
                    dying.iter().map(|(offsets, ..)| offsets.start..offsets.end.min(end)).filter(|it| !it.is_empty());
                task.queue.update(|deliveries, _| written.for_each(|offsets| deliveries.mark_dead_lettered(&offsets)));
                (from, most) = (first.next(), AT_ONCE.min(2 * most));
            }
            Err(obstacle) if !obstacle.is_of_records => return Some(obstacle),
            Err(_) if most > 1 => most = 1,
            // Each dead letter that is passed over needs an entry.
            Err(obstacle) if task.queue.look(|it| it.is_full())? => return Some(obstacle),
            Err(obstacle) => (from, last) = (first.next(), Some(obstacle)),
        }
    }
}

/// Writes the dead letters of the first records. Returns the offset after these.
async fn write_some(task: &Task, settings: &DeadLetterSettings, dying: &Dying) -> Result<Offset, Obstacle> {
    let (context, queue) = (task.queues.context(), &task.queue);
    store_default_topic(task, settings).await?;
    let (topic, rules) = destination(task, settings).await?;
    report_topic(task).await?;
    let is_view = queue.key.at.topic != queue.source.id().topic;
    let (reader, is_member) = reader_of(task);
    // The view has not yet run for the records that were given up for a time, and may leave them out.
    let is_unseen =
        |count: i16, cause: Cause| is_view && count == 0 && matches!(cause, Cause::Expired | Cause::InvalidTime);
    let is_wanted = |count: i16, cause: Cause| settings.copies_record || is_unseen(count, cause);
    let wanted = dying.iter().filter(|it| is_wanted(it.1, it.2)).map(|(offsets, ..)| offsets.clone()).collect();
    let most_bytes = rules.max_message_bytes as usize / 2 + 1;
    let collected = Collected::read(context, queue, &reader, wanted, most_bytes, None).await;
    let is_personal = collected.is_personal == Some(true);
    authorize(task, settings, is_personal.then_some(&reader))?;
    let log_start = queue.source.log_start();
    let is_read = |offset: &Offset| {
        *offset < log_start || collected.present.contains(offset) || collected.absent.contains(offset)
    };
    let each = dying.iter().flat_map(|(offsets, count, cause)| {
        (offsets.start.get()..offsets.end.get()).map(|it| (Offset::new(it), *count, *cause))
    });
    // The stored state does not have this cause, so it is lost in a failover.
    let cause_of = |offset: &Offset, cause| if collected.faulty.contains(offset) { Cause::ViewFault } else { cause };
    let read = each.take_while(|(offset, count, cause)| !is_wanted(*count, *cause) || is_read(offset));
    let (hidden, dying): (Vec<_>, Vec<_>) = read
        .map(|(offset, count, cause)| (offset, count, cause_of(&offset, cause)))
        .partition(|(offset, count, cause)| {
            let is_left_out = collected.absent.contains(offset) && !collected.compacted.contains(offset);
            // A consumer may get what such plugins hide from the owner.
            (is_member || !is_personal) && is_unseen(*count, *cause) && is_left_out
        });
    queue.update(|deliveries, _| hidden.iter().for_each(|(offset, ..)| deliveries.discard_hidden(*offset)));
    let Some(&(last, ..)) = dying.last() else {
        let end = hidden.last().map(|(offset, ..)| offset.next());
        return end.ok_or_else(|| passing(collected.error.map(|it| it.to_string()).unwrap_or_default()));
    };

    let timestamps = Timestamps::of(&rules, context.node.clock.now());
    let origin = [
        task.topic.clone(),
        queue.key.at.partition.to_string(),
        queue.key.group.to_string(),
        queue.key.at.topic.to_string(),
    ];
    let encoder = Encoder { origin, timestamps, copies_record: settings.copies_record, is_view };
    let batches = if settings.copies_record { collected.batches } else { Vec::new() };
    let batch = context.node.partitions.heavy().call(move || encoder.encode(&dying, &batches)).await;
    let (batch, last) = batch.flatten().ok_or_else(|| Obstacle {
        is_of_records: true,
        ..passing(format!("the record at offset {last} cannot be turned into a dead letter"))
    })?;
    let client = task.queues.client().ok_or_else(|| passing("the node is not ready"))?;
    pay(task, batch.bytes().len())?;
    append(&client, &context.node.cluster, &topic, queue.key.at.partition, &batch, last).await?;
    Ok(last.next())
}

/// Counts dead letters towards the quota of their owner. Fails while that has a debt that lasts until the next attempt.
fn pay(task: &Task, bytes: usize) -> Result<(), Obstacle> {
    let QueueContext { node, quotas, .. } = task.queues.context();
    let image = node.cluster.image();
    let Some(owner) = image.queue_owner(&task.queue.key.group) else { return Ok(()) };
    let Some(limit) = quotas.of_owner(image.security(), &owner.into()) else { return Ok(()) };
    let now = Duration::from_nanos(node.clock.monotonic_ns());
    quotas.reserve(&limit, bytes as f64, PAUSE, now).map(drop).map_err(|_| {
        let cause = format!("the producer_byte_rate of their owner {} slows them down", owner.principal.escape_debug());
        obstacle(cause, "wait, or raise the quota; `millrace quota list` shows the quotas")
    })
}

/// Returns the caller for whom the plugins of a view run, and true if that is a member. Until the queue has had one, it is
/// the owner of the dead letters, or else the node.
fn reader_of(task: &Task) -> (Caller, bool) {
    if let Some(member) = lock(&task.queue.state).reader.caller() {
        return (member, true);
    }
    let node = &task.queues.context().node;
    let image = node.cluster.image();
    (image.queue_owner(&task.queue.key.group).map_or(Caller::Node(node.node), Caller::from), false)
}

/// Fails unless the owner of the group's dead letters may copy the records there. `reader` is the caller for whom a
/// view has chosen them.
fn authorize(task: &Task, settings: &DeadLetterSettings, reader: Option<&Caller>) -> Result<(), Obstacle> {
    let QueueContext { node, authorizer, .. } = task.queues.context();
    let image = node.cluster.image();
    // The queue learns of new configs a moment after the metadata has their owner.
    if image.group_config(&task.queue.key.group).and_then(queues::dead_letter_settings)
        != Some((settings.topic.trim(), settings.copies_record))
    {
        return Err(passing("the configs of the group have just changed"));
    }
    let Some(owner) = image.queue_owner(&task.queue.key.group) else { return Ok(()) };
    let is_of_other = reader.is_some_and(|it| it.as_consumer().is_none_or(|it| it.principal != owner.principal));
    let topic = if is_of_other { rights::input(&image, &task.topic) } else { &task.topic };
    let needed = of_dead_letters(&settings.topic, settings.copies_record.then_some(topic));
    authorizer.require(&image, &owner.into(), &needed).map_err(|denied| {
        let next_step = "grant the missing right, and the dead letters are then written automatically. \
            Alternatively, set another `dead-letter-topic` in the queue's [[queue]] table and apply the topic file, \
            which makes you the owner of the queue";
        obstacle(format!("the owner {denied}"), next_step)
    })
}

/// Stores the name of the default dead-letter topic, if the group has none in its configs.
async fn store_default_topic(task: &Task, settings: &DeadLetterSettings) -> Result<(), Obstacle> {
    let QueueContext { node, authorizer, .. } = task.queues.context();
    let group = &*task.queue.key.group;
    let image = node.cluster.image();
    let configs =
        image.group_config(group).filter(|configs| is_queue(configs) && !configs.contains_key(DEAD_LETTER_TOPIC));
    let Some(configs) = configs.filter(|_| settings.topic == default_dead_letter_topic(group)) else { return Ok(()) };
    if authorizer.is_on() && image.version() < MetadataVersion::V14 {
        return Err(obstacle(
            format!("a node of metadata version 13 could show {} to users who may not read the jobs", settings.topic),
            "raise the metadata version to 14, or set `dead-letter-topic` in the queue's [[queue]] table",
        ));
    }
    let set = BTreeMap::from([(DEAD_LETTER_TOPIC.to_owned(), Some(settings.topic.clone()))]);
    let command = Command::All(vec![
        Command::ExpectConfig { of: ConfigOf::Group(group.to_owned()), configs: configs.clone() },
        Command::SetGroupConfig { group: group.to_owned(), set, replace: false },
    ]);
    let Err(error) = node.cluster.propose(command).await else { return Ok(()) };
    // The queue of another partition may have been quicker.
    let is_stored =
        node.cluster.image().group_config(group).is_some_and(|configs| configs.contains_key(DEAD_LETTER_TOPIC));
    if is_stored { Ok(()) } else { Err(passing(error)) }
}

/// Notes in the metadata that the group has dead letters of this topic. A redrive does not take that from the dead
/// letters.
async fn report_topic(task: &Task) -> Result<(), Obstacle> {
    let (cluster, group) = (&task.queues.context().node.cluster, task.queue.key.group.to_string());
    let image = cluster.image();
    let is_known = image.linked(&Relation::GivenUpByQueue(group.clone())).contains(&task.topic);
    if is_known {
        return Ok(());
    }
    let change = QueueChange::GiveUp(task.topic.clone());
    cluster.propose(Command::Queue { group, change }).await.map(drop).map_err(passing)
}

async fn append(
    client: &Client,
    cluster: &ClusterHandle,
    topic: &Topic,
    source: PartitionId,
    batch: &Batch,
    last: Offset,
) -> Result<(), Obstacle> {
    let index = source.get().checked_rem(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)).unwrap_or(0);
    match client.append(&PartitionRef::of(topic, PartitionId::new(index)), batch, Acks::ALL).await {
        Ok(_) => Ok(()),
        Err(error) if error.response().is_some_and(|response| response.is_of_records()) => Err(Obstacle {
            cause: format!("the topic {} rejects the dead letter for offset {last}: {error}", topic.name),
            next_step: format!(
                "change the configs or the plugins of {} so that it accepts the \
                 record, for example by raising max.message.bytes",
                topic.name
            ),
            is_of_records: true,
        }),
        Err(error) => {
            let cause = format!("the topic {} cannot be written: {error}", topic.name);
            // A leader that gives a reason names its disk if that is full.
            let has_reason = error.response().is_some_and(|response| response.message.is_some());
            Err(passing(if has_reason { cause } else { cluster.disks().explain(&cause).to_string() }))
        }
    }
}

/// Checks that the dead letters of a topic may go to a dead-letter topic, which is given if it exists.
///
/// A group may have no owner, and the node then writes with its own rights. So that topic must agree.
///
/// # Errors
/// Fails with what has to change.
pub fn check(settings: &DeadLetterSettings, source: &str, topic: Option<&Topic>) -> Result<(), Obstacle> {
    let DeadLetterSettings { topic: name, prefix, .. } = settings;
    let accepts =
        |topic: &Topic| topic.config.get(ENABLED).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    if !name.starts_with(prefix) {
        let next_step = format!(
            "name the topic {prefix}{name:.200}, or change the broker's errors.deadletterqueue.topic.name.prefix"
        );
        Err(obstacle(format!("the name of a dead-letter topic must begin with {prefix:?}"), next_step))
    } else if name.starts_with("__") || name == source {
        Err(obstacle(
            format!(
                "{name:.250} cannot be the dead-letter topic, because it is an \
                 internal topic or the topic that the group reads"
            ),
            "configure another dead-letter topic",
        ))
    } else if topic.is_some_and(|topic| !accepts(topic)) {
        Err(obstacle(
            format!("the topic {name} does not accept dead letters"),
            format!("set the config {ENABLED}=true on that topic"),
        ))
    } else {
        Ok(())
    }
}

/// Returns a dead-letter topic that keeps dead letters as long and as safely as these topics keep records, and that
/// takes the largest of them.
///
/// # Errors
/// Fails if one of the topics has invalid configs.
pub fn new_topic(
    name: &str,
    sources: &[&Topic],
    broker: &BrokerKeys,
    random: &dyn Random,
) -> Result<NewTopic, KeyError> {
    let own = [(ENABLED, "true".to_owned()), (MAX_BYTES, largest_letter(sources, broker).to_string())];
    let mut config = missing_configs(&BTreeMap::new(), sources, broker)?;
    config.extend(own.map(|(key, value)| (key.to_owned(), value)));
    let factor = i16::try_from(sources.iter().map(|it| it.replication_factor()).max().unwrap_or(1)).unwrap_or(1);
    Ok(NewTopic {
        id: TopicId::random(random),
        name: name.to_owned(),
        placement: Placement::Spread { partitions: 1, factor, seed: random.u64() },
        config,
        attachments: Vec::new(),
    })
}

/// Returns the size of the largest batch of these topics, with room for the headers of a dead letter.
fn largest_letter(sources: &[&Topic], broker: &BrokerKeys) -> i64 {
    let limits = sources.iter().filter_map(|source| Some(TopicSettings::of(source, broker).ok()?.max_message_bytes));
    (limits.max().map_or(1 << 20, i64::from) + (64 << 10)).min(i32::MAX.into())
}

/// Lets a default dead-letter topic follow a source that has got larger records or stronger configs since. Apart from the
/// size, a config that is set stays, because somebody may have chosen it.
async fn follow_source(task: &Task, topic: &Topic, source: &Topic, broker: &BrokerKeys) -> Result<(), Obstacle> {
    let mut set = missing_configs(&topic.config, &[source], broker).map_err(passing)?;
    set.retain(|key, _| !topic.config.contains_key(key));
    let needed = largest_letter(&[source], broker);
    if i64::from(TopicSettings::of(topic, broker).map_err(passing)?.max_message_bytes) < needed {
        set.insert(MAX_BYTES.to_owned(), needed.to_string());
    }
    if set.is_empty() {
        return Ok(());
    }
    let set = set.into_iter().map(|(key, value)| (key, Some(value))).into_map();
    let command = Command::All(vec![
        Command::ExpectConfig { of: ConfigOf::Topic(topic.id), configs: topic.config.clone() },
        Command::SetTopicConfig { topic: topic.id, set, replace: false },
    ]);
    // The next dead letter tries again, and this one may not need the change.
    if let Err(error) = task.queues.context().node.cluster.propose(command).await {
        tracing::debug!(topic = ?topic.name, %error, "a dead-letter topic keeps its configs for now");
    }
    Ok(())
}

/// Returns the dead-letter topic with its settings, and creates it if that is allowed.
async fn destination(task: &Task, settings: &DeadLetterSettings) -> Result<(Arc<Topic>, TopicSettings), Obstacle> {
    let (node, name) = (&task.queues.context().node, &settings.topic);
    node.cluster.check_unreserved(name).map_err(passing)?;
    let image = node.cluster.image();
    let (broker, existing) = (task.queues.broker_keys(&image), image.topic(name));
    check(settings, &task.topic, existing.map(|topic| &**topic))?;
    let source = image.topic_by_id(task.queue.source.id().topic);
    let group = &*task.queue.key.group;
    let is_default = *name == default_dead_letter_topic(group) && image.queue_owner(group).is_none();
    if let Some((topic, source)) = existing.zip(source).filter(|_| is_default) {
        follow_source(task, topic, source, &broker).await?;
    }
    if let Some(source) = source.filter(|_| settings.creates_topic && existing.is_none()) {
        let declared = image.group_config(group).into_iter().flat_map(declared_topics);
        let declared = declared.filter_map(|name| image.topic(name)).map(|topic| image.source(topic));
        let sources = Vec::from_iter(declared.chain([&**source]));
        let topics = vec![new_topic(name, &sources, &broker, &*node.random).map_err(passing)?];
        // `All` fails with the error of a topic. The queue of another partition may have been quicker.
        if let Err(error) = node.cluster.propose(Command::All(vec![Command::CreateTopics { topics }])).await
            && node.cluster.image().topic(name).is_none()
        {
            return Err(passing(format!("the topic {name:.250} cannot be created: {error}")));
        }
        node.partitions.opened(node.cluster.image().index(), &[name]).await;
    }
    let missing = || {
        obstacle(
            format!("the topic {name:.250} does not exist"),
            format!("create that topic with the config {ENABLED}=true"),
        )
    };
    let topic = node.cluster.image().topic(name).cloned().ok_or_else(missing)?;
    check(settings, &task.topic, Some(&topic))?;
    let rules = TopicSettings::of(&topic, &broker).map_err(passing)?;
    Ok((topic, rules))
}
