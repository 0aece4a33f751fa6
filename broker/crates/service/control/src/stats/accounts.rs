//! The account of each reader: which records wait for it, and what holds it back.
//!
//! ```text
//! coordinators ─offsets─▶ leaders ─ends─▶ leaders ─waiting records, problems, quotas─▶ all nodes ─transactions─▶ accounts
//! ```
//!
//! The third round happens only if a reader lags or is a plugin, and the fourth only if an open transaction may hold one back. A node that does not answer in a round
//! is not asked in the later ones.

use super::groups::GroupStats;
use super::{ClusterStats, answering, brokers, count, merged, owner_of_group, step_of_group};
use futures::future::BoxFuture;
use millrace_api::reports::{
    BacklogQuery, BacklogReport, ConsumerReport, GroupReport, QueueReport, Report, ReportRequest,
};
use millrace_api::{Backlog, GroupOwner, Hold, OpenTransaction, UnansweredBroker};
use millrace_dead_letter_format::Progress;
use millrace_group_reader::lag_in;
use millrace_metadata::{Image, TargetState, Topic};
use millrace_model::{NodeId, Offset, PartitionId, ProblemSubject, TopicId, join_all};
use millrace_problems::Code;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most queries of one request. Only the watch sends a leader several; otherwise the other readers have their lag as an upper bound.
pub(super) const MOST_QUERIES: usize = 10_000;
/// The problems that stop a reader. If it has several, its account names the first.
const STOPPING: [Code; 7] = [
    Code::RightMissing,
    Code::PluginHalted,
    Code::TaskFailed,
    Code::TaskThrottled,
    Code::QueueStalled,
    Code::TableHeld,
    Code::TimeHeld,
];

/// The groups of which accounts are taken.
#[derive(Clone, Copy, Debug)]
pub enum AccountScope<'a> {
    /// All groups of the cluster.
    All,
    /// The group with this name.
    Group(&'a str),
    /// Those that this node coordinates.
    Coordinated,
    /// All groups. The records that sinks have taken do not wait, even if their offsets are not saved yet.
    Taken(&'a SinkPositions),
}

/// The offset of the next record for a running sink, by its group, the id of the topic and the partition.
pub type SinkPositions = BTreeMap<String, BTreeMap<(TopicId, i32), i64>>;

/// The account of a reader in one partition.
#[derive(Clone, Debug)]
pub struct PartitionAccount {
    /// The number of the partition.
    pub partition: i32,
    /// The high watermark.
    pub end: i64,
    /// The offsets that the reader has not finished, with or without records. For a queue, those that are due.
    pub lag: i64,
    /// The records that wait for the reader.
    pub backlog: Backlog,
    /// True if it is not known yet whether any of these offsets has a record for the reader.
    pub is_undecided: bool,
    /// True if the waiting records have reached half of the retention.
    pub is_expiring: bool,
    /// True if the consumers of a queue hold all its waiting records.
    pub is_in_flight: bool,
    /// The jobs that the consumers of a queue have finished since it started on its leader. Its offsets do not show that,
    /// because a queue also passes scheduled, expired and aborted jobs.
    pub finished: Option<i64>,
}

/// The accounts of some groups.
#[derive(Debug)]
pub struct Accounts {
    /// The groups of the readers.
    pub groups: GroupStats,
    /// By group and topic. A partition is missing if its leader has not answered.
    partitions: BTreeMap<String, BTreeMap<String, Vec<PartitionAccount>>>,
}

impl Accounts {
    /// Returns the accounts of a group in the partitions of a topic, in their order.
    pub fn of(&self, group: &str, topic: &str) -> &[PartitionAccount] {
        self.partitions.get(group).and_then(|topics| topics.get(topic)).map_or(&[], Vec::as_slice)
    }

    /// Returns the topics in which a group has offsets or assigned partitions.
    pub fn topics_of(&self, group: &str) -> BTreeSet<&String> {
        let report = self.groups.by_name.get(group).into_iter();
        report.flat_map(|it| it.topics.iter().map(|it| &it.topic).chain(it.uncommitted.keys())).collect()
    }

    /// Returns true if the leaders of all partitions that a group reads in a topic have reported their ends.
    pub fn is_complete(&self, group: &str, topic: &str) -> bool {
        let Some(report) = self.groups.by_name.get(group) else { return false };
        let committed = report.topics.iter().find(|it| it.topic == topic);
        let expected =
            committed.map_or(0, |it| it.positions().count()) + report.uncommitted.get(topic).map_or(0, BTreeMap::len);
        committed.is_none_or(|it| it.lag.is_some()) && self.of(group, topic).len() >= expected
    }

    /// Returns the lag of a group in one of [its topics](Self::topics_of), if the leaders have answered.
    pub fn lag(&self, group: &str, topic: &str) -> Option<u64> {
        let report = self.groups.by_name.get(group)?;
        if let Some(committed) = report.topics.iter().find(|committed| committed.topic == topic) {
            return committed.lag;
        }
        let known = self.of(group, topic).iter().filter(|account| !account.is_undecided);
        self.is_complete(group, topic).then(|| known.map(|account| count(account.lag)).sum())
    }

    /// Adds to the lag of each group that of the partitions which it reads without a committed offset, where that is known.
    fn add_uncommitted_lag(&mut self) {
        for (name, group) in &mut self.groups.by_name {
            for committed in &mut group.topics {
                let Some(uncommitted) = group.uncommitted.get(&committed.topic) else { continue };
                let all =
                    self.partitions.get(name).and_then(|topics| topics.get(&committed.topic)).into_iter().flatten();
                let known = all.filter(|account| uncommitted.contains_key(&account.partition) && !account.is_undecided);
                let further: u64 = known.map(|account| count(account.lag)).sum();
                committed.lag = committed.lag.map(|lag| lag.saturating_add(further));
            }
        }
    }
}

/// A reader in a partition.
pub(super) struct ReaderPosition<'a> {
    pub group: &'a GroupReport,
    pub topic: &'a Topic,
    pub leader: NodeId,
    pub end: i64,
    lag: i64,
    pub queue: Option<QueueReport>,
    is_plugin: bool,
    pub query: BacklogQuery,
}

