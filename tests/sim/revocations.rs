//! A client that grants itself rights and revokes them, and asks each node whether it still has them.
//!
//! A right is that to describe a topic that does not exist. A node may learn of a revocation later than the client, but not by more than
//! a session, and it never forgets one.

use crate::client::{Client, Outcome, Role};
use millrace_protocol::messages::create_acls_request::AclCreation;
use millrace_protocol::messages::delete_acls_request::DeleteAclsFilter;
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, MetadataRequest, TopicName};
use millrace_protocol::{ErrorCode, StrBytes};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// `broker.session.timeout.ms`
const SESSION: Duration = Duration::from_secs(3);
/// The number of rights that are checked, so that requests stay small.
const CHECKED: usize = 30;

struct Revoked {
    topic: StrBytes,
    at: Instant,
    /// The nodes that have refused it.
    known_by: BTreeSet<String>,
}

pub async fn revoke_and_check(mut client: Client) -> Outcome<()> {
    let (mut revoked, mut refusals) = (Vec::new(), 0);
    for round in 0.. {
        if !client.goes_on(refusals, 30) {
            break;
        }
        let topic = StrBytes::from_string(format!("right-{}-{round}", client.name));
        // A grant without a response may take effect at any later time.
        if grant(&mut client, &topic).await {
            client.idle().await;
            while !revoke(&mut client, &topic).await {
                client.pause().await;
            }
            revoked.push(Revoked { topic, at: Instant::now(), known_by: BTreeSet::new() });
            revoked.drain(..revoked.len().saturating_sub(CHECKED));
        }
        for node in client.nodes.clone() {
            refusals += check(&mut client, &node, &mut revoked).await?;
        }
        client.pause().await;
    }
    client.note(format!("revoked rights were refused {refusals} times"));
    Ok(())
}

async fn grant(client: &mut Client, topic: &StrBytes) -> bool {
    let acl = |pattern, name, principal| {
        let acl =
            AclCreation::default().with_resource_type(2).with_resource_pattern_type(pattern).with_resource_name(name);
        acl.with_principal(principal).with_host("*".into()).with_operation(8).with_permission_type(3)
    };
    // The first ACL keeps the topic closed after the second has gone.
    let acls = vec![acl(4, "right-".into(), "User:other".into()), acl(3, topic.clone(), "User:*".into())];
    client.forget(Role::Any);
    let response = client.ask(Role::Any, 3, &CreateAclsRequest::default().with_creations(acls)).await;
    response.is_ok_and(|response| response.results.iter().all(|result| result.error_code == 0))
}

async fn revoke(client: &mut Client, topic: &StrBytes) -> bool {
    let filter =
        DeleteAclsFilter::default().with_resource_type_filter(2).with_resource_name_filter(Some(topic.clone()));
    let filter = filter.with_principal_filter(None).with_host_filter(None).with_operation(1).with_permission_type(1);
    client.forget(Role::Any);
    let response = client.ask(Role::Any, 3, &DeleteAclsRequest::default().with_filters(vec![filter])).await;
    response.is_ok_and(|response| response.filter_results[0].error_code == 0)
}

/// Returns the number of refusals.
async fn check(client: &mut Client, node: &str, revoked: &mut [Revoked]) -> Outcome<u64> {
    let topics = revoked.iter().map(|it| MetadataRequestTopic::default().with_name(Some(TopicName(it.topic.clone()))));
    let request = MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(false);
    let (sent, mut refusals) = (Instant::now(), 0);
    let Ok(response) = client.exchange(node, 12, &request).await else { return Ok(0) };
    for (right, topic) in revoked.iter_mut().zip(response.topics) {
        if topic.error_code == ErrorCode::TopicAuthorizationFailed.code() {
            right.known_by.insert(node.to_owned());
            refusals += 1;
        } else if right.known_by.contains(node) {
            return Err(format!("{node} grants {} again", right.topic.as_str()));
        } else if sent > right.at + SESSION {
            return Err(format!("{node} grants {} {:?} after its revocation", right.topic.as_str(), sent - right.at));
        }
    }
    Ok(refusals)
}
