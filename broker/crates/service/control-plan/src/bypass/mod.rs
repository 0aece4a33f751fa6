//! Refuses files with which records would get around a plugin that hides their fields.
//!
//! ```text
//! orders ─▶ mask ───────────────▶ out      the same records reach one topic on two routes, and one of them
//!    └────▶ filter ─▶ eu ─▶ copy ─▶┘        lacks the mask; a view and a dead-letter topic can be part of it
//! ```
//!
//! A plugin also counts as bypassed if its fault policy lets records pass, or stores them as they were before it.
//! A bypass that is in force keeps running, but each file on it is refused until it is closed. Other files can be applied.

mod exclusive;
mod protection;
mod query_step;
mod trace;

use crate::lineage::{Lineage, Link, LinkKind, Route, inline_steps};
use crate::{Desired, Plan};
use futures::future::BoxFuture;
use itertools::Itertools as _;
use millrace_config::{FileLocation, Problems};
use millrace_control::PluginStore;
use millrace_metadata::{Attachment, FaultPolicy, Image, Property, Stage, Topic, topic_of_file};
use millrace_model::{Message, message};
use protection::{Protection, Step};
use std::collections::BTreeSet;

/// A way around a plugin.
struct Bypass<'a> {
    /// The topics on it. A file of one of them can be its cause.
    topics: Vec<&'a str>,
    /// The plugin to change.
    culprit: Option<&'a Attachment>,
    reason: Message,
}

/// Checks the topics of some files as a plan leaves them. `image` is the metadata before it.
///
/// # Errors
/// Fails with a problem for each bypass in which one of the files would take part.
pub fn check_bypasses<'a>(
    store: &'a dyn PluginStore,
    desired: &'a [Desired],
    image: &'a Image,
    plan: &'a Plan,
) -> BoxFuture<'a, Result<(), Problems>> {
    Box::pin(async move {
        if desired.is_empty() {
            return Ok(());
        }
        let planned = plan.applied_to(image);
        let files = BTreeSet::from_iter(desired.iter().map(|topic| topic_of_file(&topic.file.name.value)));
        let found = Search { store, image: &planned, files: &files }.all().await;
        let problem = |bypass: &Bypass<'_>| Some(place_of(bypass, desired)?.problem(&bypass.reason));
        let mut problems = Vec::from_iter(found.iter().filter_map(problem));
        problems.dedup();
        Problems::check(problems)
    })
}

/// Describes a bypass in which the file of a topic takes part, if an image has one.
pub fn first_bypass<'a>(store: &'a dyn PluginStore, image: &'a Image, file: &'a str) -> BoxFuture<'a, Option<Message>> {
    Box::pin(async move {
        let files = BTreeSet::from([file]);
        let found = Search { store, image, files: &files }.all().await;
        found.first().map(|bypass| bypass.reason.clone())
    })
}

fn place_of<'a>(bypass: &Bypass<'_>, desired: &'a [Desired]) -> Option<&'a FileLocation> {
    let is_on_it = |topic: &&Desired| {
        bypass.topics.iter().any(|name| topic_of_file(name) == topic_of_file(&topic.file.name.value))
    };
    let mut plugins = desired.iter().filter(is_on_it).flat_map(Desired::plugins);
    let culprit = plugins.find(|(_, attachment)| Some(*attachment) == bypass.culprit);
    culprit.map(|(plugin, _)| &plugin.component.place).or_else(|| Some(&desired.iter().find(is_on_it)?.file.name.place))
}

fn name_of(attachment: &Attachment) -> &str {
    attachment.follow.as_ref().map_or(&attachment.plugin.name, |follow| &follow.name)
}

/// The search for the bypasses of an image that concern the topics of some files.
struct Search<'a> {
    store: &'a dyn PluginStore,
    image: &'a Image,
    files: &'a BTreeSet<&'a str>,
}

