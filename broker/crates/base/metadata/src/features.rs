//! Kafka's features that an administrator can switch off (KIP-584).

use crate::Image;
use serde::{Deserialize, Serialize};

/// A feature with a level. At level 0 its requests are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Feature {
    /// Share groups.
    Share,
    /// Streams groups.
    Streams,
}

impl Feature {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Share, Self::Streams];

    /// Returns Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Share => "share.version",
            Self::Streams => "streams.version",
        }
    }

    /// Returns the highest level of Kafka 4.4.
    pub const fn highest(self) -> i16 {
        match self {
            Self::Share => 2,
            Self::Streams => 1,
        }
    }
}

impl Image {
    /// Returns the level of a feature: the highest, unless another was set.
    pub fn level(&self, feature: Feature) -> i16 {
        self.features.get(&feature).copied().unwrap_or(feature.highest())
    }
}
