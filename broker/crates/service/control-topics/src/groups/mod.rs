//! Lists, describes, moves and deletes groups of all kinds.
//!
//! The list and the sums of lag and backlog come from the [statistics](millrace_control::stats), and can be some seconds old.
//! Members, offsets and the backlogs of partitions are read for each request.

mod cancel;
mod seek;

use futures::future::join;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::reports::GroupReport;
use millrace_api::{
    Backlog, DeleteGroupQuery, ErrorKind, GroupDetail, GroupMember, GroupOwner, GroupPosition, GroupState,
    GroupSummary, Page, PageQuery, Revision, TopicLag,
};
use millrace_client::{Client, ClientError, ConfigOwner, CoordinatorKind, Retry};
use millrace_control::requests::{self, client_for, failure, partition_of, refusal};
use millrace_control::stats::{
    AccountScope, Accounts, ClusterStats, REPORT_LIMIT, has_all_partitions_waiting, other_partitions, owner_of_group,
};
use millrace_control::{ClusterMetadata, ControlError, ControlOptions, Guard, NodeHandles, PartialPage, required};
use millrace_group_reader as read;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_model::message;
use millrace_share::Queues;
use millrace_topic_io::TopicIo;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The most topics in the summary of a group.
const MOST_TOPICS: usize = 20;
/// The longest name of a group that Kafka's protocol can carry.
const LONGEST_NAME: usize = i16::MAX as usize;
/// A coordinator that has just taken over loads its groups or transactions first.
pub(crate) const WHILE_LOADING: Retry<ClientError> =
    Retry { is_retriable: is_passing, ..Retry::within(Duration::from_secs(3)) };

fn is_passing(error: &ClientError) -> bool {
    error.is_of_restart() || matches!(error, ClientError::NoCoordinator(_))
}

/// A group with its members.
type FoundGroup = (GroupState, Vec<GroupMember>);

/// Lists, describes and deletes groups, changes their offsets, and watches those that this node coordinates.
#[derive(Debug)]
pub struct GroupService {
    pub(crate) guard: Arc<Guard>,
    pub(crate) metadata: Arc<dyn ClusterMetadata>,
    pub(crate) io: Option<Arc<TopicIo>>,
    queues: Option<Queues>,
    pub(crate) stats: Option<Arc<ClusterStats>>,
}

