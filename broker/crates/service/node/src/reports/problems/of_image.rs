//! The problems that the metadata shows: fenced brokers, partitions without a leader or with too few replicas, stopped dependents,
//! failed connectors, and sinks without their topics.

use millrace_connector_config::{ConnectorSettings, Topics};
use millrace_metadata::{
    Connector, ConnectorKind, DependentPart, Image, InternalFactors, NO_LEADER, Partition, RunState, Stop, TargetState,
    Topic, TraceKind, topic_of_file,
};
use millrace_model::{Message, NodeId, ProblemSubject, abridged, message};
use millrace_problems::Code;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The most topics that have an entry of their own for one kind of problem.
const MOST_TOPICS: usize = 100;
/// The most partitions or nodes that a text names.
const MOST_NAMED: usize = 10;

/// A problem without its time.
#[derive(Debug)]
pub(super) struct Finding {
    pub code: Code,
    pub subject: ProblemSubject,
    pub cause: Message,
    pub next_step: Message,
}

pub(super) fn find(image: &Image, factors: InternalFactors) -> Vec<Finding> {
    let mut all: Vec<_> = image.brokers().filter(|broker| broker.fenced).map(|broker| fenced(broker.id())).collect();
    all.extend(bounded(image.topics().filter_map(|topic| offline(topic))));
    all.extend(bounded(image.topics().filter_map(|topic| under_min_isr(topic, image))));
    all.extend(under_replicated(image));
    all.extend(image.topics().filter_map(|topic| too_few_replicas(topic, factors.of(&topic.name)?, image)));
    all.extend(not_regained(image));
    all.extend(image.topics().flat_map(|topic| topic.stops.iter().map(|stop| stopped(topic, stop))));
    all.extend(image.connectors().flat_map(|connector| failed_runs(connector)));
    all.extend(image.connectors().filter_map(|connector| missing_topics(connector, image)));
    all
}

/// Replaces the findings after the first [`MOST_TOPICS`] by one.
fn bounded(mut findings: impl Iterator<Item = Finding>) -> Vec<Finding> {
    let mut kept: Vec<_> = findings.by_ref().take(MOST_TOPICS).collect();
    if let Some(next) = findings.next() {
        let cause = message!("{count} more topics have the same problem", count = findings.count() + 1);
        kept.push(Finding { subject: ProblemSubject::Topics, cause, ..next });
    }
    kept
}

/// Returns the first items, separated by commas.
fn named<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    abridged(items, MOST_NAMED, ", ")
}

fn fenced(node: NodeId) -> Finding {
    Finding {
        code: Code::BrokerFenced,
        subject: ProblemSubject::node(node),
        cause: "the broker is fenced and leads no partitions, because it is down, is still \
             starting, cannot be reached, or cannot write to its disk"
            .into(),
        next_step: message!(
            "start the node, or read its log if it is running. If it is permanently lost, run `millrace \
             cluster drain {node}` and then `millrace cluster unregister {node}`"
        ),
    }
}

/// Returns the partitions of a topic that meet a condition, and the nodes that are missing in them. Returns `None` if there are none.
fn affected(
    topic: &Topic,
    is_affected: impl Fn(&Partition) -> bool,
    is_missing: impl Fn(&Partition, &NodeId) -> bool,
) -> Option<(String, String)> {
    let found: Vec<_> = topic.numbered().filter(|(_, partition)| is_affected(partition)).collect();
    let mut missing = BTreeSet::<NodeId>::new();
    for (_, partition) in &found {
        missing.extend(partition.replicas.iter().filter(|node| is_missing(partition, node)));
    }
    (!found.is_empty()).then(|| (named(found.iter().map(|(index, _)| index)), named(missing)))
}

