//! Puts the losses of readers into the metadata, and lists those that it has.
//!
//! A node proposes one command a second, or up to ten if readers wait for them. Without a
//! controller, and while the metadata is full of losses, the node lists its own from memory. A full metadata
//! still counts them, so that a crash does not hide them.

use millrace_cluster::ClusterHandle;
use millrace_metadata::{Command, FURTHER_LOSSES, Image, Loss, MOST_LOSSES, MetadataVersion};
use millrace_model::{Clock, IntoOrdered as _, ProblemSubject, Timestamp};
use millrace_problems::{Problem, UnstoredLoss, cause_of_loss};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The least time between two commands.
const PAUSE: Duration = Duration::from_millis(100);
/// The further time between them if nobody waits, because a reader can lose records all day.
const IDLE_PAUSE: Duration = Duration::from_millis(900);
/// The most subjects that an entry for further losses names.
const MAX_NAMED: usize = 10;

/// Returns the losses in an image as problems.
pub(super) fn stored(image: &Image, now: Timestamp) -> Vec<Problem> {
    let problem = |loss: &Loss| Problem {
        code: loss.code.clone(),
        subject: loss.about.as_ref().map_or_else(|| loss.subject.clone(), ToString::to_string),
        about: loss.about.clone(),
        since: loss.since,
        cause: cause_of_loss(&loss.cause, loss.earlier),
        summary: None,
        next_step: loss.next_step.clone(),
        own_words: None,
        nodes: Vec::new(),
    };
    image.losses(now.get()).map(problem).collect()
}

/// Stores the losses that this node notices, until it is dropped.
pub(super) async fn store_all(cluster: &ClusterHandle, clock: &dyn Clock) {
    let problems = cluster.problems();
    loop {
        let unstored = problems.unstored_losses().await;
        let (image, now) = (cluster.image(), clock.earliest());
        let known = keys(&image, now);
        let (mut batch, mut new): (Vec<_>, Vec<_>) = unstored.iter().partition(|loss| is_among(&known, loss));
        let room = MOST_LOSSES.saturating_sub(known.len());
        let mut further = new.split_off(room.min(new.len()));
        if image.version() < MetadataVersion::V14 {
            further.iter().for_each(|loss| problems.loss_refused(loss));
            further.clear();
        }
        further.retain(|loss| !loss.is_refused());
        batch.append(&mut new);
        if !batch.is_empty() || !further.is_empty() {
            store(cluster, &batch, &further, now).await;
        }
        sleep(PAUSE).await;
        let _ = timeout(IDLE_PAUSE, problems.loss_awaited()).await;
    }
}

/// Stores the losses of `batch`, and counts the `further` ones.
async fn store(cluster: &ClusterHandle, batch: &[&UnstoredLoss], further: &[&UnstoredLoss], now: Timestamp) {
    let losses = batch.iter().map(|loss| entry(loss, now)).chain(summaries(further, now)).collect();
    let is_applied = cluster.propose(Command::RecordLosses { now: now.get(), losses }).await.is_ok();
    // Another node can have used up the room.
    let image = cluster.image();
    let known = keys(&image, now);
    for loss in batch.iter().chain(further) {
        match (is_applied, is_among(&known, loss)) {
            (true, true) => cluster.problems().loss_stored(loss),
            (true, false) => cluster.problems().loss_refused(loss),
            (false, _) => cluster.problems().loss_not_stored(loss),
        }
    }
}

/// Returns the codes and the subjects of the losses in an image.
fn keys(image: &Image, now: Timestamp) -> BTreeSet<(&str, &str)> {
    image.losses(now.get()).map(|loss| (loss.code.as_str(), loss.subject.as_str())).into_set()
}

fn is_among(keys: &BTreeSet<(&str, &str)>, loss: &UnstoredLoss) -> bool {
    let subject = loss.subject.loss_key();
    keys.contains(&(loss.code.name(), subject.as_str()))
}

fn entry(loss: &UnstoredLoss, now: Timestamp) -> Loss {
    let (since, until) = loss.period(now);
    Loss {
        code: loss.code.name().to_owned(),
        subject: loss.subject.loss_key(),
        about: Some(loss.subject.clone()),
        since,
        until,
        records: loss.records,
        earlier: loss.earlier,
        cause: loss.cause.clone(),
        next_step: loss.next_step.clone(),
        counted: loss.counted.iter().map(|(at, end)| (Loss::key_of(*at), end.get())).into_map(),
    }
}

/// Returns one entry for each code of these losses.
fn summaries(losses: &[&UnstoredLoss], now: Timestamp) -> Vec<Loss> {
    let mut by_code = BTreeMap::<_, Vec<&UnstoredLoss>>::new();
    for loss in losses {
        by_code.entry(loss.code).or_default().push(loss);
    }
    let summary = |same: Vec<&UnstoredLoss>| {
        let named = Vec::from_iter(same.iter().take(MAX_NAMED).map(|loss| loss.subject.to_string())).join(", ");
        Some(Loss {
            subject: FURTHER_LOSSES.to_owned(),
            about: Some(ProblemSubject::other(FURTHER_LOSSES)),
            records: same.len() as u64,
            earlier: 0,
            cause: format!("the metadata has no room for the losses of {} subjects, such as {named}", same.len()),
            next_step: "read their own entries, which the nodes list until they restart".to_owned(),
            counted: BTreeMap::new(),
            ..entry(same.last()?, now)
        })
    };
    by_code.into_values().filter_map(summary).collect()
}
