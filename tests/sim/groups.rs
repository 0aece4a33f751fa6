//! A member of a consumer group that commits offsets. No committed offset may be lost or decrease, whichever node
//! coordinates the group and whichever member owns the partition.
//!
//! A commit whose response was lost can still take effect while its member is in the group. Therefore the member leaves
//! the group and joins it with another member id.
//!
//! The offsets are counters that have no records. After a power loss, the broker moves offsets beyond the end of a log back, so the
//! member then commits only offsets that it could have read. It checks that these stay, and keeps its counters in their metadata.

use crate::client::{Client, Outcome, Role};
use crate::node::TOPIC;
use millrace_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use millrace_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};
use millrace_protocol::{ErrorCode, StrBytes};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use uuid::Uuid;

/// The group id of all members.
pub const GROUP: &str = "readers";

const COMMITS: u64 = 10;
/// The member epoch of a heartbeat that leaves the group.
const LEAVES: i32 = -1;

/// The committed offsets. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct Committed(Arc<Mutex<BTreeMap<i32, Progress>>>);

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// The last offset whose commit was acknowledged.
    acknowledged: i64,
    /// The highest offset in any commit request.
    attempted: i64,
}

impl Committed {
    fn of(&self, partition: i32) -> Progress {
        self.0.lock().unwrap().get(&partition).copied().unwrap_or_default()
    }

    fn change(&self, partition: i32, change: impl FnOnce(&mut Progress)) {
        change(self.0.lock().unwrap().entry(partition).or_default());
    }
}

struct Member {
    client: Client,
    committed: Committed,
    /// True if no committed offset is beyond the high watermark.
    stays_within_log: bool,
    /// The number of times that the member has joined the group.
    joined: u32,
    epoch: i32,
    topic: Uuid,
    /// The assigned partitions with their last committed offsets.
    partitions: BTreeMap<i32, i64>,
}

pub async fn commit_and_check(client: Client, committed: Committed, stays_within_log: bool) -> Outcome<()> {
    let partitions = BTreeMap::new();
    let mut member =
        Member { client, committed, stays_within_log, joined: 1, epoch: 0, topic: Uuid::nil(), partitions };
    let mut commits = 0;
    while member.client.goes_on(commits, COMMITS) {
        member.client.idle().await;
        if member.partitions.is_empty() || member.client.random.below(4) == 0 {
            member.beat().await?;
        } else {
            commits += u64::from(member.commit().await?);
        }
    }
    member.leave().await;
    for partition in 0..member.client.partitions {
        while member.read(partition).await?.is_none() {
            member.client.pause().await;
        }
    }
    member.client.note(format!("{commits} commits, joined {} times", member.joined));
    Ok(())
}

impl Member {
    fn id(&self) -> StrBytes {
        StrBytes::from_string(format!("{}-{}", self.client.name, self.joined))
    }