impl<'a> Search<'a> {
    async fn all(&self) -> Vec<Bypass<'a>> {
        let mut found = Vec::new();
        for topic in Vec::from_iter(self.image.topics()) {
            found.extend(self.unfit_dead_letter_topics(topic));
            if self.concerns(&[&topic.name]) {
                found.extend(self.fault_policies(topic).await);
            }
        }
        let lineage = Lineage::of(self.image);
        // The inputs of a join or a query meet in an internal topic, where no reader gets them.
        let shared = lineage.targets().filter(|(target, links)| links.len() > 1 && topic_of_file(target) == *target);
        for (target, _) in Vec::from_iter(shared) {
            let routes = lineage.routes_to(target, &|link| link.kind != LinkKind::Rows);
            found.extend(self.between(&routes).await);
        }
        found
    }

    fn concerns(&self, topics: &[&str]) -> bool {
        topics.iter().any(|name| self.files.contains(topic_of_file(name)))
    }

    /// Finds the dead-letter topics that would lose dead letters, or give them to the readers of the results.
    fn unfit_dead_letter_topics(&self, topic: &'a Topic) -> Vec<Bypass<'a>> {
        let mut found = Vec::new();
        for step in &topic.attachments {
            let Some(letters) = step.dead_letters().and_then(|name| self.image.topic(name)) else { continue };
            let outputs = step.follow.as_ref().map_or(&[][..], |follow| topic.outputs_after(&follow.name));
            let cause = if outputs.contains(&letters.name) {
                "is also an output, so its consumers would get records that the plugin has not handled"
            } else if letters.has_policy("compact") == Some(true) {
                "is compacted, so it would refuse dead letters without a key, and keep only one for each key"
            } else {
                continue;
            };
            let reason = message!(
                "the dead-letter topic {} of {} {}; give the plugin another dead-letter-topic",
                letters.name,
                name_of(step),
                Message::from(cause)
            );
            found.push(Bypass { topics: vec![&topic.name, &letters.name], culprit: Some(step), reason });
        }
        found.retain(|bypass| self.concerns(&bypass.topics));
        found
    }

    /// Finds the fault policies with which records escape a plugin that hides their fields.
    async fn fault_policies(&self, topic: &'a Topic) -> Vec<Bypass<'a>> {
        let mut found = Vec::new();
        let mut add =
            |culprit, reason| found.push(Bypass { topics: vec![&topic.name], culprit: Some(culprit), reason });
        for step in &topic.attachments {
            if step.on_fault == FaultPolicy::Pass && Step::of(self.store, topic, step).await.hides() {
                let reason = message!(
                    "with on-fault = \"pass\", a record on which {} fails keeps its hidden fields in clear text; choose another policy",
                    name_of(step)
                );
                add(step, reason);
            }
        }
        // A dead letter of the produce stage is the record of the producer. A mask with the same dead-letter topic accepts that.
        // Behind a policy, a plugin rejects its records instead.
        let steps = Vec::from_iter(topic.attachments.iter().filter(|step| step.stage == Stage::Produce));
        for (at, &step) in steps.iter().enumerate() {
            let Some(letters) = step.dead_letters() else { continue };
            for &earlier in steps.get(..at).unwrap_or_default() {
                if earlier.dead_letters() != Some(letters) && Step::of(self.store, topic, earlier).await.hides() {
                    let reason = message!(
                        "the dead letters of {name} would have in clear text what {} hides before it, because they are the \
                         records as producers send them; choose another on-fault, or run {name} at the follow stage",
                        name_of(earlier),
                        name = name_of(step)
                    );
                    add(step, reason);
                    break;
                }
            }
        }
        found
    }

    /// Compares the routes to one topic that begin at the same topic, and part there.
    async fn between(&self, routes: &[Route<'_, 'a>]) -> Option<Bypass<'a>> {
        for [one, other] in Vec::from_iter(routes.iter().array_combinations::<2>()) {
            let ends = [one, other].map(|route| route.first().zip(route.last()));
            let [Some((first, last)), Some((other_first, other_last))] = ends else { continue };
            let is_parallel = first.from.id == other_first.from.id
                && !std::ptr::eq(*first, *other_first)
                && !std::ptr::eq(*last, *other_last);
            if !is_parallel {
                continue;
            }
            let topics = Vec::from_iter(one.iter().chain(other).flat_map(|link| [link.from.name.as_str(), link.to]));
            if !self.concerns(&topics) {
                continue;
            }
            let one = self.side(one, other_first).await?;
            let other = self.side(other, first).await?;
            if exclusive::have_no_common_record(&one, &other) {
                continue;
            }
            // A leak matters more than a filter without effect.
            for reason_against in [missing_mask, missing_filter] {
                for (guarded, open) in [(&one, &other), (&other, &one)] {
                    let has_copies = !open.steps.iter().any(Step::computes_values);
                    if has_copies && let Some(reason) = reason_against(guarded, open) {
                        return Some(Bypass { topics, culprit: open.last.writer, reason });
                    }
                }
            }
        }
        None
    }

    /// Describes the steps of a route. `beside` is the first link of the one with which it is compared.
    async fn side<'l>(&self, route: &[&'l Link<'a>], beside: &Link<'a>) -> Option<Side<'l, 'a>> {
        let first = *route.first()?;
        let mut steps = Vec::new();
        // Only refused records part from the others before the produce stage.
        if beside.kind == LinkKind::RefusedRecords && first.kind != LinkKind::RefusedRecords {
            for step in inline_steps(first.from, Stage::Produce) {
                steps.push(Step::of(self.store, first.from, step).await);
            }
        }
        for link in route {
            for &step in &link.steps {
                steps.push(Step::of(self.store, link.from, step).await);
            }
        }
        Some(Side { first, last: route.last()?, steps })
    }
}

