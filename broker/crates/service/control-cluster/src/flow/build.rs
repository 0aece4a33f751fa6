//! Makes the parts and the edges of the flow from the metadata and the reports of the nodes.

use super::graph::{Edge, Graph, Part};
use millrace_api::reports::ProducerReport;
use millrace_api::{EdgeKind, FlowEdge, FlowPart, PartKind, PartState, UsageAnswer, is_topic_of_brokers};
use millrace_config::kafka_keys::DEAD_LETTER_TOPIC;
use millrace_control::stats::{
    Accounts, Logs, PassedRecords, Reports, SinkPositions, count, owner_of_group, usage_of, usage_with_policies,
};
use millrace_metadata::{
    Attachment, Connector, ConnectorKind, Image, REPARTITION_PREFIX, TargetState, Topic, query_of_internal,
};
use millrace_metrics::{PluginUsage, RecordBalance, TopicTraffic};
use millrace_model::ProblemSubject;
use millrace_plugins::connector_subject;
use millrace_problems::{Code, Problem};
use std::collections::{BTreeMap, BTreeSet};

/// The problems with which no records pass.
const HALTING: [Code; 7] = [
    Code::PartitionOffline,
    Code::UnderMinIsr,
    Code::RightMissing,
    Code::DependentStopped,
    Code::PluginHalted,
    Code::TaskFailed,
    Code::QueueStalled,
];

/// A topic or a view in the graph.
#[derive(Clone, Copy)]
struct TopicParts {
    /// The topic itself.
    own: usize,
    /// The part that gets its records first: a plugin before it, or else the topic.
    entry: usize,
}

struct Builder<'a> {
    image: &'a Image,
    graph: Graph,
    topics: BTreeMap<&'a str, TopicParts>,
    /// The plugins and the connectors by the subjects of their problems.
    subjects: BTreeMap<ProblemSubject, usize>,
    groups: BTreeMap<String, usize>,
    /// What the plugins and connectors have done, by their topics and subjects.
    usage: &'a BTreeMap<String, Vec<PluginUsage>>,
    /// What the tasks of each connector have read or written.
    traffic: BTreeMap<String, Vec<TopicTraffic>>,
    time_ms: i64,
}

/// Returns the topics of the routers and the mirrors that have several. These count their records only for all together.
pub(super) fn uncounted_targets(image: &Image) -> Vec<&Topic> {
    let routers = image.topics().flat_map(|topic| &topic.attachments).filter(|it| it.outputs.len() > 1);
    let mirrors = image.connectors().filter(|it| it.spec.plugin.is_mirror() && it.topics.len() > 1);
    let names = routers.flat_map(|it| &it.outputs).chain(mirrors.flat_map(|it| &it.topics));
    BTreeSet::from_iter(names).into_iter().filter_map(|name| Some(&**image.topic(name)?)).collect()
}

/// Returns how far the running sinks have read.
pub(super) fn sink_positions(image: &Image, reports: &Reports) -> SinkPositions {
    let mut all = SinkPositions::new();
    for (name, topics) in reports.of_nodes.values().flat_map(|report| &report.connectors) {
        let Some(connector) = image.connector(name) else { continue };
        let of_sink = all.entry(connector.group()).or_default();
        for TopicTraffic { topic, positions, .. } in topics {
            of_sink.extend(positions.iter().map(|(partition, offset)| ((*topic, *partition), *offset)));
        }
    }
    all
}

/// Returns the records that wait for a group in a topic, if all leaders have answered.
fn backlog(accounts: &Accounts, group: &str, topic: &str) -> Option<u64> {
    let partitions = accounts.of(group, topic);
    let is_known = !partitions.is_empty() && accounts.is_complete(group, topic);
    is_known.then(|| partitions.iter().map(|account| account.backlog.records).sum())
}

/// Returns the lag of a queue without the offsets that are known to have no job. Unlike its backlog, that includes the jobs
/// that are not due.
fn unfinished_jobs(accounts: &Accounts, group: &str, topic: &str) -> Option<u64> {
    let partitions = accounts.of(group, topic).iter();
    let without_job: u64 = partitions.map(|account| count(account.lag).saturating_sub(account.backlog.records)).sum();
    Some(accounts.lag(group, topic)?.saturating_sub(without_job))
}