fn offline(topic: &Topic) -> Option<Finding> {
    let can_lead = |it: &Partition, node: &NodeId| {
        it.isr.contains(node) || it.elr.contains(node) || it.last_known_elr.contains_key(node)
    };
    let (partitions, nodes) = affected(topic, |it| it.leader == NO_LEADER, can_lead)?;
    let unclean = "run `kafka-leader-election.sh --election-type unclean` to elect an \
         out-of-sync replica, which can lose records";
    Some(Finding {
        code: Code::PartitionOffline,
        subject: ProblemSubject::topic(&topic.name),
        cause: message!(
            "these partitions have no leader, so clients can neither produce \
             to them nor consume from them: {partitions}"
        ),
        next_step: match nodes.is_empty() {
            true => unclean.into(),
            false => message!(
                "start or repair these nodes, which have all committed records: {nodes}. If these nodes are \
                 permanently lost, {unclean}",
                unclean = Message::from(unclean)
            ),
        },
    })
}

fn under_min_isr(topic: &Topic, image: &Image) -> Option<Finding> {
    let least = image.min_insync_replicas(topic);
    let is_short = |it: &Partition| it.leader != NO_LEADER && it.isr.len() < it.min_insync(least);
    let (partitions, nodes) = affected(topic, is_short, |it, node| !it.isr.contains(node))?;
    Some(Finding {
        code: Code::UnderMinIsr,
        subject: ProblemSubject::topic(&topic.name),
        cause: message!(
            "these partitions have fewer in-sync replicas than min.insync.replicas, so \
             they reject producers that use acks=all: {partitions}"
        ),
        next_step: message!("start or repair these nodes, whose replicas are not in sync: {nodes}"),
    })
}

/// Returns one finding for each node with replicas that are not in sync. As in KIP-352, replicas that a move adds are not missing.
fn under_replicated(image: &Image) -> impl Iterator<Item = Finding> {
    let mut behind = BTreeMap::<NodeId, Vec<_>>::new();
    for topic in image.topics() {
        for (index, it) in topic.numbered().filter(|(_, it)| it.isr.len() + it.adding.len() < it.replicas.len()) {
            for node in it.replicas.iter().filter(|node| !it.isr.contains(node) && !it.adding.contains(node)) {
                behind.entry(*node).or_default().push((topic.name.as_str(), index));
            }
        }
    }
    behind.into_iter().map(|(node, replicas)| {
        let mut names: Vec<_> =
            replicas.iter().take(MOST_NAMED).map(|(topic, index)| format!("{topic}/{index}")).collect();
        names.extend((replicas.len() > MOST_NAMED).then(|| format!("{} more", replicas.len() - MOST_NAMED)));
        Finding {
            code: Code::UnderReplicated,
            subject: ProblemSubject::node(node),
            cause: message!(
                "the replicas of these partitions on this node are not in sync: {partitions}",
                partitions = names.join(", ")
            ),
            next_step: "start the node if it is down; otherwise check with `millrace \
                 cluster status` that the replicas are catching up"
                .into(),
        }
    })
}

fn too_few_replicas(topic: &Topic, factor: usize, image: &Image) -> Option<Finding> {
    let wanted = image.brokers().filter(|broker| !broker.drained).count().min(factor);
    let least =
        topic.partitions.iter().map(|partition| partition.replicas.len()).min().filter(|least| *least < wanted)?;
    Some(Finding {
        code: Code::TooFewReplicas,
        subject: ProblemSubject::topic(&topic.name),
        cause: message!(
            "some partitions of this internal topic have only {least} of {wanted} replicas, so the \
             loss of one node can stop the features that depend on the topic"
        ),
        next_step: message!(
            "if the cluster does not add the replicas automatically, run `millrace \
             cluster reassign {topic} --replication-factor {wanted}`",
            topic = topic.name
        ),
    })
}

