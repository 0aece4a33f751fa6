//! The records that the query of a topic repeats or skips when it is added, rebuilt or removed.

use super::{Count, Counter, Counts, LIMIT, Offsets, offsets};
use millrace_api::Impact;
use millrace_client::OffsetSpec;
use millrace_follow::VersionHistory;
use millrace_metadata::{Follow, Image, StartAt, Topic};
use millrace_model::{IntoOrdered as _, Message, PartitionId, message};
use std::collections::BTreeMap;
use tokio::time::timeout_at;

/// Returns one step of the query of a topic for each of its sources.
fn readers<'a>(image: &'a Image, results: Option<&Topic>) -> BTreeMap<&'a str, &'a Follow> {
    let steps = results.map(|results| image.query_steps(results)).unwrap_or_default();
    steps.into_iter().filter_map(|(.., follow)| Some((follow.query.as_ref()?.source.as_deref()?, follow))).into_map()
}

impl Counter<'_> {
    pub(super) async fn of_queries(&self, after: &Image) -> Vec<Impact> {
        let mut impacts = Vec::new();
        let all = self.image.topics().chain(after.topics()).filter(|topic| topic.build.is_some());
        let all = all.map(|topic| (topic.name.clone(), topic.id)).into_map();
        for (name, id) in all {
            let [old, new] = [self.image, after].map(|image| image.topic_by_id(id).map(|topic| &**topic));
            let [before, next] = [old, new].map(|topic| topic?.build.as_ref());
            let reason = match (before, next) {
                (Some(before), Some(next)) if before.number == next.number => continue,
                (_, None) => "it is removed with its state, and processes no more records".into(),
                (None, Some(next)) => message!("it begins at {}, as `from` says", Message::own(next.start.to_string())),
                (_, Some(next)) if next.query.is_updating => {
                    message!("it starts over without its state, and first deletes all rows of {name}")
                }
                _ if new.is_some_and(|topic| topic.followers().next().is_some()) => message!(
                    "it starts over without its state, and {name} keeps its records, so the queries and plugins \
                     that read {name} get the repeated results twice"
                ),
                _ => message!("it starts over without its state, and {name} keeps its records"),
            };
            let counts = self.of_sources(readers(self.image, old), readers(after, new));
            let mut impact = self.impact(message!("the query of {name}"), reason, counts).await;
            if let Some(source) = self.shortened_source(readers(after, new.filter(|_| before.is_some()))).await {
                let loss = message!("; {source} no longer has its oldest records, so the new results lack them");
                impact = Impact { skipped: None, exact: false, reason: message!("{}{loss}", impact.reason), ..impact };
            }
            impacts.extend(Some(impact).filter(|impact| before.is_some() || !impact.is_nothing()));
        }
        impacts
    }

    /// Returns a source that a step reads from its beginning, and from which records were deleted.
    async fn shortened_source(&self, steps: BTreeMap<&str, &Follow>) -> Option<String> {
        for (name, step) in steps {
            let Some(source) = self.image.topic(name).filter(|_| step.from == StartAt::Beginning) else { continue };
            let deadline = self.began + self.io.cluster.stretch(LIMIT);
            let starts = timeout_at(deadline, self.io.offsets(source, OffsetSpec::LogStart)).await;
            if source.has_policy("delete") != Some(false) && starts.ok()?.ok()?.values().any(|start| start.get() > 0) {
                return Some(name.to_owned());
            }
        }
        None
    }

    /// Compares the starts of the new steps with what the old ones have processed.
    async fn of_sources(&self, old: BTreeMap<&str, &Follow>, new: BTreeMap<&str, &Follow>) -> Counts {
        let [mut repeated, mut skipped] = [Count::default(); 2];
        for name in if new.is_empty() { old.keys() } else { new.keys() } {
            let Some(source) = self.image.topic(name) else { continue };
            let starts = self.starts(source, new.get(name).map_or(StartAt::Now, |step| step.from)).await?;
            let mut next = self.starts(source, StartAt::Beginning).await?;
            let mut again = Offsets::new();
            if let Some(step) = old.get(name) {
                let saved = self.saved(&step.group(name), name).await?;
                next.extend(offsets(&saved));
                for saved in saved {
                    let partition = PartitionId::new(saved.partition);
                    let first = VersionHistory::parse(&saved.metadata).1.first();
                    again.extend(first.max(starts.get(&partition).copied()).map(|first| (partition, first)));
                }
            }
            repeated = repeated + self.between(source, &again, &next).await?;
            skipped = skipped + self.between(source, &next, &starts).await?;
        }
        Ok([repeated, skipped])
    }
}