/// What a leader has answered.
#[derive(Default)]
struct LeaderFacts {
    backlogs: BTreeMap<BacklogQuery, BacklogReport>,
    /// The code of the first stopping problem of each subject. Those of a connector's tasks are under the connector.
    problems: BTreeMap<ProblemSubject, String>,
    throttled: Vec<ConsumerReport>,
}

impl LeaderFacts {
    fn add(&mut self, queries: Vec<BacklogQuery>, mut report: Report) {
        let answered = queries.into_iter().zip(report.backlogs).filter_map(|(query, answer)| Some((query, answer?)));
        self.backlogs.extend(answered);
        report.problems.retain(|it| rank(&it.code).is_some());
        report.problems.sort_by_key(|it| rank(&it.code));
        for problem in report.problems {
            let subject = match problem.about {
                Some(ProblemSubject::Task { connector, .. }) if problem.code == Code::TaskFailed.name() => {
                    ProblemSubject::Connector { connector }
                }
                Some(subject) => subject,
                None => continue,
            };
            self.problems.entry(subject).or_insert(problem.code);
        }
        self.throttled = report.throttled;
    }

    /// Returns what waits for a reader with this lag. Without an answer to its query, the lag is only an upper bound: it may be all markers.
    fn backlog(&self, query: &BacklogQuery, lag: u64) -> BacklogReport {
        let unread = BacklogReport { records: lag, is_undecided: lag > 0, ..BacklogReport::default() };
        let found = self.backlogs.get(query).copied().filter(|_| lag > 0);
        // A member without a committed offset may have begun at the end.
        found.filter(|it| query.client.is_none() || it.client_start.is_some()).unwrap_or(unread)
    }
}

/// Returns the position of a problem's code among those that stop a reader.
fn rank(code: &str) -> Option<usize> {
    STOPPING.iter().position(|it| it.name() == code)
}

/// Divides the queries for a leader into requests. There is at least one, which also asks for its problems.
fn requests(queries: BTreeSet<BacklogQuery>, is_patient: bool) -> Vec<ReportRequest> {
    let count = if is_patient { queries.len().div_ceil(MOST_QUERIES).max(1) } else { 1 };
    let (mut queries, mut all) = (queries.into_iter(), Vec::new());
    for _ in 0..count {
        let backlogs = queries.by_ref().take(MOST_QUERIES).collect();
        all.push(ReportRequest { backlogs, problems: true, consumers: true, ..ReportRequest::default() });
    }
    all
}

