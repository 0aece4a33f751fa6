//! Requests that name a topic many times, or many missing topics.

use super::node::Node;
use super::records::name;
use super::requests::{append, create, created_on_demand, fetch, read};
use millrace_metadata::{
    Attachment, Command, ContentHash, FaultPolicy, Grants, Limits, NewTopic, Placement, Plugin, PluginReference, Stage,
};
use millrace_model::TopicId;
use millrace_peer::Peer;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::delete_topics_request::DeleteTopicState;
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use millrace_protocol::messages::*;
use uuid::Uuid;

const MANY: usize = 50;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

async fn find_coordinators(client: &mut Peer, kind: i8, id: &str) -> usize {
    let request = FindCoordinatorRequest::default().with_key_type(kind).with_coordinator_keys(vec![text(id); MANY]);
    client.ask(&request).await.unwrap().coordinators.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_named_many_times_is_answered_once() {
    let node = Node::start().await;
    let mut client = node.client().await;
    let id = create(&mut client, "orders", 2).await;
    append(&mut client, "orders", id, 0, &["a"]).await;
    assert_eq!(find_coordinators(&mut client, 0, "g").await, 1);
    assert_eq!(find_coordinators(&mut client, 1, "t").await, 1);

    let fetched = read(&mut client, 17, &fetch("orders", id, &[(0, 0); MANY])).await;
    assert_eq!(fetched.responses[0].partitions.len(), 1);

    let resource = DescribeConfigsResource::default().with_resource_type(4).with_resource_name(text("1"));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource; MANY]);
    assert_eq!(client.ask(&request).await.unwrap().results.len(), 1);

    let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(text("g")); MANY]);
    assert_eq!(client.ask(&request).await.unwrap().groups.len(), 1);
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text("g")); MANY]);
    assert_eq!(client.ask(&request).await.unwrap().groups.len(), 1);
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(text("t")); MANY]);
    assert_eq!(client.ask(&request).await.unwrap().transaction_states.len(), 1);

    let topic = describe_producers_request::TopicRequest::default()
        .with_name(name("orders"))
        .with_partition_indexes(vec![0, 0, 1]);
    let answer = client.ask(&DescribeProducersRequest::default().with_topics(vec![topic; MANY])).await.unwrap();
    assert_eq!((answer.topics.len(), answer.topics[0].partitions.len()), (1, 2));

    let topic = OffsetFetchRequestTopics::default().with_name(name("orders")).with_partition_indexes(vec![0, 0, 1]);
    let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(text("g"))).with_topics(Some(vec![topic; 9]));
    let request = OffsetFetchRequest::default().with_groups(vec![group; MANY]);
    let sent = client.send_version(9, &request).await.unwrap();
    let answer: OffsetFetchResponse = client.receive(sent).await.unwrap();
    assert_eq!((answer.groups.len(), answer.groups[0].topics.len()), (1, 1));
    assert_eq!(answer.groups[0].topics[0].partitions.len(), 2);

    let partition = ListOffsetsPartition::default().with_timestamp(0).with_current_leader_epoch(-1);
    let topic = ListOffsetsTopic::default().with_name(name("orders")).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic; MANY]);
    let answer = client.ask(&request).await.unwrap();
    assert_eq!((answer.topics.len(), answer.topics[0].partitions.len()), (1, 1));
}

fn masked(hash: ContentHash) -> Attachment {
    Attachment {
        plugin: PluginReference { name: "mask".to_owned(), version: "1.0.0".to_owned(), hash },
        stage: Stage::Produce,
        config: "{}".to_owned(),
        limits: Limits { memory_bytes: 1 << 20, time_ms: 20, failures: None },
        on_fault: FaultPolicy::Reject,
        grants: Grants::default(),
        outputs: Vec::new(),
        follow: None,
        dead_letter_topic: None,
        table: None,
        host_grants: None,
        owner: None,
        declared: Default::default(),
    }
}

/// Without the plugins of the topic, the next producer would store in clear text what they masked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_topic_with_plugins_is_not_created_because_a_client_asks_for_it() {
    let node = Node::start().await;
    let mut client = node.client().await;
    let hash = ContentHash::of(b"mask");
    let plugin = Plugin::new("mask", "1.0.0", hash, 1);
    let topic = NewTopic {
        id: TopicId::new(Uuid::from_u128(7)),
        name: "masked".to_owned(),
        placement: Placement::Spread { partitions: 1, factor: 1, seed: 0 },
        config: Default::default(),
        attachments: vec![masked(hash)],
    };
    for command in [Command::RegisterPlugin(plugin), Command::CreateTopics { topics: vec![topic] }] {
        node.context.cluster.propose(command).await.unwrap();
    }
    let state = DeleteTopicState::default().with_name(Some(name("masked")));
    let request = DeleteTopicsRequest::default().with_topics(vec![state]).with_timeout_ms(1000);
    assert_eq!(client.ask(&request).await.unwrap().responses[0].error_code, 0);

    let wanted = ["masked", "plain"].map(|it| MetadataRequestTopic::default().with_name(Some(name(it))));
    let request = MetadataRequest::default().with_topics(Some(wanted.to_vec())).with_allow_auto_topic_creation(true);
    client.ask(&request).await.unwrap();
    // Both topics would be created with one command.
    created_on_demand(&mut client, "plain").await;
    assert!(node.context.cluster.image().topic("masked").is_none());
    create(&mut client, "masked", 1).await;
}
