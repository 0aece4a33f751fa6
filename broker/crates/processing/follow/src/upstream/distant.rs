//! Finds the plugin that holds back the stream time, however many topics are in between.
//!
//! The plugins in between only wait, and all of them can have the same time. So nothing seems to be behind, until
//! `idle-timeout` should close a window and cannot.

use super::{Activity, HELD, Survey, add};
use crate::lineage::Feeder;
use crate::outage::Reconnection;
use millrace_metadata::{Image, StepName, topic_of_file};
use millrace_model::{Message, TopicId, lock, message};
use millrace_topic_io::TopicIo;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// How long a note of [`Overdue`] counts. A task that waits repeats it after each survey.
const NOTED: Duration = Duration::from_secs(3);

/// When a task last had results that its `idle-timeout` would have released, if the upstream plugins had allowed it.
#[derive(Debug, Default)]
pub(crate) struct Overdue(Mutex<Option<Instant>>);

impl Overdue {
    pub fn note(&self) {
        *lock(&self.0) = Some(Instant::now());
    }
}

/// Surveys all plugins whose records reach a topic, but only while its reader is held back.
pub(super) struct DistantSurveys {
    topic: TopicId,
    overdue: Arc<Overdue>,
    last: Option<Survey>,
}

impl DistantSurveys {
    pub const fn new(topic: TopicId, overdue: Arc<Overdue>) -> Self {
        Self { topic, overdue, last: None }
    }

    /// Returns the cause and the next step if results are overdue or the time `is_held`, and only a person can end that.
    pub async fn cause(&mut self, io: &TopicIo, image: &Image, is_held: bool) -> Option<(Message, Message)> {
        let last = self.last.take();
        if !is_held && lock(&self.overdue.0).is_none_or(|noted| noted.elapsed() >= NOTED) {
            return None;
        }
        let began = Instant::now();
        let began_ms = io.clock.monotonic();
        let mut survey = Survey::new(0, began, began_ms);
        for feeder in Feeder::all_before(image, self.topic) {
            add(io, image, &feeder, last.as_ref(), Reconnection::default(), &mut survey).await.ok()?;
        }
        standing(self.last.insert(survey), image)
    }
}

/// Describes the slowest plugin that has long been paused, or has open windows that nothing closes.
fn standing(survey: &Survey, image: &Image) -> Option<(Message, Message)> {
    let mut all: Vec<_> = survey.partitions.iter().filter(|(_, it)| it.unchanged_since.elapsed() >= HELD.0).collect();
    all.sort_by_key(|(_, it)| it.progress.time);
    all.into_iter().find_map(|((topic, name, _), it)| {
        let chain = image.topic(topic)?.chain_of(name);
        let mut steps = chain.iter().filter_map(|step| Some((*step, step.follow.as_ref()?)));
        let (attachment, _) = steps.clone().find(|(_, follow)| follow.state_bytes.is_some()).or(steps.next_back())?;
        let name = attachment.step_name(topic_of_file(topic));
        let (state, next_step) = match it.activity {
            Activity::Paused => ("is paused", message!("run `{command}`", command = name.resume_command())),
            Activity::Waiting if it.progress.has_open_windows && !it.times_out_soon => {
                let next_step = message!("set a shorter `idle-timeout` {place}", place = name.place_of_options());
                ("has open windows and receives no records that close them", next_step)
            }
            _ => return None,
        };
        let holder = match name {
            StepName::Plugin { topic, name } => message!("the plugin {name} of {topic}"),
            StepName::Query { topic, .. } => message!("the query of {topic}"),
            StepName::Feed { .. } => name.to_string().into(),
        };
        Some((
            message!(
                "windows cannot close, because they wait for the results of {holder}, which {state}",
                state = Message::from(state)
            ),
            next_step,
        ))
    })
}
