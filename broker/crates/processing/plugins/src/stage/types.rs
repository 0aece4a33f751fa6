//! What a stage knows about the schemas of its topics. Those can change while its plugins stay, so each batch looks at the metadata.

use super::TopicStage;
use crate::pipeline::BatchTypes;
use crate::typed::{OUTSIDE_TAGS_PERIOD, Turn, TypedError, Typing, TypingProblems};
use millrace_metadata::{Attachment, Image, Stage};
use millrace_model::codec::Compression;
use millrace_model::{Batch, lock, rewrite};
use millrace_problems::Problems;
use std::sync::{Arc, Mutex};

#[derive(Debug)]
pub(super) struct StageTypes {
    known: Mutex<KnownTyping>,
    problems: Arc<TypingProblems>,
}

#[derive(Debug)]
struct KnownTyping {
    /// `None` while the pipeline of a policy is not running.
    typing: Option<Arc<Typing>>,
    /// The index of the last image that has had it.
    index: u64,
    /// The index of the first one, unless no topic says anything about schemas.
    since: u64,
    /// The size of the registry at that index, if a plugin uses tags. A new version can tag the fields of stored records.
    schemas: (usize, usize),
}

impl StageTypes {
    pub fn new(problems: &Problems, topic: &str, stage: Stage, attachments: &Arc<[Attachment]>) -> Self {
        let typing = Typing::in_image(&Image::default(), topic, stage, attachments);
        let problems = Arc::new(TypingProblems::new(problems, topic, attachments));
        Self { known: KnownTyping { typing: Some(typing), index: 0, since: 0, schemas: (0, 0) }.into(), problems }
    }

    /// Frees the typing until the next batch.
    pub fn forget(&self) {
        lock(&self.known).typing = None;
    }
}

impl TopicStage {
    /// Returns the typing in force, and the index of the metadata since which this node has had it.
    pub(crate) fn typing(&self) -> (Arc<Typing>, u64) {
        let mut known = lock(&self.types.known);
        let image = self.plugins.image();
        let in_image = |image: &Image| Typing::in_image(image, &self.topic, self.stage, &self.attachments);
        let mut in_force = known.typing.take().unwrap_or_else(|| in_image(&image.clone().unwrap_or_default()));
        if let Some(image) = image.filter(|image| image.index() > known.index) {
            let typing = in_image(&image);
            known.index = image.index();
            self.problems.iter().filter(|_| typing != in_force).for_each(|it| it.forget_dropped());
            let schemas =
                if typing.uses_tags() { (image.schemas().schema_count(), image.schemas().bytes()) } else { (0, 0) };
            if std::mem::replace(&mut known.schemas, schemas) != schemas || typing != in_force {
                self.types.problems.clear();
                (in_force, known.since) = (typing, image.index());
            }
        }
        known.typing = Some(Arc::clone(&in_force));
        (in_force, known.since)
    }

    /// Returns a number that grows with the time, if the results depend on the tags in an outside registry.
    pub(super) fn period_of_outside_tags(&self) -> Option<u64> {
        let is_needed = self.typing().0.uses_outside_tags(self.plugins.catalogs());
        is_needed.then(|| self.plugins.clock.monotonic_ns() / 1_000_000_000 / OUTSIDE_TAGS_PERIOD.as_secs())
    }

    /// Returns what the next batch needs.
    pub(super) fn batch_types(&self) -> Result<BatchTypes, TypedError> {
        let (typing, _) = self.typing();
        Ok(BatchTypes {
            session: typing.session(self.plugins.catalogs())?,
            typing,
            problems: Some(Arc::clone(&self.types.problems)),
        })
    }

    /// Returns true if the topic validates only ids, and this node knows that all of a batch are valid.
    pub(super) fn has_valid_ids(&self, batch: &Batch, limit: usize) -> bool {
        let Ok(Some(mut session)) = self.typing().0.session(self.plugins.catalogs()) else { return false };
        if !session.checks_only_ids() {
            return false;
        }
        let section = match Compression::of(batch.header().attributes) {
            Ok(Compression::None) => Some(batch.records_section()),
            _ => (batch.bytes().len() <= limit).then(|| rewrite::plain_records(batch, limit).ok()).flatten(),
        };
        section.is_some_and(|it| {
            session.validate(&it, batch.header().records_count, Turn::BeforePlugins).is_ok_and(|it| it.is_empty())
        })
    }
}