impl ClusterStats {
    /// Returns the accounts of all groups. The result can be some seconds old.
    pub fn accounts(&self) -> BoxFuture<'_, Arc<Accounts>> {
        Box::pin(async move {
            let take = |_| async move {
                let accounts = self.take_accounts(AccountScope::All).await;
                let entries = accounts.groups.entries;
                (accounts, entries)
            };
            self.accounts.get(take).await
        })
    }

    /// Asks the nodes for the accounts of some groups.
    pub fn take_accounts<'a>(&'a self, scope: AccountScope<'a>) -> BoxFuture<'a, Accounts> {
        Box::pin(async move {
            let image = self.metadata.image();
            let (coordinators, group) = match scope {
                AccountScope::All | AccountScope::Taken(_) => (brokers(&image), None),
                AccountScope::Group(name) => (brokers(&image), Some(name.to_owned())),
                AccountScope::Coordinated => (BTreeSet::from([self.io.cluster.node_id()]), None),
            };
            let is_patient = matches!(scope, AccountScope::Coordinated);
            let request =
                ReportRequest { groups: true, consumers: true, group, is_patient, ..ReportRequest::default() };
            let mut groups = self.take_groups(&image, coordinators, request).await;
            if let AccountScope::Taken(taken) = scope {
                advance_sinks(&image, &mut groups, taken);
            }
            let positions = positions(&image, &groups);
            let (facts, silent) = self.ask_leaders(&positions, is_patient).await;
            let unanswered = merged(&[&groups.unanswered, &silent]);
            let (mut open, mut pending) = (BTreeMap::new(), BTreeMap::new());
            if facts.values().any(|leader| leader.backlogs.values().any(|it| it.transaction_at.is_some()))
                || positions.iter().any(|it| it.pending_producer().is_some())
            {
                let transactions = self.transactions(answering(&image, &unanswered)).await;
                (open, pending) = (transactions.by_partition(), transactions.holds_of_offsets());
            }
            let (none, mut partitions) =
                (LeaderFacts::default(), BTreeMap::<String, BTreeMap<String, Vec<PartitionAccount>>>::new());
            for position in positions {
                let mut account = position.account(&image, facts.get(&position.leader).unwrap_or(&none), &open);
                let hold = position.pending_producer().and_then(|producer| pending.get(&producer));
                if account.backlog.records > 0 {
                    account.backlog.holds.extend(hold.cloned());
                }
                let topics = partitions.entry(position.group.group.name.clone()).or_default();
                topics.entry(position.topic.name.clone()).or_default().push(account);
            }
            for accounts in partitions.values_mut().flat_map(BTreeMap::values_mut) {
                accounts.sort_by_key(|it| it.partition);
            }
            groups.unanswered = unanswered;
            let mut accounts = Accounts { groups, partitions };
            accounts.add_uncommitted_lag();
            accounts
        })
    }

    async fn ask_leaders(
        &self,
        positions: &[ReaderPosition<'_>],
        is_patient: bool,
    ) -> (BTreeMap<NodeId, LeaderFacts>, Vec<UnansweredBroker>) {
        let mut queries = BTreeMap::<NodeId, BTreeSet<BacklogQuery>>::new();
        for position in positions.iter().filter(|it| it.lag > 0 || it.is_plugin) {
            queries.entry(position.leader).or_default().extend((position.lag > 0).then(|| position.query.clone()));
        }
        let mut asked = Vec::new();
        for (leader, queries) in queries {
            asked.push(async move {
                let mut facts = LeaderFacts::default();
                for request in requests(queries, is_patient) {
                    match self.report_of(leader, &request).await {
                        Ok(report) => facts.add(request.backlogs, report),
                        Err(reason) => return (leader, Err(reason)),
                    }
                }
                (leader, Ok(facts))
            });
        }
        let (mut facts, mut unanswered) = (BTreeMap::new(), Vec::new());
        for (leader, answer) in join_all(asked).await {
            match answer {
                Ok(answer) => drop(facts.insert(leader, answer)),
                Err(reason) => unanswered.push(UnansweredBroker { id: leader.get(), reason }),
            }
        }
        (facts, unanswered)
    }
}

/// Moves the offsets of sinks past the records that they have taken.
fn advance_sinks(image: &Image, groups: &mut GroupStats, taken: &SinkPositions) {
    for (name, positions) in taken {
        for committed in groups.by_name.get_mut(name).into_iter().flat_map(|group| &mut group.topics) {
            let Some(topic) = image.topic(&committed.topic) else { continue };
            for (partition, offset) in &mut committed.offsets {
                *offset = positions.get(&(topic.id, *partition)).map_or(*offset, |next| (*next).max(*offset));
            }
        }
    }
}