fn not_regained(image: &Image) -> Option<Finding> {
    let brokers = image.lacking_replicas().map(|(_, factor)| factor).max()?;
    let topics = named(image.lacking_replicas().map(|(topic, _)| &topic.name));
    Some(Finding {
        code: Code::TooFewReplicas,
        subject: ProblemSubject::other("restored topics"),
        cause: message!("these topics have fewer replicas than before the cluster was restored: {topics}"),
        next_step: message!(
            "start nodes until the cluster has {brokers} brokers, and run `millrace cluster rebalance` if it does not add \
             the replicas automatically; or choose fewer with `millrace cluster reassign TOPIC --replication-factor N`"
        ),
    })
}

fn stopped(topic: &Topic, stop: &Stop) -> Finding {
    let file = topic_of_file(&topic.name);
    let (subject, part) = match &stop.part {
        DependentPart::Step(name) => (ProblemSubject::plugin(file, name), "the plugin".into()),
        DependentPart::Pipeline(stage) => {
            (ProblemSubject::topic_part(file, &format!("{stage} stage")), message!("the {stage} stage"))
        }
        DependentPart::Query | DependentPart::View => (ProblemSubject::topic(file), "the query".into()),
    };
    let cause = message!("{part} has stopped, because {cause}", cause = stop.cause);
    Finding { code: Code::DependentStopped, subject, cause, next_step: stop.next_step(&topic.name) }
}

fn failed_runs(connector: &Connector) -> Vec<Finding> {
    let name = &connector.name;
    let logs = message!("`millrace connector logs {name}` shows the details");
    let restart = message!("fix the cause, and then run `millrace connector restart {name}`; {logs}");
    let findings = connector.runs().filter_map(|(id, run)| {
        let (cause, next_step) = match (run.state, run.error()) {
            (RunState::Failed, reason) => {
                let reason =
                    reason.map_or_else(|| "no reason is known".into(), |reason| Message::from(reason.to_owned()));
                (message!("the connector has failed: {reason}"), restart.clone())
            }
            (_, Some(reason)) if run.kind_of_trace() == Some(TraceKind::PartlyStopped) => {
                (reason.to_owned().into(), restart.clone())
            }
            (_, Some(reason)) => (
                message!("the connector is making no progress: {reason}"),
                message!("fix the cause, and the connector continues automatically; {logs}"),
            ),
            _ if run.broker.is_none() && connector.target == TargetState::Running => (
                "no broker is available to run the connector".into(),
                connector.spec.node.map_or_else(|| "start a broker".into(), |node| message!("start node {node}")),
            ),
            _ => return None,
        };
        let subject = match id.task {
            Some(task) => ProblemSubject::Task { connector: name.clone(), task },
            None => ProblemSubject::connector(name),
        };
        Some(Finding { code: Code::TaskFailed, subject, cause, next_step })
    });
    findings.collect()
}

/// Finds a running sink that waits for a topic. As in Kafka Connect, its tasks do not fail for that.
fn missing_topics(sink: &Connector, image: &Image) -> Option<Finding> {
    if sink.spec.kind != ConnectorKind::Sink || sink.target != TargetState::Running {
        return None;
    }
    // A config can also get its topics from a secret, which only its task resolves.
    let is_resolved_later = |key: &str| sink.spec.settings.get(key).is_some_and(|value| value.contains("${"));
    if is_resolved_later("topics") || is_resolved_later("topics.regex") {
        return None;
    }
    let (cause, key) = match ConnectorSettings::read(sink.spec.kind, &sink.spec.settings).0.topics {
        Topics::Named(mut names) => {
            names.retain(|name| image.topic(name).is_none());
            names.first()?;
            (
                message!(
                    "the sink gets no records from these topics, because they do not exist: {topics}",
                    topics = named(names)
                ),
                "topics",
            )
        }
        pattern if image.topics().any(|topic| pattern.contains(&topic.name)) => return None,
        _ => ("the sink gets no records, because no topic matches its pattern".into(), "topics.regex"),
    };
    Some(Finding {
        code: Code::TopicMissing,
        subject: ProblemSubject::connector(&sink.name),
        cause,
        next_step: message!(
            "correct `{key}` in the config of the connector, or create the topic, which it then reads",
            key = Message::from(key)
        ),
    })
}
