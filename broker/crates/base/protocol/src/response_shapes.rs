//! The layouts of the responses that nodes read from each other and from other clusters, in all versions. Responses without arrays need none.
//!
//! Source: Kafka 4.4's message definitions.

use crate::codec::Struct as _;
use crate::shape::Kind::{self, Blob, Fixed, List, One, Structs, Text};
use crate::shape::{Field, Fields, Shape, all, between, fields, from, tagged, upto};
use crate::shapes::{I16, I32, I64, TEXT, shape_of};
use crate::{ApiKey, messages};

/// Returns the layout of a response's bodies, if it has one.
pub fn response_shape_of(key: ApiKey) -> Option<Shape> {
    let body = match key {
        ApiKey::Produce => PRODUCE,
        ApiKey::Fetch => FETCH,
        ApiKey::ListOffsets => messages::ListOffsetsResponse::FIELDS,
        ApiKey::OffsetFetch => messages::OffsetFetchResponse::FIELDS,
        ApiKey::AddPartitionsToTxn => ADD_PARTITIONS_TO_TXN,
        ApiKey::WriteTxnMarkers => messages::WriteTxnMarkersResponse::FIELDS,
        ApiKey::TxnOffsetCommit => messages::TxnOffsetCommitResponse::FIELDS,
        ApiKey::ShareFetch => messages::ShareFetchResponse::FIELDS,
        ApiKey::ShareGroupDescribe => messages::ShareGroupDescribeResponse::FIELDS,
        ApiKey::ReadShareGroupState => messages::ReadShareGroupStateResponse::FIELDS,
        ApiKey::DescribeShareGroupOffsets => messages::DescribeShareGroupOffsetsResponse::FIELDS,
        ApiKey::StreamsGroupDescribe => messages::StreamsGroupDescribeResponse::FIELDS,
        ApiKey::Jobs => crate::jobs::JobsResponse::FIELDS,
        ApiKey::DescribeQuorum => DESCRIBE_QUORUM,
        ApiKey::ApiVersions => messages::ApiVersionsResponse::FIELDS,
        ApiKey::Metadata => METADATA,
        ApiKey::FindCoordinator => FIND_COORDINATOR,
        ApiKey::ListGroups => LIST_GROUPS,
        ApiKey::OffsetCommit => messages::OffsetCommitResponse::FIELDS,
        ApiKey::DescribeConfigs => DESCRIBE_CONFIGS,
        ApiKey::IncrementalAlterConfigs => INCREMENTAL_ALTER_CONFIGS,
        ApiKey::DescribeAcls => DESCRIBE_ACLS,
        ApiKey::DescribeClientQuotas => DESCRIBE_CLIENT_QUOTAS,
        ApiKey::DescribeUserScramCredentials => DESCRIBE_USERS,
        ApiKey::CreateTopics => CREATE_TOPICS,
        ApiKey::CreatePartitions => CREATE_PARTITIONS,
        ApiKey::SaslHandshake => return Some(Shape { flexible_from: i16::MAX, body: SASL_HANDSHAKE }),
        _ => return None,
    };
    Some(Shape { body, ..shape_of(key)? })
}

const SASL_HANDSHAKE: Fields = fields(&[I16, all(List(&Text))]);

const LEADER: Kind = One(&fields(&[I32, I32]));
const ENDPOINTS: Kind = Structs(&fields(&[I32, TEXT, I32, TEXT]));
/// Topics with an error code for each partition.
const RESULTS: Kind = Structs(&fields(&[TEXT, all(Structs(&fields(&[I32, I16])))]));

const PRODUCED: Fields = tagged(
    &[I32, I16, I64, I64, from(5, Fixed(8)), from(8, Structs(&fields(&[I32, TEXT]))), from(8, Text)],
    &[(0, from(10, LEADER))],
);
const PRODUCE: Fields = tagged(
    &[all(Structs(&fields(&[upto(12, Text), from(13, Fixed(16)), all(Structs(&PRODUCED))]))), I32],
    &[(0, from(10, ENDPOINTS))],
);

const FETCHED: Fields = tagged(
    &[I32, I16, I64, I64, from(5, Fixed(8)), all(Structs(&fields(&[I64, I64]))), from(11, Fixed(4)), all(Blob)],
    &[(0, all(One(&fields(&[I32, I64])))), (1, all(LEADER)), (2, all(One(&fields(&[I64, I32]))))],
);
const FETCH: Fields = tagged(
    &[I32, from(7, Fixed(6)), all(Structs(&fields(&[upto(12, Text), from(13, Fixed(16)), all(Structs(&FETCHED))])))],
    &[(0, from(16, ENDPOINTS))],
);