pub(super) fn positions<'a>(image: &'a Image, groups: &'a GroupStats) -> Vec<ReaderPosition<'a>> {
    let mut all = Vec::new();
    for group in groups.by_name.values() {
        for committed in &group.topics {
            for (index, at) in committed.positions().enumerate() {
                let queue = committed.queues.get(index).copied();
                all.extend(position(image, groups, (group, committed.topic.as_str()), at, queue));
            }
        }
        for (topic, partitions) in &group.uncommitted {
            for (partition, client) in partitions {
                let Some(mut found) = position(image, groups, (group, topic.as_str()), (*partition, 0), None) else {
                    continue;
                };
                found.query.client = (!groups.sinks.contains(&group.group.name, topic)).then(|| client.clone());
                all.push(found);
            }
        }
    }
    all
}

fn position<'a>(
    image: &'a Image,
    groups: &GroupStats,
    (group, topic): (&'a GroupReport, &str),
    (partition, offset): (i32, i64),
    queue: Option<QueueReport>,
) -> Option<ReaderPosition<'a>> {
    let topic: &Topic = image.topic(topic)?;
    let source = image.source(topic);
    let offsets = groups.ends.get(&source.id)?.get(&partition)?;
    let consumer = group.consumers.last().filter(|_| topic.view_of.is_some()).and_then(|it| it.identity.clone());
    let query = BacklogQuery {
        topic: topic.id,
        partition,
        offset: queue.map_or(offset, |it| it.oldest_offset),
        reads_committed: queue.is_none_or(|it| it.reads_committed),
        consumer,
        client: None,
        until: None,
    };
    let lag = queue.map_or_else(|| lag_in(offsets, offset), |it| it.pending);
    let leader = source.partition(PartitionId::new(partition))?.leader;
    let is_plugin = step_of_group(image, &group.group.name).is_some();
    Some(ReaderPosition { group, topic, leader, end: offsets.end, lag, queue, is_plugin, query })
}

