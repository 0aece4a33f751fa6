//! The stored records that a change deletes. The numbers are offsets, and so upper bounds.

use crate::impact::deletions::{DeletedOffsets, Deletion, deletes_history, hold, keeps_less, size_limit, stored};
use crate::impact::{Deletions, LIMIT};
use millrace_access::Operation;
use millrace_api::reports::ReportRequest;
use millrace_api::{Hazard, HazardKind};
use millrace_config::kafka_keys::{Derivation, TopicSettings, has_deadline_upstream, is_in_pipeline};
use millrace_config::units::{exact_bytes, exact_period};
use millrace_control::stats::count;
use millrace_metadata::{Change, HOLD_RETENTION, Image, Topic};
use millrace_model::{Message, message};
use std::collections::BTreeSet;
use tokio::time::{Instant, timeout_at};

/// Returns a hazard for each topic that has records, and keeps fewer of them after a change.
pub(super) async fn deleted(deletions: &Deletions<'_>, after: &Image) -> Vec<Hazard> {
    let mut hazards = Vec::new();
    let until = Instant::now() + LIMIT;
    for (topic, deletion) in deletions.deletions(after) {
        hazards.extend(match &deletion {
            _ if topic.view_of.is_some() => None,
            // The internal topics of a query go with its state.
            Deletion::Topic if topic.name.starts_with("__") => None,
            Deletion::Topic => of_all(deletions, topic, "is deleted").await,
            Deletion::Retention(_) | Deletion::History => of_configs(deletions, topic, after, until).await,
            Deletion::Hold(_) => of_hold(deletions, topic, &deletion, after, until).await,
        });
        // A file can write out a shorter retention, and leave out the queue that would hold it back.
        if let Deletion::Retention(settings) = deletion
            && !deletions.image.has_group_configs_of(after)
        {
            hazards.extend(of_hold(deletions, topic, &Deletion::Hold(settings), after, until).await);
        }
    }
    let is_consumed = |topic: &Topic| topic.followers().any(|(_, step)| step.deletes_processed);
    for new in after.topics().filter(|topic| is_consumed(topic) && !topic.name.starts_with("__")) {
        if let Some(old) = deletions.image.topic_by_id(new.id).filter(|old| !is_consumed(old)) {
            let change = "gets `keep = false`, so it deletes what its plugins have processed";
            hazards.extend(of_all(deletions, old, change).await);
        }
    }
    hazards
}

/// Returns a hazard for each topic that has records beyond its own retention, and loses the plugins because of which it
/// keeps them.
pub(super) async fn of_ended_pipelines(deletions: &Deletions<'_>, after: &Image) -> Vec<Hazard> {
    let before = deletions.image;
    let changes = super::changed_topics(before, after);
    let mut names = BTreeSet::new();
    for changed in changes.iter().filter_map(Change::before) {
        names.insert(&changed.name);
        names.extend(changed.followers().flat_map(|(step, _)| &step.outputs));
    }
    let keys = deletions.io.broker_keys(before);
    let until = Instant::now() + LIMIT;
    let mut hazards = Vec::new();
    for name in names {
        let Some((topic, planned)) = before.topic(name).zip(after.topic(name)) else { continue };
        let was_copy =
            Derivation::of(before, topic, &keys).is_some() && Derivation::of(after, planned, &keys).is_none();
        let leaves_pipeline = is_in_pipeline(before, topic) && !is_in_pipeline(after, planned);
        if !was_copy && !leaves_pipeline {
            continue;
        }
        let (Ok(old), Ok(new)) = (TopicSettings::of(topic, &keys), TopicSettings::of(planned, &keys)) else { continue };
        // Configs that keep less have a hazard of their own.
        let Some(age) = new.deleted_after_ms().filter(|_| !keeps_less(&old, &new)) else { continue };
        let change = if was_copy {
            message!("{name} no longer inherits the retention of its sources")
        } else if old.has_default_retention
            && !has_deadline_upstream(before, topic, &keys)
            && matches!(timeout_at(until, deletions.stats.has_change_events(before, topic)).await, Ok(Ok(Some(true))))
        {
            message!("{name} loses the last plugin for which it has kept its change events")
        } else {
            continue;
        };
        let logs = deletions.stats.logs(before, &[topic]).await;
        let Some(leaders) = deletions.leaders(topic, &logs) else { continue };
        let expired = total(&deletions.expired(topic, &new, &leaders, until).await);
        if expired > 0 && deletions.guard.may_topic(deletions.caller, Operation::Describe, name) {
            let text = message!(
                "{change}, and keeps records for {period}: up to {expired} of them are deleted at once; to keep them, \
                 give {name} a longer retention.ms",
                period = exact_period(age.unsigned_abs())
            );
            hazards.push(hazard(topic, new.has_default_retention, Some(expired), text));
        }
    }
    hazards
}

