//! Share groups: members, sessions, acknowledgements, offsets, and the requests to the share coordinator.
//!
//! The codes of errors are compared, but not their messages.

use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::describe_share_group_offsets_request::*;
use millrace_protocol::messages::share_fetch_request::AcknowledgementBatch;
use millrace_protocol::messages::*;
use millrace_protocol::queues::StateBatch;
use millrace_tests::delay;
use millrace_tests::queue::{ACCEPT, Member, REJECT, RELEASE, RENEW};
use uuid::Uuid;

use super::admin::altered;
use super::batch::Raw;
use super::data::produce_to;
use super::script::{Script, Side};
use super::topics::name;
use super::{Pair, text};

/// The fields that Millrace adds, and those that are not compared.
const HIDDEN: &[&str] = &["error_message", "acknowledge_error_message", "counts", "progress", "records"];

pub fn all(pair: &mut Pair) {
    for version in [1, 2] {
        let topic = format!("queue-{version}");
        let mut queue =
            Queue { script: pair.script(format!("Queues, version {version}")).without(HIDDEN), topic, version };
        queue.prepare();
        queue.members();
        queue.sessions();
        queue.acknowledgements();
        queue.offsets();
    }
    states(&mut pair.script("Share states").without(HIDDEN));
}

pub fn create(script: &mut Script<'_>, topic: &str, partitions: i32) {
    let topic =
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(partitions).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    script.until(7, |_| request.clone(), |_, _| true);
    delay::for_kafka(std::time::Duration::from_millis(500));
}

/// Sends the requests for other kinds of groups.
pub fn as_other_groups(script: &mut Script<'_>, group: &str, topic: &str) {
    let (id, ids) = (|| GroupId(text(group)), || vec![GroupId(text(group))]);
    script.step("DescribeGroups", 6, |_| DescribeGroupsRequest::default().with_groups(ids()), |_, _| {});
    script.step(
        "ConsumerGroupDescribe",
        1,
        |_| ConsumerGroupDescribeRequest::default().with_group_ids(ids()),
        |_, _| {},
    );
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(id())
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(9_000);
    let join = join.with_subscribed_topic_names(Some(vec![name(topic)])).with_topic_partitions(Some(Vec::new()));
    script.step("ConsumerGroupHeartbeat", 1, |_| join.clone(), |_, _| {});
    let protocols = vec![join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"))];
    let join = JoinGroupRequest::default()
        .with_group_id(id())
        .with_session_timeout_ms(10_000)
        .with_protocol_type(text("consumer"));
    script.step("JoinGroup", 9, |_| join.clone().with_protocols(protocols.clone()), |_, _| {});
    let offsets = offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![<_>::default()]);
    script.step(
        "OffsetCommit",
        9,
        |_| OffsetCommitRequest::default().with_group_id(id()).with_topics(vec![offsets.clone()]),
        |_, _| {},
    );
    let wanted = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(id()).with_topics(None);
    script.step("OffsetFetch", 9, |_| OffsetFetchRequest::default().with_groups(vec![wanted.clone()]), |_, _| {});
    script.step("ListGroups", 5, |_| ListGroupsRequest::default(), |_, it| it.groups.retain(|it| it.group_id == id()));
    script.step("DeleteGroups", 3, |_| DeleteGroupsRequest::default().with_groups_names(ids()), |_, _| {});
}

/// A topic, and a group with the same name.
struct Queue<'a> {
    script: Script<'a>,
    topic: String,
    version: i16,
}

fn member(side: &Side, topic: &str, id: &str) -> Member {
    Member { group: topic.to_owned(), id: id.to_owned(), topic: side.topic_id(topic), partition: 0 }
}

/// Advances the epoch of a session, unless the whole request was refused.
fn advance(side: &mut Side, id: &str, code: i16) {
    *side.epochs.entry(id.to_owned()).or_default() += i32::from(code == 0);
}