impl ReaderPosition<'_> {
    fn account(
        &self,
        image: &Image,
        facts: &LeaderFacts,
        open: &BTreeMap<(String, i32), OpenTransaction>,
    ) -> PartitionAccount {
        let (partition, lag) = (self.query.partition, count(self.lag));
        let found = facts.backlog(&self.query, lag);
        // The log does not show which records a queue has finished out of order.
        let records = if self.queue.is_some() { found.records.min(lag) } else { found.records };
        let (records, exact) = match self.not_redriven() {
            // It is not known whether the passed offsets had records, unless all have.
            Some(remaining) => (records.min(remaining), found.exact && records == lag),
            None => (records, found.exact && records == found.records),
        };
        let mut backlog = Backlog::NONE;
        if records > 0 {
            let transaction = found.transaction_at.map(|first_offset| {
                let known = open.get(&(image.source(self.topic).name.clone(), partition)).cloned();
                // A transaction can begin before the first offset that the log still has.
                let known = known.filter(|it| it.first_offset <= first_offset).unwrap_or_default();
                OpenTransaction { topic: self.topic.name.clone(), partition, first_offset, ..known }
            });
            let oldest_ms = found.oldest_ms.or(transaction.as_ref().and_then(|it| it.age_ms));
            let mut holds = Vec::from_iter(transaction.map(|transaction| Hold::OpenTransaction { transaction }));
            holds.extend(self.holds(image, facts));
            backlog = Backlog { records, exact, oldest_ms, holds };
        } else if self.is_plugin && !facts.problems.is_empty() {
            // A plugin can also halt at a redriven record or at a timer, and neither is in the topic.
            let codes = [Code::RightMissing.name(), Code::PluginHalted.name()];
            let halts = |hold: &Hold| matches!(hold, Hold::Halted { problem } if codes.contains(&problem.as_str()));
            backlog.holds.extend(self.holds(image, facts).into_iter().filter(halts));
        }
        let lag = found.client_start.map_or(self.lag, |start| self.lag.min(self.end.saturating_sub(start).max(0)));
        let is_in_flight = self.queue.is_some_and(|it| it.in_flight >= it.pending);
        let (end, is_undecided) = (self.end, found.is_undecided);
        PartitionAccount {
            partition,
            end,
            lag,
            backlog,
            is_undecided,
            is_expiring: records > 0 && found.is_expiring,
            is_in_flight,
            finished: self.queue.and_then(|it| it.finished),
        }
    }

    /// Returns the producer whose open transaction has the next offset of a reader that lags. A plugin ends its transactions itself.
    fn pending_producer(&self) -> Option<i64> {
        let producer = self.group.pending.get(&self.topic.name)?.get(&self.query.partition);
        producer.copied().filter(|_| self.lag > 0 && !self.is_plugin)
    }

    /// Returns the offsets of the lag that redrives have not passed, if they have chosen later dead letters.
    fn not_redriven(&self) -> Option<u64> {
        let committed = self.group.topics.iter().find(|it| !it.metadata.is_empty() && it.topic == self.topic.name)?;
        let progress = Progress::parse(Offset::ZERO, committed.metadata.get(&self.query.partition)?);
        let remaining = progress.remaining(&(Offset::new(self.end.saturating_sub(self.lag))..Offset::new(self.end)));
        (remaining < count(self.lag)).then_some(remaining)
    }

    /// Returns what holds the reader back, apart from transactions.
    fn holds(&self, image: &Image, facts: &LeaderFacts) -> Vec<Hold> {
        let (name, topic, mut holds) = (&self.group.group.name, &self.topic.name, Vec::new());
        let mut subjects = Vec::from_iter(self.topic.view_of.map(|_| ProblemSubject::topic(topic)));
        let mut rate = None;
        match owner_of_group(image, name) {
            Some(GroupOwner::Plugin { .. }) => {
                if let Some((owner, step)) = step_of_group(image, name) {
                    holds.extend(owner.control(step).paused.then_some(Hold::Paused));
                    let steps = owner.chain_of(step);
                    subjects.extend(steps.iter().map(|step| step.step_name(&owner.name).subject()));
                    // A rate holds a plugin back if it needs more than a second for its lag.
                    let least = steps.iter().filter_map(|step| step.follow.as_ref()?.rate).min();
                    rate = least.filter(|rate| self.lag > i64::from(*rate));
                }
            }
            Some(GroupOwner::Connector { name }) => {
                let is_paused = image.connector(&name).is_some_and(|it| it.target != TargetState::Running);
                holds.extend(is_paused.then_some(Hold::Paused));
                subjects.push(ProblemSubject::connector(&name));
            }
            Some(GroupOwner::Redrive { .. }) => {}
            // A worker of the HTTP port can hold a lock for longer than it stays a member.
            None if self.queue.is_some_and(|it| it.in_flight > 0) => {}
            None => holds.extend((self.group.members == 0).then_some(Hold::NoConsumers)),
        }
        match self.queue {
            Some(queue) if queue.is_full => holds.push(Hold::QueueFull),
            Some(queue) => subjects.push(ProblemSubject::queue(name, topic, Some(PartitionId::new(queue.partition)))),
            None => {}
        }
        let problem = subjects.iter().filter_map(|subject| facts.problems.get(subject)).min_by_key(|code| rank(code));
        holds.extend(problem.map(|code| Hold::Halted { problem: code.clone() }));
        if holds.is_empty() {
            holds.extend(rate.map(|per_second| Hold::Rate { per_second }));
        }
        let is_throttled =
            |own: &&ConsumerReport| facts.throttled.iter().any(|it| it.id == own.id && it.principal == own.principal);
        holds.extend(self.group.consumers.iter().find(is_throttled).map(|it| Hold::Quota { client: it.id.clone() }));
        holds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(partition: i32) -> BacklogQuery {
        let topic = TopicId::new(uuid::Uuid::from_u128(7));
        BacklogQuery { topic, partition, offset: 0, reads_committed: true, consumer: None, client: None, until: None }
    }

    #[test]
    fn lag_that_no_leader_has_examined_is_not_known_to_be_a_backlog() {
        let uncommitted = BacklogQuery { client: Some("new".to_owned()), ..query(3) };
        let found = Some(BacklogReport { records: 2, exact: true, ..BacklogReport::default() });
        let mut facts = LeaderFacts::default();
        facts.add(
            vec![query(0), query(1), uncommitted.clone()],
            Report { backlogs: vec![found, None, found], ..Report::default() },
        );
        // This report has no answer to its query.
        facts.add(vec![query(2)], Report::default());
        let all = [query(0), query(1), query(2), uncommitted].map(|query| facts.backlog(&query, 5));
        assert_eq!(all.map(|it| (it.records, it.is_undecided)), [(2, false), (5, true), (5, true), (5, true)]);
    }

    #[test]
    fn the_watch_sends_all_its_queries() {
        let sizes = |count: i32, is_patient: bool| {
            Vec::from_iter(requests((0..count).map(query).collect(), is_patient).iter().map(|it| it.backlogs.len()))
        };
        assert_eq!(sizes(10_001, true), [10_000, 1]);
        assert_eq!(sizes(10_001, false), [10_000]);
        assert_eq!(sizes(0, true), [0]);
    }
}