/// Returns the number of offsets in these topics, if all their leaders answer.
pub(super) async fn stored_in(deletions: &Deletions<'_>, topics: &[&Topic]) -> Option<u64> {
    let logs = deletions.stats.logs(deletions.image, topics).await;
    topics.iter().map(|topic| Some(total(&stored(&deletions.leaders(topic, &logs)?)))).sum()
}

/// Returns true if the leaders of these topics answer that they have never had a record.
pub(super) async fn are_unwritten(deletions: &Deletions<'_>, topics: &[&Topic]) -> bool {
    let logs = deletions.stats.logs(deletions.image, topics).await;
    let is_unwritten = |topic| deletions.leaders(topic, &logs).is_some_and(|all| all.iter().all(|log| log.end == 0));
    topics.iter().copied().all(is_unwritten)
}

fn total(offsets: &DeletedOffsets) -> u64 {
    offsets.values().map(|range| count(range.end - range.start)).sum()
}

fn hazard(topic: &Topic, omitted: bool, count: Option<u64>, text: Message) -> Hazard {
    Hazard { topic: topic.name.clone(), kind: HazardKind::Records, omitted, count, text }
}

const UNKNOWN: &str = "its records cannot be counted now, because a leader does not answer";

/// Returns the hazard of a change that can delete all records of a topic.
async fn of_all(deletions: &Deletions<'_>, topic: &Topic, change: &'static str) -> Option<Hazard> {
    let records = stored_in(deletions, &[topic]).await;
    let loss = match records {
        Some(0) => return None,
        Some(records) => message!("up to {records} records are lost"),
        None => UNKNOWN.into(),
    };
    Some(hazard(topic, false, records, message!("{} {change}: {loss}", topic.name, change = Message::from(change))))
}

async fn of_configs(deletions: &Deletions<'_>, topic: &Topic, after: &Image, until: Instant) -> Option<Hazard> {
    let keys = deletions.io.broker_keys(deletions.image);
    let planned = after.topic_by_id(topic.id)?;
    let old = TopicSettings::of(topic, &keys).ok()?;
    let new = TopicSettings::of(planned, &keys).ok()?;

    // The loss follows from an omission if the topic would keep more with the configs that it loses.
    let mut complete = Topic::clone(planned);
    complete.config = topic.config.clone();
    complete.config.extend(planned.config.clone());
    let omitted = TopicSettings::of(&complete, &keys)
        .ok()
        .is_none_or(|complete| keeps_less(&complete, &new) || deletes_history(&new) && !deletes_history(&complete));

    let change = message!("{} {}", topic.name, Message::join(changes(&old, &new), ", and "));
    let logs = deletions.stats.logs(deletions.image, &[topic]).await;
    let Some(leaders) = deletions.leaders(topic, &logs) else {
        return Some(hazard(topic, omitted, None, message!("{change}: {UNKNOWN}")));
    };
    let all = total(&stored(&leaders));
    let expired = total(&deletions.expired(topic, &new, &leaders, until).await);
    let loss = match expired {
        _ if all == 0 => return None,
        0 => message!("none of its {all} records is deleted at once, but they are deleted earlier"),
        _ => message!("up to {expired} of its {all} records are deleted at once"),
    };
    Some(hazard(topic, omitted, Some(expired), message!("{change}: {loss}")))
}

