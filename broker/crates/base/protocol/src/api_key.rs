//! The API keys that a Kafka 4.4 broker serves, and their versions.
//!
//! The version ranges are those in the ApiVersions response of Kafka 4.4.0. The server's table of handlers determines which
//! keys are served here; it always serves the whole range of a key.
//!
//! [`ApiKey::Node`], [`ApiKey::Queue`] and [`ApiKey::Jobs`] are not Kafka's: nodes use them among themselves, and no
//! client gets them served or announced. The same holds for [`ApiKey::UpdateRaftVoter`], which Kafka serves only on the
//! listeners of its controllers.

use std::fmt;

macro_rules! api_keys {
    ($($variant:ident = $code:literal, $min:literal..=$max:literal, flexible from $flexible:expr;)*) => {
        /// An API key: the kind of a request.
        #[expect(missing_docs, reason = "the names are Kafka's and documented there")]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {
            $($variant = $code,)*
        }

        impl ApiKey {
            /// All keys, in order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Returns the key with this number.
            pub const fn from_code(code: i16) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns the name that Kafka's tools print.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }

            /// Returns the versions that Kafka 4.4.0 announces.
            pub const fn versions(self) -> Versions {
                match self {
                    $(Self::$variant => Versions { min: $min, max: $max },)*
                }
            }

            /// Returns the first flexible version, with compact lengths and tagged fields (KIP-482).
            pub const fn flexible_from(self) -> i16 {
                match self {
                    $(Self::$variant => $flexible,)*
                }
            }
        }
    };
}

api_keys! {
    Produce = 0, 0..=13, flexible from 9;
    Fetch = 1, 4..=18, flexible from 12;
    ListOffsets = 2, 1..=11, flexible from 6;
    Metadata = 3, 0..=13, flexible from 9;
    OffsetCommit = 8, 2..=10, flexible from 8;
    OffsetFetch = 9, 1..=10, flexible from 6;
    FindCoordinator = 10, 0..=6, flexible from 3;
    JoinGroup = 11, 0..=9, flexible from 6;
    Heartbeat = 12, 0..=4, flexible from 4;
    LeaveGroup = 13, 0..=5, flexible from 4;
    SyncGroup = 14, 0..=5, flexible from 4;
    DescribeGroups = 15, 0..=6, flexible from 5;
    ListGroups = 16, 0..=5, flexible from 3;
    SaslHandshake = 17, 0..=1, flexible from i16::MAX;
    ApiVersions = 18, 0..=5, flexible from 3;
    CreateTopics = 19, 2..=7, flexible from 5;
    DeleteTopics = 20, 1..=6, flexible from 4;
    DeleteRecords = 21, 0..=2, flexible from 2;
    InitProducerId = 22, 0..=5, flexible from 2;
    OffsetForLeaderEpoch = 23, 2..=4, flexible from 4;
    AddPartitionsToTxn = 24, 0..=5, flexible from 3;
    AddOffsetsToTxn = 25, 0..=4, flexible from 3;
    EndTxn = 26, 0..=5, flexible from 3;
    WriteTxnMarkers = 27, 1..=2, flexible from 1;
    TxnOffsetCommit = 28, 0..=6, flexible from 3;
    DescribeAcls = 29, 1..=3, flexible from 2;
    CreateAcls = 30, 1..=3, flexible from 2;
    DeleteAcls = 31, 1..=3, flexible from 2;
    DescribeConfigs = 32, 1..=4, flexible from 4;
    AlterConfigs = 33, 0..=2, flexible from 2;
    AlterReplicaLogDirs = 34, 1..=2, flexible from 2;
    DescribeLogDirs = 35, 1..=5, flexible from 2;
    SaslAuthenticate = 36, 0..=2, flexible from 2;
    CreatePartitions = 37, 0..=3, flexible from 2;
    CreateDelegationToken = 38, 1..=3, flexible from 2;
    RenewDelegationToken = 39, 1..=2, flexible from 2;
    ExpireDelegationToken = 40, 1..=2, flexible from 2;
    DescribeDelegationToken = 41, 1..=3, flexible from 2;
    DeleteGroups = 42, 0..=3, flexible from 2;
    ElectLeaders = 43, 0..=2, flexible from 2;
    IncrementalAlterConfigs = 44, 0..=1, flexible from 1;
    AlterPartitionReassignments = 45, 0..=1, flexible from 0;
    ListPartitionReassignments = 46, 0..=0, flexible from 0;
    OffsetDelete = 47, 0..=0, flexible from i16::MAX;
    DescribeClientQuotas = 48, 0..=1, flexible from 1;
    AlterClientQuotas = 49, 0..=1, flexible from 1;
    DescribeUserScramCredentials = 50, 0..=0, flexible from 0;
    AlterUserScramCredentials = 51, 0..=0, flexible from 0;
    DescribeQuorum = 55, 0..=2, flexible from 0;
    UpdateFeatures = 57, 0..=2, flexible from 0;
    DescribeCluster = 60, 0..=2, flexible from 0;
    DescribeProducers = 61, 0..=0, flexible from 0;
    UnregisterBroker = 64, 0..=0, flexible from 0;
    DescribeTransactions = 65, 0..=0, flexible from 0;
    ListTransactions = 66, 0..=2, flexible from 0;
    ConsumerGroupHeartbeat = 68, 0..=1, flexible from 0;
    ConsumerGroupDescribe = 69, 0..=1, flexible from 0;
    GetTelemetrySubscriptions = 71, 0..=0, flexible from 0;
    PushTelemetry = 72, 0..=0, flexible from 0;
    ListConfigResources = 74, 0..=1, flexible from 0;
    DescribeTopicPartitions = 75, 0..=0, flexible from 0;
    ShareGroupHeartbeat = 76, 1..=1, flexible from 1;
    ShareGroupDescribe = 77, 1..=1, flexible from 1;
    ShareFetch = 78, 1..=2, flexible from 1;
    ShareAcknowledge = 79, 1..=2, flexible from 1;
    AddRaftVoter = 80, 0..=1, flexible from 0;
    RemoveRaftVoter = 81, 0..=0, flexible from 0;
    UpdateRaftVoter = 82, 0..=0, flexible from 0;
    InitializeShareGroupState = 83, 0..=0, flexible from 0;
    ReadShareGroupState = 84, 0..=0, flexible from 0;
    WriteShareGroupState = 85, 0..=1, flexible from 0;
    DeleteShareGroupState = 86, 0..=0, flexible from 0;
    ReadShareGroupStateSummary = 87, 0..=1, flexible from 0;
    StreamsGroupHeartbeat = 88, 0..=1, flexible from 0;
    StreamsGroupDescribe = 89, 0..=1, flexible from 0;
    DescribeShareGroupOffsets = 90, 0..=1, flexible from 0;
    AlterShareGroupOffsets = 91, 0..=0, flexible from 0;
    DeleteShareGroupOffsets = 92, 0..=0, flexible from 0;
    StreamsGroupTopologyDescriptionUpdate = 93, 0..=0, flexible from 0;
    UnregisterController = 94, 0..=0, flexible from 0;
    Node = 31_000, 0..=0, flexible from i16::MAX;
    Queue = 31_001, 0..=0, flexible from 0;
    Jobs = 31_002, 0..=0, flexible from 0;
}

