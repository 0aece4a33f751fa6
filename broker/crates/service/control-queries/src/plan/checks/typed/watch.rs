//! Lists what `plan` would find in the files that are in force. A schema can be registered in many ways, also in an outside registry, so this
//! looks at the result.

use super::has_schemas;
use crate::plan::checks::columns::has_same_query;
use crate::plan::{SchemaChecks, StoredTypes};
use futures::future::BoxFuture;
use millrace_cluster::ClusterHandle;
use millrace_config::kafka_keys::{SubjectName, TopicSchemas};
use millrace_files::query::Definition;
use millrace_metadata::{Delta, Image, Topic};
use millrace_model::{Message, ProblemSubject, message};
use millrace_problems::{Code, Slot};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The least time between two checks.
const PAUSE: Duration = Duration::from_millis(500);
/// The time after which the schemas of an outside registry are compared again, and a plugin that did not start is asked again.
const OUTSIDE: Duration = Duration::from_secs(10);
/// Maximum number of plugins that have an entry of their own, and the most findings of each.
const MAX_PLUGINS: usize = 100;
const MAX_FINDINGS: usize = 5;

const NEXT_STEP: &str = "apply a topic file whose plugin config matches the schema, or delete the new schema \
     version. If a masked field was renamed, list both its old and its new path while stored \
     records still use the old one, or select the field by `tags`";

const NEXT_STEP_OF_QUERY: &str = "apply the file of this topic again, so that its query is planned for its present sources, \
     or undo the change of the source";

/// The id of each version, and whether it is deleted.
type Versions = Vec<(i32, bool)>;

/// The topics on which the findings depend, each with its versions.
struct Inputs(Vec<(Arc<Topic>, Versions)>);

fn is_input(image: &Image, topic: &Topic) -> bool {
    let source = image.source(topic);
    let is_queried = topic.feeds.iter().any(|feed| feed.query_mark().is_some());
    is_queried || has_schemas(topic) || has_schemas(source) || source.query().is_some()
}

/// Returns false if two images have the same [`Inputs`]. It looks only at what has changed.
fn may_change_inputs(before: &Image, after: &Image) -> bool {
    before.schemas() != after.schemas()
        || Delta::between(before, after).topics.iter().any(|change| {
            change.before().is_some_and(|topic| is_input(before, topic))
                || change.after().is_some_and(|topic| is_input(after, topic))
        })
}

impl Inputs {
    fn of(image: &Image) -> Self {
        let versions = |topic: &Topic| {
            let TopicSchemas { key, value, .. } = TopicSchemas::of(&topic.name, &topic.config);
            let fixed = |subject| if let SubjectName::Fixed(subject) = subject { Some(subject) } else { None };
            let subjects = [key.subject, value.subject].into_iter().filter_map(fixed);
            subjects
                .flat_map(|it| Vec::from_iter(image.schemas().versions(&it).map(|it| (it.schema.id, it.is_deleted))))
                .collect()
        };
        let topics = image.topics().filter(|topic| is_input(image, topic));
        Self(topics.map(|topic| (Arc::clone(topic), versions(topic))).collect())
    }

    fn is_same(&self, other: &Self) -> bool {
        let is_same = |one: &Topic, other: &Topic| {
            (&one.name, &one.config, &one.attachments) == (&other.name, &other.config, &other.attachments)
                && one.policies == other.policies
                && one.query() == other.query()
        };
        self.0.len() == other.0.len()
            && self.0.iter().zip(&other.0).all(|(one, other)| one.1 == other.1 && is_same(&one.0, &other.0))
    }

    fn with_plugins(&self) -> impl Iterator<Item = &Topic> {
        self.0
            .iter()
            .map(|(topic, _)| &**topic)
            .filter(|topic| topic.plugins().next().is_some() || !topic.policies.is_empty())
    }
}