const ADD_PARTITIONS_TO_TXN: Fields =
    fields(&[I32, from(4, Fixed(2)), from(4, Structs(&fields(&[TEXT, all(RESULTS)]))), upto(3, RESULTS)]);

const REPLICAS: Field = all(Structs(&fields(&[I32, from(2, Fixed(16)), I64, from(1, Fixed(16))])));
const QUORUM: Fields = fields(&[I32, I16, from(2, Text), I32, I32, I64, REPLICAS, REPLICAS]);
const NODE: Fields = fields(&[I32, all(Structs(&fields(&[TEXT, TEXT, I16])))]);
const DESCRIBE_QUORUM: Fields =
    fields(&[I16, from(2, Text), all(Structs(&fields(&[TEXT, all(Structs(&QUORUM))]))), from(2, Structs(&NODE))]);

const NODES: Kind = List(&Fixed(4));
const PARTITION: Fields = fields(&[I16, I32, I32, from(7, Fixed(4)), all(NODES), all(NODES), from(5, NODES)]);
const TOPIC: Fields =
    fields(&[I16, TEXT, from(10, Fixed(16)), from(1, Fixed(1)), all(Structs(&PARTITION)), from(8, Fixed(4))]);
const METADATA: Fields = fields(&[
    from(3, Fixed(4)),
    all(Structs(&fields(&[I32, TEXT, I32, from(1, Text)]))),
    from(2, Text),
    from(1, Fixed(4)),
    all(Structs(&TOPIC)),
    between(8, 10, Fixed(4)),
    from(13, Fixed(2)),
]);

const FIND_COORDINATOR: Fields = fields(&[
    from(1, Fixed(4)),
    upto(3, Fixed(2)),
    between(1, 3, Text),
    upto(3, Fixed(4)),
    upto(3, Text),
    upto(3, Fixed(4)),
    from(4, Structs(&fields(&[TEXT, I32, TEXT, I32, I16, TEXT]))),
]);

const LIST_GROUPS: Fields =
    fields(&[from(1, Fixed(4)), I16, all(Structs(&fields(&[TEXT, TEXT, from(4, Text), from(5, Text)])))]);

const SYNONYMS: Field = all(Structs(&fields(&[TEXT, TEXT, all(Fixed(1))])));
const CONFIG: Fields = fields(&[TEXT, TEXT, all(Fixed(3)), SYNONYMS, from(3, Fixed(1)), from(3, Text)]);
const DESCRIBE_CONFIGS: Fields =
    fields(&[I32, all(Structs(&fields(&[I16, TEXT, all(Fixed(1)), TEXT, all(Structs(&CONFIG))])))]);

const INCREMENTAL_ALTER_CONFIGS: Fields = fields(&[I32, all(Structs(&fields(&[I16, TEXT, all(Fixed(1)), TEXT])))]);

const ACLS: Fields = fields(&[all(Fixed(1)), TEXT, all(Fixed(1)), all(Structs(&fields(&[TEXT, TEXT, all(Fixed(2))])))]);
const DESCRIBE_ACLS: Fields = fields(&[I32, I16, TEXT, all(Structs(&ACLS))]);

const QUOTAS: Fields = fields(&[all(Structs(&fields(&[TEXT, TEXT]))), all(Structs(&fields(&[TEXT, I64])))]);
const DESCRIBE_CLIENT_QUOTAS: Fields = fields(&[I32, I16, TEXT, all(Structs(&QUOTAS))]);

const USER: Fields = fields(&[TEXT, I16, TEXT, all(Structs(&fields(&[all(Fixed(1)), I32])))]);
const DESCRIBE_USERS: Fields = fields(&[I32, I16, TEXT, all(Structs(&USER))]);

const CREATED: Fields = tagged(
    &[TEXT, from(7, Fixed(16)), I16, TEXT, from(5, Fixed(6)), from(5, Structs(&fields(&[TEXT, TEXT, all(Fixed(3))])))],
    &[(0, I16)],
);
const CREATE_TOPICS: Fields = fields(&[I32, all(Structs(&CREATED))]);

const CREATE_PARTITIONS: Fields = fields(&[I32, all(Structs(&fields(&[TEXT, I16, TEXT])))]);
