//! Newtypes for offsets, epochs, ids and timestamps, which are never
//! plain integers.

use crate::Random;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        pub struct $name($int);

        impl $name {
            /// Creates the value from the number on the wire or on disk.
            pub const fn new(value: $int) -> Self {
                Self(value)
            }

            /// Returns the number on the wire and on disk.
            pub const fn get(self) -> $int {
                self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The offset of a record in its partition's log.
    Offset(i64)
}
number! {
    /// A partition's leader epoch, which increases with every new leader. −1 means unknown.
    LeaderEpoch(i32)
}
number! {
    /// A broker's node id.
    NodeId(i32)
}
number! {
    /// A partition's index within its topic.
    PartitionId(i32)
}
number! {
    /// The id of an idempotent or transactional producer. −1 means that the producer is neither.
    ProducerId(i64)
}
number! {
    /// The epoch of a producer id. A larger epoch fences producers with a smaller one.
    ProducerEpoch(i16)
}
number! {
    /// Milliseconds since the Unix epoch. −1 means no timestamp.
    Timestamp(i64)
}

impl Offset {
    /// The first offset of a new log.
    pub const ZERO: Self = Self(0);

    /// Returns this offset plus `delta`.
    #[must_use]
    pub const fn plus(self, delta: i64) -> Self {
        Self(self.0.saturating_add(delta))
    }

    /// Returns the next offset.
    #[must_use]
    pub const fn next(self) -> Self {
        self.plus(1)
    }

    /// Returns this offset minus `earlier`, which is negative if `earlier` is the larger one.
    pub const fn since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl LeaderEpoch {
    /// The epoch is unknown.
    pub const NONE: Self = Self(-1);
}

impl ProducerId {
    /// The producer is not idempotent.
    pub const NONE: Self = Self(-1);

    /// Returns true if the producer is idempotent or transactional.
    pub const fn is_some(self) -> bool {
        self.0 >= 0
    }
}

impl ProducerEpoch {
    /// The producer is not idempotent.
    pub const NONE: Self = Self(-1);

    /// The last epoch of a producer id. No client gets it, so that the transaction coordinator can always fence a producer.
    pub const LAST: Self = Self(i16::MAX);
}

impl Timestamp {
    /// No timestamp.
    pub const NONE: Self = Self(-1);

    /// Returns this timestamp plus `ms` milliseconds.
    #[must_use]
    pub const fn plus_ms(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds from `earlier` to this timestamp.
    pub const fn since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// A topic id. A topic that is deleted and created again
/// under the same name gets another id (KIP-516).
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
    derive_more::Debug,
    derive_more::Display,
)]
#[serde(transparent)]
#[debug("TopicId({})", self.0)]
pub struct TopicId(#[schemars(with = "String")] Uuid);

impl TopicId {
    /// No topic id, as in old versions of requests.
    pub const NIL: Self = Self(Uuid::nil());

    /// Returns the id for a new topic. Kafka avoids ids whose base64 form begins with a dash, because tools would take
    /// them for options.
    pub fn random(random: &dyn Random) -> Self {
        loop {
            let id = random.uuid();
            if id.as_bytes().first().is_some_and(|byte| byte >> 2 != 62) {
                return Self(id);
            }
        }
    }

    /// Creates the id from its UUID.
    pub const fn new(id: Uuid) -> Self {
        Self(id)
    }

    /// Returns the id's UUID.
    pub const fn get(self) -> Uuid {
        self.0
    }
}

/// A partition of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The topic's id.
    pub topic: TopicId,
    /// The partition's id within the topic.
    pub partition: PartitionId,
}