/// Says in which ways a topic keeps less.
fn changes(old: &TopicSettings, new: &TopicSettings) -> Vec<Message> {
    let mut changes = Vec::new();
    if let Some(age) = new.deleted_after_ms().filter(|age| old.deleted_after_ms().is_none_or(|old| *age < old)) {
        let before = old.deleted_after_ms().map_or_else(|| "for ever".to_owned(), |ms| exact_period(ms.unsigned_abs()));
        changes.push(message!(
            "keeps records for {} instead of {before}",
            exact_period(age.unsigned_abs()),
            before = Message::own(before)
        ));
    }
    if size_limit(new) < size_limit(old) {
        let size = |bytes: u64| match exact_bytes(bytes) {
            _ if bytes == u64::MAX => "any size".to_owned(),
            text if text.ends_with('B') => text,
            text => format!("{text}B"),
        };
        changes.push(message!(
            "keeps {} in each partition instead of {}",
            size(size_limit(new)),
            Message::own(size(size_limit(old)))
        ));
    }
    if new.compact && !old.compact {
        changes.push("is compacted, so it keeps only the last record of each key".into());
    } else if new.compact && new.min_compaction_lag < old.min_compaction_lag {
        changes.push("is compacted earlier, because of min.compaction.lag.ms".into());
    } else if new.compact && new.delete_retention < old.delete_retention {
        changes.push("deletes its tombstones earlier, because of delete.retention.ms".into());
    }
    if deletes_history(new) && !deletes_history(old) {
        changes.push("deletes its history in the bucket, which remote.log.copy.disable=true would keep".into());
    }
    changes
}

/// Returns the hazard for the unfinished jobs that only the hold of their queue keeps from the retention, now or later.
async fn of_hold(
    deletions: &Deletions<'_>,
    topic: &Topic,
    deletion: &Deletion,
    after: &Image,
    until: Instant,
) -> Option<Hazard> {
    let before = deletions.image;
    let readers = deletions.stats.readers_for_deletion(before, &[topic], ReportRequest::default()).await;
    let mut queues = readers.for_deletion(before, topic);
    queues.retain(|reader| deletion.concerns(reader, before, after));
    let logs = deletions.stats.logs(before, &[topic]).await;
    let mut losing = deletions.count(topic, deletion, queues.clone(), (&logs, after), until).await;
    losing.retain(|(_, jobs)| *jobs != Some(0));
    let is_at_once = !losing.is_empty();
    let has_retention = matches!(deletion, Deletion::Hold(settings) if deletes_records(settings));
    if !is_at_once && has_retention {
        queues.retain(|queue| hold(after, &queue.group, &queue.topic) == 0);
        losing = deletions.count(topic, &Deletion::Topic, queues, (&logs, after), until).await;
        losing.retain(|(_, jobs)| *jobs != Some(0));
    }
    if losing.is_empty() && readers.has_all {
        return None;
    }

    // The loss is written out if a file gives the hold another size.
    let is_written = |group: &str| {
        let [old, new] = [before, after].map(|image| image.group_config(group)?.get(HOLD_RETENTION));
        new.is_some() && new != old
    };
    let omitted = if losing.is_empty() {
        !after.group_configs().any(|(group, _)| is_written(group))
    } else {
        losing.iter().any(|(queue, _)| !is_written(&queue.group))
    };
    let jobs = losing.iter().map(|(_, jobs)| *jobs).sum::<Option<u64>>().filter(|_| readers.has_all);
    let loss = match jobs {
        Some(jobs) if is_at_once => message!("up to {jobs} unfinished jobs are deleted at once"),
        Some(jobs) => message!("up to {jobs} unfinished jobs are deleted when they reach it"),
        None => "its unfinished jobs cannot be counted now, because a broker does not answer".into(),
    };
    let text = message!("a queue no longer holds back the retention of {}: {loss}", topic.name);
    Some(hazard(topic, omitted, jobs.map(|jobs| if is_at_once { jobs } else { 0 }), text))
}

fn deletes_records(settings: &TopicSettings) -> bool {
    settings.deleted_after_ms().is_some() || size_limit(settings) < u64::MAX
}