pub(super) fn build(
    image: &Image,
    reports: Reports,
    accounts: &Accounts,
    passed: &PassedRecords,
    logs: &Logs,
) -> Graph {
    let mut traffic = BTreeMap::<_, Vec<_>>::new();
    let (mut producers, mut plugins, mut problems) = (Vec::new(), Vec::new(), Vec::new());
    for report in reports.of_nodes.into_values() {
        producers.extend(report.producers);
        plugins.extend(report.plugins);
        problems.extend(report.problems);
        for (connector, topics) in report.connectors {
            traffic.entry(connector).or_default().extend(topics);
        }
    }
    let mut usage = BTreeMap::<_, Vec<_>>::new();
    let has_all_counters = reports.unanswered.is_empty() && accounts.groups.has_all;
    for total in UsageAnswer::total(image, plugins, reports.unanswered).attachments {
        usage.entry(total.topic.clone()).or_default().push(total);
    }
    let mut builder = Builder {
        image,
        graph: Graph::default(),
        topics: BTreeMap::new(),
        subjects: BTreeMap::new(),
        groups: BTreeMap::new(),
        usage: &usage,
        traffic,
        time_ms: reports.time_ms,
    };
    let is_between_plugins = |name: &str| name.starts_with(REPARTITION_PREFIX) && query_of_internal(name).is_none();
    let shown = || image.topics().filter(move |it| !is_topic_of_brokers(&it.name) || is_between_plugins(&it.name));
    shown().for_each(|topic| builder.add_topic(topic));
    shown().for_each(|topic| builder.link_plugins(topic));
    shown().for_each(|topic| builder.add_query(topic));
    image.connectors().for_each(|connector| builder.add_connector(connector, accounts));
    builder.add_groups(accounts, passed);
    builder.add_producers(producers);
    builder.count_sole_writers(logs);
    problems.into_iter().for_each(|problem| builder.mark(problem));
    if !has_all_counters {
        // The records of an edge may all have passed through a broker that has not answered.
        for Edge { shown, .. } in &mut builder.graph.edges {
            shown.records.take_if(|records| *records == 0);
        }
    }
    builder.graph
}

fn part(id: String, kind: PartKind, name: &str) -> FlowPart {
    let (name, state) = (name.to_owned(), PartState::Ok);
    FlowPart {
        id,
        kind,
        name,
        title: None,
        state,
        problem: None,
        topic: None,
        stage: None,
        plugin: None,
        principal: None,
    }
}

fn paused_if(is_paused: bool) -> PartState {
    if is_paused { PartState::Paused } else { PartState::Ok }
}

impl<'a> Builder<'a> {
    fn add(&mut self, shown: FlowPart, before: Option<usize>) -> usize {
        self.graph.parts.push(Part { shown, before });
        self.graph.parts.len() - 1
    }

    /// Adds an edge, unless one of its ends is not in the graph.
    fn link(
        &mut self,
        from: Option<usize>,
        to: Option<usize>,
        kind: EdgeKind,
        records: Option<u64>,
    ) -> Option<&mut FlowEdge> {
        let ((from, to), time_ms) = (from.zip(to)?, self.time_ms);
        let id = |part: usize| Some(self.graph.parts.get(part)?.shown.id.clone());
        let (records_per_second, bytes, lag) = (None, None, None);
        let shown = FlowEdge { from: id(from)?, to: id(to)?, kind, records, records_per_second, bytes, lag, time_ms };
        self.graph.edges.push(Edge { from, to, shown });
        self.graph.edges.last_mut().map(|edge| &mut edge.shown)
    }

    fn topic(&self, name: &str) -> Option<usize> {
        self.topics.get(name).map(|it| it.own)
    }

    fn entry(&self, name: &str) -> Option<usize> {
        self.topics.get(name).map(|it| it.entry)
    }