/// One of two routes between the same topics.
struct Side<'l, 'a> {
    first: &'l Link<'a>,
    last: &'l Link<'a>,
    steps: Vec<Step<'a>>,
}

impl Side<'_, '_> {
    fn writer(&self) -> Message {
        let name = self.last.writer.map_or("", name_of);
        let file = topic_of_file(&self.last.from.name);
        match self.last.kind {
            LinkKind::DeadLetters | LinkKind::RefusedRecords => message!("the dead letters of {name} of {file}"),
            LinkKind::Results | LinkKind::Rows => message!("the results of {name} of {file}"),
        }
    }

    /// Returns true if it is a single chain.
    fn is_direct(&self) -> bool {
        std::ptr::eq(self.first, self.last) && self.first.kind == LinkKind::Results
    }
}

/// Says what `open` shows although `guarded` hides it from the same topic.
fn missing_mask(guarded: &Side<'_, '_>, open: &Side<'_, '_>) -> Option<Message> {
    let (plugin, fields) = Protection::of(&guarded.steps).beyond(&Protection::of(&open.steps))?;
    let target = open.last.to;
    let origin = topic_of_file(&open.first.from.name);
    Some(message!(
        "{} would bring records of {origin} to {target} with {fields}, which {} hides from the same topic; hide the same \
         on both ways, or give one of them another topic. To run plugins in sequence, give only the last one `outputs`",
        open.writer(),
        name_of(plugin)
    ))
}

/// Says which filter of `guarded` has no effect because of `open`. Such a file reads like a sequence of steps, but is none.
fn missing_filter(guarded: &Side<'_, '_>, open: &Side<'_, '_>) -> Option<Message> {
    // A router has its own reasons to share one of its outputs.
    let filter = guarded
        .steps
        .iter()
        .find(|step| step.attachment.has(Property::Selects) && step.attachment.outputs.len() < 2)?;
    let passes_all = open.steps.iter().all(|step| step.description.is_some() && !step.may_leave_out());
    let target = open.last.to;
    let origin = topic_of_file(&open.first.from.name);
    (guarded.is_direct() && open.is_direct() && passes_all).then(|| {
        message!(
            "{} would bring all records of {origin} to {target}, also those that {} leaves out; to run the plugins in \
             sequence, give only the last one `outputs`",
            open.writer(),
            name_of(filter.attachment)
        )
    })
}