impl GroupService {
    /// Returns the service of a node.
    pub fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        stats: Option<Arc<ClusterStats>>,
    ) -> Self {
        let (io, queues) = node.map(|node| (Arc::clone(&node.io), node.queues.clone())).unzip();
        Self { guard, metadata: Arc::clone(&options.metadata), io, queues, stats }
    }

    /// Returns a part of the groups that the caller may describe, by name.
    pub async fn list(&self, caller: &Caller, page: &PageQuery) -> Result<PartialPage<GroupSummary>, ControlError> {
        self.guard.admit(caller)?;
        let (accounts, image) = (required(&self.stats)?.accounts().await, self.metadata.image());
        let groups = &accounts.groups;
        let visible = groups
            .by_name
            .values()
            .filter(|it| self.guard.may(caller, Operation::Describe, Resource::group(&it.group.name)));
        let page = page.select(visible, |it| &it.group.name);
        let describe =
            |group| summary((&self.guard, caller), &image, &accounts, group, |topic| self.sees(caller, topic));
        Ok((page.map(describe), groups.unanswered.clone()))
    }

    /// Returns a group with its members.
    ///
    /// # Errors
    /// Fails if there is no such group, or if its coordinator does not answer.
    pub async fn group_detail(&self, caller: &Caller, name: &str) -> Result<GroupDetail, ControlError> {
        self.guard.authorize(caller, Operation::Describe, Resource::group(name))?;
        let (group, members) = self.find_group(caller, name).await?.ok_or_else(|| unknown(name))?;
        let mut settings = Vec::new();
        if group.is_share() {
            let io = required(&self.io)?;
            settings =
                requests::configs(&self.guard, (io, &self.metadata.image()), caller, ConfigOwner::Group, name).await?;
        }
        settings.retain(|it| !["consumer.", "streams."].iter().any(|kind| it.name.starts_with(kind)));
        let accounts = required(&self.stats)?.accounts().await;
        let (groups, image) = (&accounts.groups, self.metadata.image());
        let topics = groups.by_name.get(name).map(|it| it.topics.clone()).unwrap_or_default();
        let report = GroupReport::new(group, members.len(), topics);
        let summary = summary((&self.guard, caller), &image, &accounts, &report, |topic| self.sees(caller, topic));
        Ok(GroupDetail { summary, members, settings, unanswered: groups.unanswered.clone() })
    }

    /// Returns a part of the offsets of a group, by topic and partition. `search` looks at the topics.
    ///
    /// # Errors
    /// Fails like [`Self::group_detail`].
    pub async fn group_offsets(
        &self,
        caller: &Caller,
        name: &str,
        page: &PageQuery,
    ) -> Result<Page<GroupPosition>, ControlError> {
        self.guard.authorize(caller, Operation::Describe, Resource::group(name))?;
        let (client, image) = (client_for(&self.io, caller)?, self.metadata.image());
        let (group, members) = self.find_group(caller, name).await?.ok_or_else(|| unknown(name))?;
        let (mut all, _) =
            read::committed_offsets(&client, &group, &members).await.map_err(|error| failed(name, &error))?;
        all.retain(|it| image.topic(&it.topic).is_some());
        if has_all_partitions_waiting(&image, &group, members.len()) {
            add_partitions_without_offset(&image, &mut all);
        }
        let mut page = page.select(all, |it| &it.topic);
        let located =
            page.entries.iter().filter_map(|it| Some(partition_of(&image, image.topic(&it.topic)?, it.partition)));
        let partitions: Vec<_> = located.collect();
        // The offsets of a leader that does not answer have no end.
        let limit = required(&self.io)?.cluster.stretch(REPORT_LIMIT);
        let ends = read::add_ends(&client, &mut page.entries, &partitions, limit);
        let (_, accounts) = join(ends, required(&self.stats)?.take_accounts(AccountScope::Group(name))).await;
        for position in &mut page.entries {
            let all = accounts.of(name, &position.topic);
            let account =
                all.binary_search_by_key(&position.partition, |it| it.partition).ok().and_then(|at| all.get(at));
            position.backlog = account.map(|it| self.guard.visible_backlog(caller, it.backlog.clone()));
            if position.committed_offset.is_none() && position.queue.is_none() {
                position.lag = account.filter(|account| !account.is_undecided).map(|account| account.lag);
            }
        }
        Ok(page)
    }

    /// Deletes a group with its offsets, or only checks that. Returns the revision of these offsets.
    ///
    /// # Errors
    /// Fails like [`Self::group_detail`], and while the group has members or belongs to a plugin or a sink that is not stopped.
    pub async fn delete_group(
        &self,
        caller: &Caller,
        name: &str,
        query: &DeleteGroupQuery,
    ) -> Result<Revision, ControlError> {
        self.guard.authorize(caller, Operation::Delete, Resource::group(name))?;
        let client = client_for(&self.io, caller)?;
        let (group, members) = self.find_group(caller, name).await?.ok_or_else(|| unknown(name))?;
        check_idle(&self.metadata.image(), name, &members)?;
        let (positions, _) =
            read::committed_offsets(&client, &group, &[]).await.map_err(|error| failed(name, &error))?;
        let revision = revision_of(&positions);
        if query.expect.as_ref().is_some_and(|expected| *expected != revision) {
            return Err(moved(name));
        }
        if !query.dry_run {
            let deleted =
                async { client.delete_group(client.coordinator(CoordinatorKind::Group, name).await?, name).await };
            deleted.await.map_err(|error| failed(name, &error))?;
            required(&self.stats)?.expire_groups().await;
        }
        Ok(revision)
    }

    /// Returns a group with its members, if it exists. They have only the partitions that the caller may see.
    async fn find_group(&self, caller: &Caller, name: &str) -> Result<Option<FoundGroup>, ControlError> {
        if name.is_empty() || name.len() > LONGEST_NAME {
            return Err(refusal(
                ErrorKind::InvalidRequest,
                message!("the name of a group has 1 to {LONGEST_NAME} bytes"),
            ));
        }
        // Asking for a coordinator would create this topic.
        if self.metadata.image().topic(CONSUMER_OFFSETS).is_none() {
            return Ok(None);
        }
        let client = client_for(&self.io, caller)?;
        let mut found = WHILE_LOADING.run(|| find(&client, name)).await.map_err(|error| failed(name, &error))?;
        for member in found.iter_mut().flat_map(|(_, members)| members) {
            member.partitions.retain(|(topic, _)| self.sees(caller, topic));
        }
        Ok(found)
    }

    fn sees(&self, caller: &Caller, topic: &str) -> bool {
        self.guard.may(caller, Operation::Describe, Resource::topic(topic))
    }
}