    /// Adds a topic, and right after it its plugins in their order.
    fn add_topic(&mut self, topic: &'a Topic) {
        let kind = if topic.view_of.is_some() { PartKind::View } else { PartKind::Topic };
        let (own, mut entry) = (self.add(part(format!("topic {}", topic.name), kind, &topic.name), None), None);
        let mut policies = topic.policies_of_plugins();
        for (at, Attachment { plugin, stage, follow, .. }) in
            topic.policy_plugins().chain(&topic.attachments).enumerate()
        {
            let name = follow.as_ref().map_or(&plugin.name, |follow| &follow.name);
            let subject = ProblemSubject::plugin(&topic.name, name);
            let shown = FlowPart {
                state: paused_if(follow.is_some() && topic.control(name).paused),
                topic: Some(topic.name.clone()),
                title: policies.next().map(|policy| format!("policy {}", policy.name)),
                stage: Some(*stage),
                plugin: Some(plugin.to_string()),
                ..part(
                    if follow.is_some() { subject.to_string() } else { format!("{subject} #{at}") },
                    PartKind::Plugin,
                    name,
                )
            };
            let added = self.add(shown, follow.is_none().then_some(own));
            entry = entry.or(follow.is_none().then_some(added));
            let subject = ProblemSubject::plugin(millrace_metadata::topic_of_file(&topic.name), name);
            if follow.is_some() || !self.subjects.contains_key(&subject) {
                self.subjects.insert(subject, added);
            }
        }
        self.topics.insert(&topic.name, TopicParts { own, entry: entry.unwrap_or(own) });
    }

    fn link_plugins(&mut self, topic: &Topic) {
        let (Some(own), all, image) = (self.topic(&topic.name), self.usage, self.image) else { return };
        // The part from which the next plugin before the topic gets its records, with their number.
        let mut last = topic.view_of.and_then(|_| Some((self.topic(&image.source(topic).name)?, None)));
        // The part from which the next plugin at the follow stage gets them.
        let mut source = own;
        for (at, attachment) in topic.policy_plugins().chain(&topic.attachments).enumerate() {
            let figures = all.get(&topic.name).into_iter().flatten();
            let usage = usage_with_policies(topic, at, figures).cloned().unwrap_or_default();
            let part = own + 1 + at;
            if let Some(follow) = &attachment.follow {
                for input in follow.open_inputs() {
                    self.link(self.topic(&input.topic), Some(own), EdgeKind::Records, None);
                }
                self.link_follower(source, part, attachment, &usage);
                source = if attachment.passes_on() { part } else { own };
            } else {
                self.link(last.map(|(from, _)| from), Some(part), EdgeKind::Records, Some(usage.records));
                last = Some((part, Some(usage.kept)));
            }
            let table = attachment.lookup_table().and_then(|table| self.topic(&table.topic));
            self.link(table, Some(part), EdgeKind::Table, None);
            self.link_dead_letters(part, attachment, &usage);
        }
        if let Some((from, records)) = last {
            self.link(Some(from), Some(own), EdgeKind::Records, records);
        }
    }

    fn link_dead_letters(&mut self, part: usize, attachment: &Attachment, usage: &PluginUsage) {
        let keeps_late = attachment.follow.as_ref().is_some_and(|it| it.time.keeps_late);
        let dead_letters = usage.balance.dead_letters + if keeps_late { usage.balance.late } else { 0 };
        let target = attachment.dead_letters().and_then(|name| self.entry(name));
        self.link(Some(part), target, EdgeKind::DeadLetters, Some(dead_letters));
    }