    fn heartbeat(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let partitions: Vec<_> = self.partitions.keys().copied().collect();
        let owned = TopicPartitions::default().with_topic_id(self.topic).with_partitions(partitions);
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group())
            .with_member_id(self.id())
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(5_000)
            .with_subscribed_topic_names(Some(vec![topic()]))
            .with_topic_partitions(Some(if self.partitions.is_empty() { Vec::new() } else { vec![owned] }))
    }

    /// Sends a heartbeat, and applies the assignment in the response.
    async fn beat(&mut self) -> Outcome<()> {
        let answer = match self.client.ask(Role::Groups, 1, &self.heartbeat(self.epoch)).await {
            Ok(answer) => answer,
            Err(reason) => {
                self.client.note(format!("heartbeat: {reason}"));
                self.client.pause().await;
                return Ok(());
            }
        };
        if answer.error_code != 0 {
            self.refused("heartbeat", answer.error_code);
            self.client.pause().await;
            return Ok(());
        }
        self.epoch = answer.member_epoch;
        let Some(assignment) = answer.assignment else { return Ok(()) };
        let (mut partitions, joined) = (BTreeMap::new(), self.joined);
        for topic in assignment.topic_partitions {
            self.topic = topic.topic_id;
            for partition in topic.partitions {
                let offset = match self.partitions.get(&partition) {
                    Some(offset) => Some(*offset),
                    None => self.read(partition).await?,
                };
                // A partition whose offset cannot be read now is confirmed later.
                partitions.extend(offset.map(|offset| (partition, offset)));
            }
        }
        if self.joined == joined {
            if !partitions.keys().eq(self.partitions.keys()) {
                self.client.note(format!("epoch {}, partitions and offsets {partitions:?}", self.epoch));
            }
            self.partitions = partitions;
        }
        Ok(())
    }

    /// Reads the committed offset of a partition, and checks that it has not decreased. Returns `None` if it cannot be
    /// read now.
    async fn read(&mut self, partition: i32) -> Outcome<Option<i64>> {
        let asked = OffsetFetchRequestTopics::default().with_name(topic()).with_partition_indexes(vec![partition]);
        let asked = OffsetFetchRequestGroup::default()
            .with_group_id(group())
            .with_member_id((self.epoch > 0).then(|| self.id()))
            .with_member_epoch(if self.epoch > 0 { self.epoch } else { -1 })
            .with_topics(Some(vec![asked]));
        let acknowledged = self.committed.of(partition).acknowledged;
        let request = OffsetFetchRequest::default().with_groups(vec![asked]);
        let answer = match self.client.ask(Role::Groups, 9, &request).await {
            Ok(answer) => answer,
            Err(reason) => {
                self.client.note(format!("OffsetFetch: {reason}"));
                return Ok(None);
            }
        };
        let group = &answer.groups[0];
        let found = group.topics.first().map(|topic| &topic.partitions[0]);
        let code = found.map_or(0, |found| found.error_code);
        if group.error_code != 0 || code != 0 {
            self.refused("OffsetFetch", if group.error_code == 0 { code } else { group.error_code });
            return Ok(None);
        }
        let mut stored = found.map_or(0, |found| found.committed_offset.max(0));
        if let Some((counter, offset)) = found.and_then(|found| found.metadata.as_ref()?.split_once(' ')) {
            if offset.parse() != Ok(stored) {
                let name = &self.client.name;
                return Err(format!("{name}: offset {offset} of partition {partition} has moved to {stored}"));
            }
            stored = counter.parse().unwrap();
        }
        let Progress { attempted, .. } = self.committed.of(partition);
        if !(acknowledged..=attempted).contains(&stored) {
            return Err(format!(
                "{}: the group has offset {stored} of partition {partition}, and has committed {acknowledged} to {attempted}",
                self.client.name
            ));
        }
        Ok(Some(stored))
    }

    /// Commits the next offset of each partition. Returns true if the commit was acknowledged.
    async fn commit(&mut self) -> Outcome<bool> {
        let step = 1 + i64::try_from(self.client.random.below(9)).unwrap();
        let next: BTreeMap<_, _> =
            self.partitions.iter().map(|(partition, offset)| (*partition, offset + step)).collect();
        // Until the response arrives, the next owner can commit more.
        let before: Vec<_> = next.keys().map(|partition| self.committed.of(*partition).acknowledged).collect();
        let mut asked = Vec::new();
        for (&partition, &counter) in &next {
            let commit = OffsetCommitRequestPartition::default().with_partition_index(partition);
            asked.push(if self.stays_within_log {
                // A partition without a leader must not keep the member from committing.
                let offset = self.client.latest_offset(partition).await.unwrap_or(0);
                let metadata = StrBytes::from_string(format!("{counter} {offset}"));
                commit.with_committed_offset(offset).with_committed_metadata(Some(metadata))
            } else {
                commit.with_committed_offset(counter)
            });
            self.committed.change(partition, |progress| progress.attempted = progress.attempted.max(counter));
        }
        let request = OffsetCommitRequest::default()
            .with_group_id(group())
            .with_member_id(self.id())
            .with_generation_id_or_member_epoch(self.epoch)
            .with_topics(vec![OffsetCommitRequestTopic::default().with_name(topic()).with_partitions(asked)]);
        let answer = match self.client.ask(Role::Groups, 9, &request).await {
            Ok(answer) => answer,
            Err(reason) => {
                self.client.note(format!("OffsetCommit: {reason}"));
                self.leave().await;
                return Ok(false);
            }
        };
        if let Some(refused) = answer.topics[0].partitions.iter().find(|it| it.error_code != 0) {
            self.refused("OffsetCommit", refused.error_code);
            self.client.pause().await;
            return Ok(false);
        }
        for ((partition, offset), acknowledged) in next.iter().zip(before) {
            if acknowledged > *offset {
                let name = &self.client.name;
                return Err(format!("{name}: committed {offset} of partition {partition} after {acknowledged}"));
            }
            self.committed.change(*partition, |it| it.acknowledged = it.acknowledged.max(*offset));
        }
        self.partitions = next;
        Ok(true)
    }

    /// Leaves the group. The next heartbeat joins it as another member.
    async fn leave(&mut self) {
        loop {
            match self.client.ask(Role::Groups, 1, &self.heartbeat(LEAVES)).await {
                Ok(answer) => match ErrorCode::from_code(answer.error_code) {
                    Some(ErrorCode::None | ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound) => break,
                    _ => self.refused("leaving", answer.error_code),
                },
                Err(reason) => self.client.note(format!("leaving: {reason}")),
            }
            self.client.pause().await;
        }
        self.join_anew();
    }

    fn join_anew(&mut self) {
        (self.joined, self.epoch) = (self.joined + 1, 0);
        self.partitions.clear();
    }

    /// Handles an error of the coordinator.
    fn refused(&mut self, what: &str, code: i16) {
        let code = ErrorCode::from_code(code);
        self.client.note(format!("{what}: {code:?}"));
        match code {
            Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => self.join_anew(),
            // The next heartbeat returns the current epoch.
            Some(ErrorCode::StaleMemberEpoch) => {}
            _ => self.client.forget(Role::Groups),
        }
    }
}

fn group() -> GroupId {
    GroupId(StrBytes::from_static_str(GROUP))
}

fn topic() -> TopicName {
    TopicName(StrBytes::from_static_str(TOPIC))
}