/// A range of versions, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The first.
    pub min: i16,
    /// The last.
    pub max: i16,
}

impl Versions {
    /// Returns true if the range contains the version.
    pub const fn contains(self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }
}

impl ApiKey {
    /// The number on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Returns false for the keys that only Millrace has.
    pub const fn is_kafkas(self) -> bool {
        !matches!(self, Self::Node | Self::Queue | Self::Jobs)
    }

    /// Returns true if this version has compact lengths and tagged fields.
    pub const fn is_flexible(self, version: i16) -> bool {
        version >= self.flexible_from()
    }

    /// Returns the version of the response header. ApiVersions always has the old one, because a client reads its response
    /// before it knows which versions the broker supports (KIP-511).
    pub const fn response_header_version(self, version: i16) -> i16 {
        match self {
            Self::ApiVersions => 0,
            _ if self.is_flexible(version) => 1,
            _ => 0,
        }
    }

    /// Returns the versions that are served. Like Kafka, the broker announces Produce from version 0 on for the sake of old
    /// librdkafka, but serves it from version 3 on (KIP-896).
    pub const fn understood(self) -> Versions {
        match self {
            Self::Produce => Versions { min: 3, max: self.versions().max },
            _ => self.versions(),
        }
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::ApiKey as Theirs;

    #[test]
    fn header_versions_agree_with_kafka_protocol() {
        for key in ApiKey::ALL {
            let Ok(theirs) = Theirs::try_from(key.code()) else { continue };
            for version in key.understood().min..=key.understood().max {
                let why = format!("{key} v{version}");
                assert_eq!(key.is_flexible(version), theirs.request_header_version(version) == 2, "{why}");
                assert_eq!(key.response_header_version(version), theirs.response_header_version(version), "{why}");
            }
        }
    }

    #[test]
    fn every_key_is_found_by_its_number() {
        for key in ApiKey::ALL {
            assert_eq!(ApiKey::from_code(key.code()), Some(*key));
        }
        assert_eq!(ApiKey::from_code(4), None);
        assert_eq!(ApiKey::from_code(-1), None);
    }
}