    /// Adds the steps of the query of a topic. Its internal topics are only edges.
    fn add_query(&mut self, topic: &Topic) {
        // The parts that write to each internal topic, or to the next step, with the numbers of their results.
        let (mut writers, mut passing) = (BTreeMap::<&str, Vec<(usize, u64)>>::new(), None);
        let mut titles = topic.query().map(millrace_api::titles_of_query).unwrap_or_default();
        for (at, (input, step, follow)) in self.image.query_steps(topic).into_iter().enumerate() {
            let (_, name) = follow.known_as(&input.name);
            let subject = ProblemSubject::plugin(&topic.name, name);
            let shown = FlowPart {
                title: titles.remove(name),
                state: paused_if(input.control(&follow.name).paused),
                topic: Some(topic.name.clone()),
                stage: Some(step.stage),
                plugin: Some(step.plugin.to_string()),
                ..part(subject.to_string(), PartKind::Plugin, name)
            };
            let (own, figures) = (self.add(shown, None), self.usage.get(&topic.name).into_iter().flatten());
            self.subjects.insert(subject, own);
            let usage = usage_of(topic, topic.attachments.len() + at, figures).cloned().unwrap_or_default();
            let single = passing.take().or_else(|| Some((self.topic(&input.name)?, usage.balance.read)));
            let from = single.map(|it| vec![it]).or_else(|| writers.remove(input.name.as_str())).unwrap_or_default();
            for (from, records) in from {
                self.link(Some(from), Some(own), EdgeKind::Records, Some(records))
                    .into_iter()
                    .for_each(|it| it.lag = usage.lag);
            }
            for (from, _) in step.lookup_table().and_then(|it| writers.get(it.topic.as_str())).into_iter().flatten() {
                self.link(Some(*from), Some(own), EdgeKind::Table, None);
            }
            self.link_dead_letters(own, step, &usage);
            passing = step.passes_on().then_some((own, usage.balance.results));
            for output in &step.outputs {
                writers.entry(output).or_default().push((own, usage.balance.results));
                self.link(Some(own), self.entry(output), EdgeKind::Records, Some(usage.balance.results));
            }
        }
    }

    fn link_follower(&mut self, topic: usize, plugin: usize, attachment: &Attachment, usage: &PluginUsage) {
        if let Some(edge) = self.link(Some(topic), Some(plugin), EdgeKind::Records, Some(usage.balance.read)) {
            edge.lag = usage.lag;
        }
        let records = (attachment.outputs.len() == 1).then_some(usage.balance.results);
        for output in &attachment.outputs {
            self.link(Some(plugin), self.entry(output), EdgeKind::Records, records);
        }
    }

    fn add_connector(&mut self, connector: &Connector, accounts: &Accounts) {
        let Connector { name, spec, topics, .. } = connector;
        let kind = if spec.kind == ConnectorKind::Source { PartKind::Source } else { PartKind::Sink };
        let (id, state) = (format!("connector {name}"), paused_if(connector.target != TargetState::Running));
        let own = self.add(FlowPart { state, plugin: Some(spec.plugin.to_string()), ..part(id, kind, name) }, None);
        self.subjects.insert(ProblemSubject::connector(name), own);
        let mut balance = RecordBalance::default();
        let tasks = self.usage.get(&connector_subject(name)).into_iter().flatten().filter(|it| it.task.is_some());
        tasks.for_each(|task| balance += task.balance);
        let dead_letters = spec.settings.get(DEAD_LETTER_TOPIC).and_then(|name| self.entry(name.trim()));
        self.link(Some(own), dead_letters, EdgeKind::DeadLetters, Some(balance.dead_letters));
        // A connector that has never run has used no topic yet.
        let named =
            spec.settings.get(if kind == PartKind::Source { "topic" } else { "topics" }).filter(|_| topics.is_empty());
        let named = named.into_iter().flat_map(|list| list.split(',')).map(str::trim);
        let mut counts = BTreeMap::<_, u64>::new();
        for traffic in self.traffic.get(name).into_iter().flatten() {
            *counts.entry(traffic.topic).or_default() += traffic.records;
        }
        for topic in BTreeSet::from_iter(topics.iter().map(String::as_str).chain(named)) {
            let records = self.image.topic(topic).and_then(|topic| counts.get(&topic.id)).copied().unwrap_or(0);
            if kind == PartKind::Source {
                // A mirror counts its records only for all topics together.
                let records = if spec.plugin.is_mirror() {
                    (topics.len() <= 1).then_some(balance.results)
                } else {
                    Some(records)
                };
                self.link(Some(own), self.entry(topic), EdgeKind::Records, records);
            } else if let Some(edge) = self.link(self.topic(topic), Some(own), EdgeKind::Records, Some(records)) {
                edge.lag = backlog(accounts, &connector.group(), topic);
            }
        }
    }