/// Adds the other partitions of the topics in which a group has offsets.
fn add_partitions_without_offset(image: &Image, positions: &mut Vec<GroupPosition>) {
    let mut missing = Vec::new();
    for of_topic in positions.chunk_by(|one, other| one.topic == other.topic) {
        let Some(GroupPosition { topic, .. }) = of_topic.first() else { continue };
        for partition in other_partitions(image, topic, of_topic.iter().map(|position| position.partition).collect()) {
            missing.push(GroupPosition { topic: topic.clone(), partition, ..GroupPosition::default() });
        }
    }
    positions.append(&mut missing);
    positions.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
}

async fn find(client: &Client, name: &str) -> Result<Option<FoundGroup>, ClientError> {
    let coordinator = client.coordinator(CoordinatorKind::Group, name).await?;
    let listed = read::list(client, vec![coordinator]).await?;
    let Some(group) = listed.into_iter().find(|it| it.name == name) else { return Ok(None) };
    let members = read::members(client, &group).await?;
    Ok(Some((group, members)))
}

/// Describes a group with its lag and its backlog in some of its topics.
pub(crate) fn summary(
    (guard, caller): (&Guard, &Caller),
    image: &Image,
    accounts: &Accounts,
    report: &GroupReport,
    is_shown: impl Fn(&str) -> bool,
) -> GroupSummary {
    let mut shown: Vec<_> = report.topics.iter().filter(|it| is_shown(&it.topic)).collect();
    shown.sort_by_key(|it| std::cmp::Reverse(it.lag));
    let lag = shown.iter().try_fold(0_u64, |sum, it| Some(sum.saturating_add(it.lag?)));
    let lag = lag.filter(|_| !shown.is_empty());
    let (name, mut topics) = (&report.group.name, accounts.topics_of(&report.group.name));
    topics.retain(|topic| is_shown(topic.as_str()));
    let partitions = topics.iter().flat_map(|topic| accounts.of(name, topic));
    let is_complete = !topics.is_empty() && topics.iter().all(|topic| accounts.is_complete(name, topic));
    let backlog = is_complete.then(|| Backlog::sum(partitions.map(|it| &it.backlog)));
    GroupSummary {
        title: step_title(guard, caller, image, name),
        group: report.group.clone(),
        owner: owner_of_group(image, &report.group.name),
        members: report.members,
        lag,
        backlog: backlog.map(|it| guard.visible_backlog(caller, it)),
        topic_count: shown.len(),
        topics: shown.iter().take(MOST_TOPICS).map(|it| TopicLag { topic: it.topic.clone(), lag: it.lag }).collect(),
    }
}

/// Returns the title of the step of a query that has its offsets in a group, if the caller may see that query.
fn step_title(guard: &Guard, caller: &Caller, image: &Image, group: &str) -> Option<String> {
    let GroupOwner::Plugin { topic, name } = owner_of_group(image, group)? else { return None };
    let results = image.topic(&topic).filter(|_| guard.may_topic(caller, Operation::DescribeConfigs, &topic))?;
    millrace_api::title_of_step(results, &name)
}

/// Refuses a change of a group that somebody uses. The coordinator does that too, with an error code that does not say who.
fn check_idle(image: &Image, name: &str, members: &[GroupMember]) -> Result<(), ControlError> {
    let reason = match (owner_of_group(image, name).filter(|_| image.is_group_of_follower(name)), members.first()) {
        (Some(GroupOwner::Plugin { topic, name }), _) => {
            message!(
                "holds the offsets of the plugin {name} of {topic}; use \
                 `millrace plugin reset`, or remove the plugin"
            )
        }
        (Some(GroupOwner::Connector { name }), _) => {
            message!(
                "holds the offsets of the connector {name}; stop the connector first with `millrace connector stop`"
            )
        }
        (_, Some(GroupMember { client, host, .. })) => message!(
            "has active members ({}), such as {client:.100} at {host:.100}; stop all of them, and try again",
            members.len()
        ),
        _ => return Ok(()),
    };
    Err(refusal(ErrorKind::Conflict, message!("the group {name:.250} {reason}")))
}

fn revision_of(positions: &[GroupPosition]) -> Revision {
    Revision::of(&positions.iter().map(|at| json!([at.topic, at.partition, at.committed_offset])).collect())
}

fn moved(name: &str) -> ControlError {
    let reason = message!(
        "the group {name:.250} has got other offsets after this change was shown, so nothing has changed; look at it again"
    );
    refusal(ErrorKind::Conflict, reason)
}

fn unknown(name: &str) -> ControlError {
    refusal(ErrorKind::NotFound, message!("there is no group {name:.250}"))
}

fn failed(name: &str, error: &ClientError) -> ControlError {
    failure(&message!("the group {name:.250}"), error)
}
