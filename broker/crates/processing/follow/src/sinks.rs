//! The sinks for which `keep = false` waits. A sink reads again from its saved offsets, so it needs all later records.

use millrace_access::{Caller, Operation, Resource};
use millrace_client::{GroupOffset, PendingOffsets};
use millrace_connector_config::{ConnectorSettings, Topics};
use millrace_metadata::{Connector, ConnectorKind, ConnectorSpec, Image, Topic};
use millrace_model::{IntoOrdered as _, TopicId, TopicPartition, join_all};
use millrace_topic_io::TopicIo;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The time in which a coordinator must answer. No task starts meanwhile.
const LIMIT: Duration = Duration::from_secs(1);

/// A topic or a view that a sink reads.
#[derive(Debug, PartialEq, Eq)]
struct SinkInput {
    name: Arc<str>,
    /// The topic that stores its records.
    source: TopicId,
}

#[derive(Debug, PartialEq)]
struct HoldingSink {
    group: String,
    /// With another config, a sink can begin before its saved offsets.
    spec: Arc<ConnectorSpec>,
    inputs: Vec<SinkInput>,
}

/// The sinks that read topics with `keep = false`, whether they run or not.
#[derive(Debug, Default)]
pub(crate) struct HoldingSinks {
    /// The index of the metadata in which they were found.
    index: u64,
    sinks: Vec<HoldingSink>,
}

impl HoldingSinks {
    /// Finds them in the present metadata. Returns true if they have changed.
    pub fn refresh(&mut self, io: &TopicIo) -> bool {
        let image = io.cluster.image();
        if std::mem::replace(&mut self.index, image.index()) == image.index() {
            return false;
        }
        let mut trimmed = None;
        let mut found = Vec::new();
        let is_trimmed = |topic: &&Topic| image.source(topic).followers().any(|(_, it)| it.deletes_processed);
        for sink in image.connectors().filter(|it| it.spec.kind == ConnectorKind::Sink) {
            let topics =
                trimmed.get_or_insert_with(|| Vec::from_iter(image.topics().map(|it| &**it).filter(is_trimmed)));
            found.extend(HoldingSink::of(io, &image, sink, topics));
        }
        std::mem::replace(&mut self.sinks, found) != self.sinks
    }

    /// Lowers the offsets up to which partitions are deleted to those that their sinks have saved.
    pub async fn hold_back(&self, io: &TopicIo, ends: &mut BTreeMap<TopicPartition, i64>) {
        let mut requests = Vec::new();
        for sink in &self.sinks {
            requests.push(sink.saved_offsets(io, ends));
        }
        let saved = join_all(requests).await;
        for (at, offset) in saved.into_iter().flatten() {
            ends.entry(at).and_modify(|end| *end = offset.min(*end));
        }
    }
}

impl HoldingSink {
    /// Returns `None` if the sink reads none of these topics.
    fn of(io: &TopicIo, image: &Image, sink: &Connector, trimmed: &[&Topic]) -> Option<Self> {
        let topics = ConnectorSettings::read(ConnectorKind::Sink, &sink.spec.settings).0.topics;
        // A pattern leaves out the topics that its owner may not describe, unless the sink has used them.
        let owner = sink.spec.owner.as_ref().filter(|_| !matches!(topics, Topics::Named(_))).map(Caller::from);
        let sees = |name: &str| {
            let may =
                |owner: &Caller| io.authorizer.would_allow(image, owner, Operation::Describe, Resource::topic(name));
            sink.topics.contains(name) || owner.as_ref().is_none_or(may)
        };
        let read = trimmed.iter().filter(|it| topics.contains(&it.name) && sees(&it.name));
        let inputs =
            Vec::from_iter(read.map(|it| SinkInput { name: it.name.as_str().into(), source: image.source(it).id }));
        (!inputs.is_empty()).then(|| Self { group: sink.group(), spec: Arc::clone(&sink.spec), inputs })
    }

    /// Returns its offsets in those of the partitions that it reads. One that is missing or not known is 0.
    async fn saved_offsets(&self, io: &TopicIo, ends: &BTreeMap<TopicPartition, i64>) -> Vec<(TopicPartition, i64)> {
        let mut partitions = Vec::new();
        let mut wanted = Vec::new();
        for input in &self.inputs {
            for at in ends.keys().filter(|at| at.topic == input.source) {
                partitions.push(*at);
                wanted.push((Arc::clone(&input.name), at.partition.get()));
            }
        }
        if wanted.is_empty() {
            return Vec::new();
        }
        let answer = timeout(LIMIT, io.client.group_offsets(&self.group, Some(&wanted), PendingOffsets::Ignore)).await;
        let saved: Vec<GroupOffset> = answer.ok().and_then(Result::ok).unwrap_or_default();
        let saved = saved.into_iter().map(|it| ((it.topic, it.partition), it.offset)).into_map();
        partitions.into_iter().zip(&wanted).map(|(at, key)| (at, saved.get(key).copied().unwrap_or(0))).collect()
    }
}