    /// Adds the groups of applications. Those of plugins and sinks are shown as these.
    fn add_groups(&mut self, accounts: &Accounts, passed: &PassedRecords) {
        let groups = &accounts.groups;
        for (name, group) in &groups.by_name {
            if owner_of_group(self.image, name).is_some() {
                continue;
            }
            let (kind, id) = match group.group.is_share() {
                true => (PartKind::Queue, format!("share group {name}")),
                false => (PartKind::Group, format!("group {name}")),
            };
            let own = self.add(part(id, kind, name), None);
            self.groups.insert(name.clone(), own);
            let waiting = if kind == PartKind::Queue { unfinished_jobs } else { backlog };
            for topic in accounts.topics_of(name) {
                if let Some(edge) = self.link(self.topic(topic), Some(own), EdgeKind::Records, passed.of(name, topic)) {
                    edge.lag = waiting(accounts, name, topic);
                    edge.time_ms = groups.time_ms;
                }
            }
            let dead_letters =
                self.image.group_config(name).and_then(|configs| self.entry(configs.get(DEAD_LETTER_TOPIC)?));
            let dead = group.topics.iter().map(|it| it.dead).sum();
            if let Some(edge) = self.link(Some(own), dead_letters, EdgeKind::DeadLetters, Some(dead)) {
                edge.time_ms = groups.time_ms;
            }
        }
    }

    fn add_producers(&mut self, reports: Vec<ProducerReport>) {
        let mut producers = BTreeMap::<_, BTreeMap<usize, (u64, u64)>>::new();
        for ProducerReport { client, principal, topic, records, bytes } in reports {
            let Some(entry) = self.image.topic_by_id(topic).and_then(|it| self.entry(&it.name)) else { continue };
            let sums = producers.entry((client, principal)).or_default().entry(entry).or_default();
            *sums = (sums.0.saturating_add(records), sums.1.saturating_add(bytes));
        }
        for ((client, principal), topics) in producers {
            let name = if principal.is_empty() { "other clients" } else { &client };
            let shown = part(format!("producer {client:?} {principal:?}"), PartKind::Producer, name);
            let own = self.add(FlowPart { principal: Some(principal).filter(|it| !it.is_empty()), ..shown }, None);
            for (entry, (records, bytes)) in topics {
                if let Some(edge) = self.link(Some(own), Some(entry), EdgeKind::Records, Some(records)) {
                    edge.bytes = Some(bytes);
                }
            }
        }
    }

    /// Gives an edge without a counter the end offsets of its topic, if nothing else leads there.
    fn count_sole_writers(&mut self, logs: &Logs) {
        let mut inputs = BTreeMap::<usize, usize>::new();
        self.graph.edges.iter().for_each(|edge| *inputs.entry(edge.to).or_default() += 1);
        for Edge { to, shown, .. } in self.graph.edges.iter_mut().filter(|it| it.shown.records.is_none()) {
            let target =
                self.graph.parts.get(*to).filter(|it| it.shown.kind == PartKind::Topic && inputs.get(to) == Some(&1));
            shown.records = target.and_then(|it| logs.sum(self.image.topic(&it.shown.name)?, |log| count(log.end)));
        }
    }

    /// Returns the part that is the subject of a problem, or else the one to which the subject belongs.
    fn part_of(&self, subject: &ProblemSubject) -> Option<usize> {
        match subject {
            ProblemSubject::Group { group, .. } | ProblemSubject::Queue { group, .. } => {
                self.groups.get(group).copied()
            }
            ProblemSubject::Task { connector, .. } | ProblemSubject::Sink { connector, .. } => {
                self.subjects.get(&ProblemSubject::connector(connector)).copied()
            }
            _ => self.subjects.get(subject).copied().or_else(|| self.topic(subject.topic_name()?)),
        }
    }

    /// Marks the part that has a problem.
    fn mark(&mut self, problem: Problem) {
        let found = problem.about.as_ref().and_then(|subject| self.part_of(subject));
        let state =
            if HALTING.iter().any(|it| it.name() == problem.code) { PartState::Halted } else { PartState::Warning };
        if let Some(part) = found.and_then(|it| self.graph.parts.get_mut(it)).filter(|it| it.shown.state < state) {
            (part.shown.state, part.shown.problem) = (state, Some(problem));
        }
    }
}
