//! Shows the records of share groups and streams groups as JSON. Their types are generated from Kafka's definitions, whose field names they keep.

use super::GroupPart;
use millrace_coordinator::group::records::{ShareRecord, StreamsRecord};
use millrace_model::TopicId;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::TopicName;
use millrace_protocol::messages::streams_group_heartbeat_request as topology;
use millrace_protocol::stored;
use serde_json::{Map, Value};

trait ToJson {
    fn to_json(&self) -> Value;
}

impl<T: ToJson> ToJson for Option<T> {
    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_json)
    }
}

impl<T: ToJson> ToJson for Vec<T> {
    fn to_json(&self) -> Value {
        self.iter().map(T::to_json).collect()
    }
}

impl ToJson for StrBytes {
    fn to_json(&self) -> Value {
        self.as_str().into()
    }
}

impl ToJson for TopicName {
    fn to_json(&self) -> Value {
        self.0.to_json()
    }
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl ToJson for $number {
            fn to_json(&self) -> Value {
                Value::from(*self)
            }
        }
    )*};
}

numbers!(i8, i16, u16, i32, i64);

/// Shows structs as objects with these fields. A field in brackets is a topic id.
macro_rules! objects {
    ($($name:ty => $([$id:ident])? { $($field:ident),* })*) => {$(
        impl ToJson for $name {
            fn to_json(&self) -> Value {
                let mut object = Map::new();
                $(object.insert(stringify!($id).to_owned(), TopicId::new(self.$id).to_string().into());)?
                $(object.insert(stringify!($field).to_owned(), self.$field.to_json());)*
                Value::Object(object)
            }
        }
    )*};
}

objects! {
    stored::ShareGroupMetadataValue => { epoch, metadata_hash }
    stored::ShareGroupStatePartitionMetadataValue => { initializing_topics, initialized_topics, deleting_topics }
    stored::share_group_state_partition_metadata_value::TopicPartitionsInfo => [topic_id] { topic_name, partitions }
    stored::share_group_state_partition_metadata_value::TopicInfo => [topic_id] { topic_name }
    stored::ShareGroupTargetAssignmentMetadataValue => { assignment_epoch, assignment_timestamp }
    stored::ShareGroupMemberMetadataValue => { rack_id, client_id, client_host, subscribed_topic_names }
    stored::ShareGroupTargetAssignmentMemberValue => { topic_partitions }
    stored::share_group_target_assignment_member_value::TopicPartition => [topic_id] { partitions }
    stored::ShareGroupCurrentMemberAssignmentValue => { member_epoch, previous_member_epoch, state, assigned_partitions }
    stored::share_group_current_member_assignment_value::TopicPartitions => [topic_id] { partitions }

    stored::StreamsGroupMetadataValue => {
        epoch, metadata_hash, validated_topology_epoch, last_assignment_configs, stored_description_topology_epoch,
        failed_description_topology_epoch
    }
    stored::streams_group_metadata_value::LastAssignmentConfig => { key, value }
    stored::StreamsGroupTopologyValue => { epoch, subtopologies }
    stored::StreamsGroupTargetAssignmentMetadataValue => { assignment_epoch, assignment_timestamp }
    stored::StreamsGroupMemberMetadataValue => {
        instance_id, rack_id, client_id, client_host, rebalance_timeout_ms, topology_epoch, process_id, user_endpoint,
        client_tags
    }
    stored::StreamsGroupTargetAssignmentMemberValue => { active_tasks, standby_tasks, warmup_tasks }
    stored::StreamsGroupCurrentMemberAssignmentValue => {
        member_epoch, previous_member_epoch, state, active_tasks, standby_tasks, warmup_tasks,
        active_tasks_pending_revocation, standby_tasks_pending_revocation, warmup_tasks_pending_revocation
    }
    stored::streams_group_current_member_assignment_value::TaskIds => { subtopology_id, partitions, assignment_epochs }
    topology::Subtopology => {
        subtopology_id, source_topics, source_topic_regex, state_changelog_topics, repartition_sink_topics,
        repartition_source_topics, copartition_groups
    }
    topology::TopicInfo => { name, partitions, replication_factor, topic_configs }
    topology::CopartitionGroup => { source_topics, source_topic_regex, repartition_source_topics }
    topology::TaskIds => { subtopology_id, partitions }
    topology::KeyValue => { key, value }
    topology::Endpoint => { host, port }
}

pub(super) fn share(record: &ShareRecord) -> GroupPart<'_> {
    match record {
        ShareRecord::Group(value) => ("group", None, value.as_ref().map(ToJson::to_json)),
        ShareRecord::Partitions(value) => ("partitions", None, value.as_ref().map(ToJson::to_json)),
        ShareRecord::TargetEpoch(value) => ("target-epoch", None, value.as_ref().map(ToJson::to_json)),
        ShareRecord::Member(id, value) => ("member", Some(&**id), value.as_ref().map(ToJson::to_json)),
        ShareRecord::Target(id, value) => ("target", Some(&**id), value.as_ref().map(ToJson::to_json)),
        ShareRecord::Current(id, value) => ("current", Some(&**id), value.as_ref().map(ToJson::to_json)),
    }
}

pub(super) fn streams(record: &StreamsRecord) -> GroupPart<'_> {
    match record {
        StreamsRecord::Group(value) => ("group", None, value.as_ref().map(ToJson::to_json)),
        StreamsRecord::Topology(value) => ("topology", None, value.as_ref().map(ToJson::to_json)),
        StreamsRecord::TargetEpoch(value) => ("target-epoch", None, value.as_ref().map(ToJson::to_json)),
        StreamsRecord::Member(id, value) => ("member", Some(&**id), value.as_ref().map(ToJson::to_json)),
        StreamsRecord::Target(id, value) => ("target", Some(&**id), value.as_ref().map(ToJson::to_json)),
        StreamsRecord::Current(id, value) => ("current", Some(&**id), value.as_ref().map(ToJson::to_json)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_protocol::stored::share_group_target_assignment_member_value::TopicPartition;
    use serde_json::json;

    #[test]
    fn records_of_share_groups_and_streams_groups_are_json() {
        let topic_id = uuid::Uuid::from_u128(7);
        let topic_partitions = vec![TopicPartition { topic_id, partitions: vec![0, 2] }];
        let target =
            ShareRecord::Target("m".into(), Some(stored::ShareGroupTargetAssignmentMemberValue { topic_partitions }));
        let assigned = json!({"topic_id": TopicId::new(topic_id).to_string(), "partitions": [0, 2]});
        assert_eq!(share(&target), ("target", Some("m"), Some(json!({"topic_partitions": [assigned]}))));
        assert_eq!(share(&ShareRecord::Group(None)), ("group", None, None));

        let source_topics = vec![TopicName(StrBytes::from_static_str("in"))];
        let subtopologies = vec![topology::Subtopology::default().with_source_topics(source_topics)];
        let record = StreamsRecord::Topology(Some(stored::StreamsGroupTopologyValue { epoch: 3, subtopologies }));
        let value = streams(&record).2.unwrap();
        assert_eq!(json!([value["epoch"], value["subtopologies"][0]["source_topics"]]), json!([3, ["in"]]));
    }
}