impl Queue<'_> {
    fn prepare(&mut self) {
        create(&mut self.script, &self.topic, 1);
        let configs = vec![altered(32, &self.topic, &[("share.auto.offset.reset", 0, Some("earliest"))])];
        self.script.step(
            "configs",
            1,
            |_| IncrementalAlterConfigsRequest::default().with_resources(configs.clone()),
            |_, _| {},
        );
        self.script.repeat(3, 9, &produce_to(&self.topic, 0, Some(Raw::default().bytes()), -1), |_, _| {});
    }

    fn beat(&mut self, step: &str, change: impl Fn(&Side, ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatRequest) {
        let request = |side: &Side| change(side, member(side, &self.topic, "a").heartbeat(0, &self.topic));
        self.script.step(step, 1, request, |_, it| it.member_epoch = it.member_epoch.min(1));
    }

    fn describe(&mut self, step: &str) {
        let ids = [self.topic.as_str(), "unknown", ""].map(|id| GroupId(text(id)));
        let request =
            ShareGroupDescribeRequest::default().with_group_ids(ids.into()).with_include_authorized_operations(true);
        self.script.step(
            step,
            1,
            |_| request.clone(),
            |_, response| {
                response.groups.sort_by_key(|group| group.group_id.clone());
                for group in &mut response.groups {
                    (group.group_epoch, group.assignment_epoch) = (0, 0);
                    group.members.iter_mut().for_each(|member| member.member_epoch = 0);
                }
            },
        );
    }

    fn members(&mut self) {
        self.beat("no group", |_, it| it.with_group_id(GroupId(text(""))));
        self.beat("no member", |_, it| it.with_member_id(text("")));
        self.beat("a long member", |_, it| it.with_member_id(text(&"m".repeat(37))));
        self.beat("no rack", |_, it| it.with_rack_id(Some(text(""))));
        self.beat("no topics", |_, it| it.with_subscribed_topic_names(None));
        self.beat("empty topics", |_, it| it.with_subscribed_topic_names(Some(Vec::new())));
        for epoch in [-2, -1, 1] {
            self.beat(&format!("epoch {epoch} without the group"), |_, it| it.with_member_epoch(epoch));
        }
        let request = |side: &Side| member(side, &self.topic, "a").heartbeat(0, &self.topic);
        self.script.until(1, request, |side, it| {
            side.epochs.insert("beat".to_owned(), it.member_epoch);
            it.assignment.as_ref().is_some_and(|it| !it.topic_partitions.is_empty())
        });
        self.beat("stays", |side, it| it.with_member_epoch(side.epochs["beat"]).with_subscribed_topic_names(None));
        self.beat("a later epoch", |_, it| it.with_member_epoch(99));
        self.beat("a stranger", |_, it| it.with_member_id(text("stranger")).with_member_epoch(1));
        self.beat("a stranger leaves", |_, it| it.with_member_id(text("stranger")).with_member_epoch(-1));
        self.describe("describe");
        as_other_groups(&mut self.script, &self.topic, &self.topic);
    }

    /// The response gets one range for each record.
    fn fetch(&mut self, step: &str, id: &str, change: impl Fn(ShareFetchRequest) -> ShareFetchRequest) {
        let request = |side: &Side| {
            let epoch = side.epochs.get(id).copied().unwrap_or(0);
            change(member(side, &self.topic, id).fetch(epoch, 100, 1_500).with_share_acquire_mode(0))
        };
        self.script.step_on(id, step, self.version, request, |side, response| {
            advance(side, id, response.error_code);
            for ranges in
                response.responses.iter_mut().flat_map(|it| &mut it.partitions).map(|it| &mut it.acquired_records)
            {
                let each = ranges.iter().flat_map(|it| {
                    (it.first_offset..=it.last_offset).map(|at| it.clone().with_first_offset(at).with_last_offset(at))
                });
                *ranges = each.collect();
            }
        });
    }

    fn acknowledge(&mut self, step: &str, id: &str, change: impl Fn(&Member, i32) -> ShareAcknowledgeRequest) {
        let request = |side: &Side| {
            let request = change(&member(side, &self.topic, id), side.epochs.get(id).copied().unwrap_or(0));
            request.clone().with_is_renew_ack(request.is_renew_ack && self.version > 1)
        };
        self.script.step_on(id, step, self.version, request, |side, response| advance(side, id, response.error_code));
    }

    fn sessions(&mut self) {
        let accept = AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![ACCEPT] };
        self.fetch("no group", "a", |it| it.with_group_id(None));
        self.fetch("no member", "a", |it| it.with_member_id(None));
        self.fetch("an empty member", "a", |it| it.with_member_id(Some(text(""))));
        for epoch in [-2, -1, 1] {
            self.fetch(&format!("epoch {epoch} without a session"), "a", |it| it.with_share_session_epoch(epoch));
        }
        self.fetch("opens and acknowledges", "a", |mut it| {
            it.topics[0].partitions[0].acknowledgement_batches.push(accept.clone());
            it
        });
        for epoch in [-1, 0, 1] {
            self.acknowledge(&format!("acknowledges at epoch {epoch} without a session"), "a", |it, _| {
                it.acknowledge(epoch, &[])
            });
        }
        self.fetch("an unknown topic", "c", |mut it| {
            it.topics[0].topic_id = Uuid::from_u128(77);
            it
        });
        self.fetch("an unknown partition", "d", |mut it| {
            it.topics[0].partitions[0].partition_index = 7;
            it
        });
        self.fetch("opens", "a", |it| it);
        self.fetch("a stale epoch", "a", |it| it.with_share_session_epoch(7));
        self.fetch("nothing is left", "a", |it| it.with_max_wait_ms(100));
        self.fetch("opens another", "b", |it| it.with_max_wait_ms(100));
    }

    fn acknowledgements(&mut self) {
        for ranges in [
            &[(0, 2, &[ACCEPT][..]), (1, 3, &[ACCEPT])][..],
            &[(0, 1, &[ACCEPT]), (1, 2, &[ACCEPT])],
            &[(3, 4, &[ACCEPT]), (0, 1, &[ACCEPT])],
            &[(2, 1, &[ACCEPT])],
            &[(0, 2, &[ACCEPT, ACCEPT])],
            &[(0, 0, &[])],
            &[(0, 0, &[5])],
            &[(0, 0, &[-1])],
            &[(7, 20, &[ACCEPT])],
            &[(20, 21, &[ACCEPT])],
            &[(0, 0, &[RENEW])],
            &[],
            &[(0, 1, &[ACCEPT]), (2, 5, &[RELEASE, REJECT, 0, ACCEPT]), (7, 7, &[RELEASE])],
            &[(0, 1, &[ACCEPT])],
            &[(5, 6, &[ACCEPT])],
            &[(2, 2, &[ACCEPT])],
        ] {
            self.acknowledge(&format!("{ranges:?}"), "a", |it, epoch| it.acknowledge(epoch, ranges));
        }
        self.acknowledge("of another member", "b", |it, epoch| it.acknowledge(epoch, &[(6, 6, &[ACCEPT])]));
        self.acknowledge("a stale epoch", "a", |it, epoch| it.acknowledge(epoch - 1, &[(6, 6, &[ACCEPT])]));
        self.acknowledge("an unknown partition", "a", |it, epoch| {
            Member { partition: 7, ..it.clone() }.acknowledge(epoch, &[(0, 0, &[ACCEPT])])
        });
        self.acknowledge("an unknown topic", "a", |it, epoch| {
            Member { topic: Uuid::from_u128(77), ..it.clone() }.acknowledge(epoch, &[(0, 0, &[ACCEPT])])
        });
        if self.version > 1 {
            self.fetch("renews and asks for records", "a", |it| it.with_is_renew_ack(true));
        }
        self.acknowledge("closes the other", "b", |it, _| it.acknowledge(-1, &[]));
        self.fetch("acknowledges and gets the released ones", "a", |mut it| {
            let accept = AcknowledgementBatch { first_offset: 6, last_offset: 6, acknowledge_types: vec![ACCEPT] };
            it.topics[0].partitions[0].acknowledgement_batches.push(accept);
            it
        });
        self.acknowledge("closes", "a", |it, _| it.acknowledge(-1, &[(2, 2, &[ACCEPT])]));
        self.fetch("after the end", "a", |it| it);
    }

    fn starts(&mut self, step: &str) {
        let named = [(self.topic.as_str(), vec![0]), ("unknown", vec![0])];
        let named = named
            .map(|(topic, partitions)| DescribeShareGroupOffsetsRequestTopic { topic_name: name(topic), partitions });
        for (version, group, topics) in [
            (0, &*self.topic, None),
            (1, &self.topic, None),
            (1, &self.topic, Some(named.to_vec())),
            (1, "unknown", None),
        ] {
            let (step, wanted) = (
                format!("{step} of {group}, {}", topics.is_some()),
                DescribeShareGroupOffsetsRequestGroup { group_id: GroupId(text(group)), topics },
            );
            self.script.step(
                &step,
                version,
                |_| DescribeShareGroupOffsetsRequest { groups: vec![wanted.clone()] },
                |_, response| {
                    response.groups[0].topics.sort_by_key(|topic| topic.topic_name.clone());
                },
            );
        }
    }

    fn alter_and_delete(&mut self, state: &str, group: &str) {
        use alter_share_group_offsets_request::*;
        use delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
        let group_id = || GroupId(text(group));
        for (topic, partition_index) in [("unknown", 0), (&*self.topic, 7), (&self.topic, 0)] {
            let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: 4 }];
            let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: name(topic), partitions }];
            let request = AlterShareGroupOffsetsRequest { group_id: group_id(), topics };
            self.script.step(&format!("alters {topic}-{partition_index} {state}"), 0, |_| request.clone(), |_, _| {});
        }
        self.starts(&format!("altered starts {state}"));
        for topic in ["unknown", &self.topic, &self.topic] {
            let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: name(topic) }];
            let request = DeleteShareGroupOffsetsRequest { group_id: group_id(), topics };
            self.script.step(&format!("deletes {topic} {state}"), 0, |_| request.clone(), |_, _| {});
        }
    }

    fn offsets(&mut self) {
        let group = self.topic.clone();
        self.alter_and_delete("with a member", &group);
        self.alter_and_delete("without a group", "");
        self.beat("leaves", |_, it| it.with_member_epoch(-1));
        self.describe("describe without members");
        self.alter_and_delete("without members", &group);
        self.starts("deleted starts");
        self.script.step(
            "deletes the group",
            3,
            |_| DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(&group))]),
            |_, _| {},
        );
        self.describe("describe after the deletion");
    }
}