impl SchemaChecks {
    /// Keeps the problems `schema-conflict` of this node up to date. Runs until the node stops.
    pub fn watch_schemas(self: Arc<Self>, cluster: ClusterHandle) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut images, mut slots) = (cluster.watch(), BTreeMap::<ProblemSubject, Slot>::new());
            let mut checked = Inputs(Vec::new());
            let mut seen = Arc::<Image>::default();
            let mut due = None;
            loop {
                let image = Arc::clone(&images.borrow_and_update());
                let before = std::mem::replace(&mut seen, Arc::clone(&image));
                let is_due = due.is_some_and(|due| tokio::time::Instant::now() >= due);
                let inputs = (is_due || may_change_inputs(&before, &image)).then(|| Inputs::of(&image));
                if let Some(inputs) = inputs.filter(|inputs| is_due || !inputs.is_same(&checked)) {
                    // If no query had a conflict, only those can have one for which something has changed.
                    let was_sound = slots.is_empty() && due.is_none() && before.schemas() == image.schemas();
                    let sound = was_sound.then_some(&*before);
                    let is_incomplete = self.lacks_description(&inputs).await;
                    let mut listed = BTreeMap::new();
                    for ((subject, next_step), cause) in self.conflicts(&image, &inputs, sound).await {
                        let slot = slots
                            .remove(&subject)
                            .unwrap_or_else(|| cluster.problems().slot(Code::SchemaConflict, subject.clone()));
                        slot.report(cause, next_step);
                        listed.insert(subject, slot);
                    }
                    let has_outside = inputs.0.iter().any(|(topic, _)| {
                        !(topic.attachments.is_empty() && topic.feeds.is_empty() && topic.policies.is_empty())
                            && self.is_outside(image.source(topic))
                    });
                    due = (has_outside || is_incomplete).then(|| tokio::time::Instant::now() + OUTSIDE);
                    slots = listed;
                    checked = inputs;
                }
                sleep(PAUSE).await;
                let changed = match due {
                    Some(_) => timeout(OUTSIDE, images.changed()).await.unwrap_or(Ok(())),
                    None => images.changed().await,
                };
                if changed.is_err() {
                    return std::future::pending().await;
                }
            }
        })
    }

    /// Returns true if a plugin that describes itself does not start now, so that its fields cannot be checked.
    async fn lacks_description(&self, inputs: &Inputs) -> bool {
        for topic in Vec::from_iter(inputs.with_plugins()) {
            for attachment in &topic.attachments {
                let is_described = !attachment.declared.is_none() && Definition::of_attachment(attachment).is_none();
                // A plugin can have traits from the migration, and run without a description.
                if is_described
                    && self.store.describe(&topic.name, attachment).await.is_none()
                    && self.store.check(&topic.name, attachment).await.is_err()
                {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the causes by their subjects and next steps. `sound` is an earlier image with the same schemas and
    /// without conflicts.
    async fn conflicts(
        &self,
        image: &Image,
        inputs: &Inputs,
        sound: Option<&Image>,
    ) -> BTreeMap<(ProblemSubject, &'static str), Message> {
        let mut found = BTreeMap::<_, Vec<Message>>::new();
        for topic in Vec::from_iter(inputs.with_plugins()) {
            if sound.is_some_and(|sound| has_same_query(sound, image, topic)) {
                continue;
            }
            let merged = topic.with_policy_plugins();
            for (at, attachment) in merged.attachments.iter().enumerate() {
                let findings = self.findings(image, &merged, at).await;
                let name = attachment.follow.as_ref().map_or(&attachment.plugin.name, |follow| &follow.name);
                for cause in findings.refusals.into_iter().chain(findings.refusal_of_tags).chain(findings.conflicts) {
                    let subject = ProblemSubject::plugin(millrace_metadata::topic_of_file(&topic.name), name);
                    found.entry((subject, NEXT_STEP)).or_default().push(cause);
                }
            }
            for query in StoredTypes::of_topic(topic) {
                for cause in self.conflicts_of_query(image, &query).await {
                    let subject = ProblemSubject::topic_part(&topic.name, "query");
                    found.entry((subject, NEXT_STEP_OF_QUERY)).or_default().push(cause);
                }
            }
            tokio::task::yield_now().await;
        }
        for lost in self.lost_tags(image, &|_| true).await {
            found.entry((ProblemSubject::plugin(&lost.topic, &lost.plugin), NEXT_STEP)).or_default().push(lost.reason);
        }
        let more = found.len().saturating_sub(MAX_PLUGINS);
        let rest = (more > 0)
            .then(|| ((ProblemSubject::Topics, NEXT_STEP), message!("{more} more plugins have the same problem")));
        let cause = |all: Vec<Message>| Message::join(all.iter().take(MAX_FINDINGS), ". ");
        found.into_iter().take(MAX_PLUGINS).map(|(subject, all)| (subject, cause(all))).chain(rest).collect()
    }

    fn is_outside(&self, topic: &Topic) -> bool {
        let registry = TopicSchemas::of(&topic.name, &topic.config).registry;
        self.is_outside_registry(registry.as_deref())
    }
}
