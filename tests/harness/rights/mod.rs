//! A broker with an authorizer, Millrace or Kafka, and clients with different rights.
//!
//! All clients are anonymous. Their rights depend on the loopback address from which they connect, and 127.0.0.1 has all.

mod requests;

pub use requests::{Ask, each_request};

use std::fmt::Debug;
use std::time::Duration;

use kafka_protocol::protocol::{Decodable as _, Encodable as _, HeaderVersion as _, Request, StrBytes};
use millrace_metadata::security::{Operation, Permission, ResourceType};
use millrace_protocol::messages::*;
use uuid::Uuid;

use crate::patience;
use crate::wire::Wire;

/// The configs of the broker. It is open until [`Guarded::prepare`] has given every resource an ACL.
pub const CONFIG: [(&str, &str); 5] = [
    ("authorizer.class.name", millrace_config::kafka_keys::STANDARD_AUTHORIZER),
    ("allow.everyone.if.no.acl.found", "true"),
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
];
/// The names of a topic, a classic group, a consumer group and a transactional id that exist.
pub const NAMES: [&str; 4] = ["guarded", "group-a", "group-b", "txn-a"];
/// The types of resources that [`each_request`] concerns.
pub const TYPES: [ResourceType; 4] =
    [ResourceType::Topic, ResourceType::Group, ResourceType::Cluster, ResourceType::TransactionalId];
/// The last byte of the address of the administrator.
pub const ADMIN: u8 = 1;

/// Returns an ACL for the client at 127.0.0.`host` and all resources of a type.
pub fn acl(
    host: u8,
    permission: Permission,
    operation: Operation,
    kind: ResourceType,
) -> create_acls_request::AclCreation {
    create_acls_request::AclCreation::default()
        .with_resource_type(kind.code())
        .with_resource_name(if kind == ResourceType::Cluster { "kafka-cluster" } else { "*" }.into())
        .with_resource_pattern_type(3)
        .with_principal("User:ANONYMOUS".into())
        .with_host(StrBytes::from_string(format!("127.0.0.{host}")))
        .with_operation(operation.code())
        .with_permission_type(permission.code())
}

/// Returns true if the text of a response has an error of authorization.
pub fn is_refusal(response: &str) -> bool {
    [29, 30, 31, 53, 65].iter().any(|code| response.contains(&format!("error_code: {code},")))
}

/// The broker and the ids of its topics.
#[derive(Debug)]
pub struct Guarded {
    port: u16,
    /// The id of the topic `guarded`.
    topic: Uuid,
    /// The id of the topic `doomed`, which requests may delete.
    doomed: Uuid,
    /// The last connection, with the last byte of its address.
    connection: Option<(u8, Wire)>,
}

impl Guarded {
    /// Returns a client of the broker at this port, and creates nothing.
    pub const fn at(port: u16) -> Self {
        Self { port, topic: Uuid::nil(), doomed: Uuid::nil(), connection: None }
    }

    /// Creates these ACLs, those of the administrator, and the resources of [`NAMES`].
    pub fn prepare(port: u16, acls: Vec<create_acls_request::AclCreation>) -> Self {
        let mut it = Self::at(port);
        let own = TYPES.map(|kind| acl(ADMIN, Permission::Allow, Operation::All, kind));
        let creations = [&own[..], &acls].concat();
        let count = creations.len();
        let created = it.administer(3, &CreateAclsRequest::default().with_creations(creations));
        assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
        let stored = |response: DescribeAclsResponse| response.resources.iter().map(|it| it.acls.len()).sum::<usize>();
        patience::until(|| stored(it.administer(3, &requests::all_acls())), |stored| *stored == count);
        it.topic = it.administer(7, &requests::create_topic("guarded")).topics[0].topic_id;
        for key_type in [0, 1] {
            let find = FindCoordinatorRequest::default().with_key("any".into()).with_key_type(key_type);
            it.until_done(3, &find);
        }
        it.until_done(9, &requests::produce(&it, None));
        it.until_done(8, &requests::commit(&it));
        it.until_done(4, &requests::init_producer(Some("txn-a")));
        it.until_done(4, &requests::init_producer(None));
        it.renew();
        it
    }

    /// Restores what requests and time may have removed.
    pub fn renew(&mut self) {
        let created = self.administer(7, &requests::create_topic("doomed")).topics.remove(0);
        if created.error_code == 0 {
            self.doomed = created.topic_id;
        }
        let join = requests::heartbeat(0).with_rebalance_timeout_ms(60_000).with_topic_partitions(Some(Vec::new()));
        patience::until(
            || self.administer(1, &join).assignment,
            |it| it.as_ref().is_some_and(|it| !it.topic_partitions.is_empty()),
        );
        let join = requests::sharer(self, "member").heartbeat(0, "guarded");
        patience::until(
            || self.administer(1, &join).assignment.is_some_and(|it| !it.topic_partitions.is_empty()),
            |is_assigned| *is_assigned,
        );
        self.until_done(0, &requests::streams_join());
    }

    /// Sends a request from 127.0.0.`host`. Returns `None` if the version cannot encode it.
    pub fn ask<R: Request>(&mut self, host: u8, version: i16, request: &R) -> Option<Result<R::Response, String>> {
        let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut frame = Vec::new();
        header.with_client_id(Some("rights".into())).encode(&mut frame, R::header_version(version)).ok()?;
        request.encode(&mut frame, version).ok()?;
        let connect = || Wire::connect_from(host, self.port, Duration::from_secs(60)).expect("a connection");
        let mut wire = self.connection.take().filter(|(old, _)| *old == host).map_or_else(connect, |(_, wire)| wire);
        let mut body = match wire.send_frame(&frame).and_then(|()| wire.receive_frame()) {
            Ok(body) => bytes::Bytes::from(body),
            Err(error) => return Some(Err(format!("no answer: {:?}", error.kind()))),
        };
        self.connection = Some((host, wire));
        let header = ResponseHeader::decode(&mut body, R::Response::header_version(version));
        Some(header.and_then(|_| R::Response::decode(&mut body, version)).map_err(|error| error.to_string()))
    }

    /// Sends a request with all rights.
    pub fn administer<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.ask(ADMIN, version, request).expect("the version can say it").unwrap()
    }

    /// Repeats a request until its response has no error.
    fn until_done<R: Request<Response: Debug>>(&mut self, version: i16, request: &R) {
        let is_done = |text: &String| text.matches("error_code: ").count() == text.matches("error_code: 0,").count();
        patience::until(|| format!("{:#?}", self.administer(version, request)), is_done);
    }
}