fn states(script: &mut Script<'_>) {
    create(script, "states", 1);
    macro_rules! ask {
        ($step:expr, $version:expr, $module:ident::$request:ident::$topic:ident, $partition:expr) => {
            let request = |side: &Side| {
                let topics = vec![$module::$topic { topic_id: side.topic_id("states"), partitions: vec![$partition] }];
                $request { group_id: text("raw"), topics }
            };
            script.step(&$step.to_string(), $version, request, |_, _| {});
        };
    }
    use {
        delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
        read_share_group_state_request as read, read_share_group_state_summary_request as summary,
        write_share_group_state_request as write,
    };
    let acknowledged = vec![StateBatch {
        first_offset: 7,
        last_offset: 9,
        delivery_state: 2,
        delivery_count: 1,
        ..StateBatch::default()
    }];
    for (round, partition) in [("new", 0), ("again", 0), ("unknown", 7), ("negative", -1)] {
        for (state_epoch, leader_epoch) in [(5, 2), (4, 1)] {
            let at = format!("{round} at the epochs {state_epoch} and {leader_epoch}");
            for version in [0, 1] {
                let change = write::PartitionData::default()
                    .with_partition(partition)
                    .with_start_offset(6)
                    .with_state_batches(acknowledged.clone());
                let change = change
                    .with_state_epoch(state_epoch)
                    .with_leader_epoch(leader_epoch)
                    .with_delivery_complete_count(3);
                ask!(
                    format!("write, {at}"),
                    version,
                    write::WriteShareGroupStateRequest::WriteStateData,
                    change.clone()
                );
                let wanted = summary::PartitionData { partition, leader_epoch };
                ask!(
                    format!("summary, {at}"),
                    version,
                    summary::ReadShareGroupStateSummaryRequest::ReadStateSummaryData,
                    wanted.clone()
                );
            }
            ask!(
                format!("read, {at}"),
                0,
                read::ReadShareGroupStateRequest::ReadStateData,
                read::PartitionData { partition, leader_epoch }
            );
            let first = initialize::PartitionData { partition, state_epoch, start_offset: 5 };
            ask!(
                format!("initialize, {at}"),
                0,
                initialize::InitializeShareGroupStateRequest::InitializeStateData,
                first.clone()
            );
            ask!(
                format!("read again, {at}"),
                0,
                read::ReadShareGroupStateRequest::ReadStateData,
                read::PartitionData { partition, leader_epoch }
            );
        }
        if round != "new" {
            ask!(
                format!("delete, {round}"),
                0,
                delete::DeleteShareGroupStateRequest::DeleteStateData,
                delete::PartitionData { partition }
            );
        }
    }
}
