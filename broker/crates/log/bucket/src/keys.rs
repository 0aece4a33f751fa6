//! The keys of objects. A key shows when its object was written, so that a listing is enough to tell garbage from an upload
//! that is still under way.

use crate::StreamId;
use millrace_metadata::PartName;
use millrace_model::{ContentHash, NodeId, PartitionId, TopicId, TopicPartition};

/// The key of the head.
pub const HEAD: &str = "head";
/// The folder of the parts.
pub const PARTS: &str = "parts";
/// The folder of the packs.
pub const PACKS: &str = "packs";
/// The folder of the restore points.
pub const POINTS: &str = "points";
/// The folder of the images.
pub const IMAGES: &str = "images";
/// The folder of the components.
pub const PLUGINS: &str = "plugins";
/// The folder of the objects with which a store is tested.
pub const PROBES: &str = "probes";

/// Returns the key of a part.
pub fn part(at: TopicPartition, PartName { incarnation, version, index, random }: PartName) -> String {
    format!("{PARTS}/{}/{}/{incarnation}-{version:010}-{index}-{random:016x}", at.topic, at.partition)
}

/// Returns the key of a pack.
pub fn pack(StreamId { incarnation, node, epoch, random }: StreamId, number: u64) -> String {
    format!("{PACKS}/{incarnation}-{node}-{epoch}-{random:016x}/{number:010}")
}

/// Returns the key of a restore point.
pub fn point(number: u64, random: u64) -> String {
    format!("{POINTS}/{number:010}-{random:016x}")
}

/// Returns the key of an image that is written for this restore point.
pub fn image(point: u64, random: u64) -> String {
    format!("{IMAGES}/{point:010}-{random:016x}")
}

/// Returns the key of a component that is written for this restore point.
pub fn plugin(point: u64, random: u64, hash: ContentHash) -> String {
    format!("{PLUGINS}/{point:010}-{random:016x}-{hash}")
}

/// Returns true if a key is that of a component with this hash.
pub fn is_of_plugin(key: &str, hash: ContentHash) -> bool {
    key.rsplit('-').next() == plugin(0, 0, hash).rsplit('-').next()
}

/// Returns the key of the object of a probe.
pub fn probe(random: u64) -> String {
    format!("{PROBES}/{random:016x}")
}

/// What a key says about its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// It is a part.
    Part(TopicPartition, PartName),
    /// It is a pack with this number.
    Pack(StreamId, u64),
    /// It is a restore point, an image or a component that was written for the restore point with this number.
    OfPoint(u64),
    /// It is the object of a probe.
    Probe,
}

impl Key {
    /// Returns `None` for the head, and for keys that Millrace has not made.
    pub fn parse(key: &str) -> Option<Self> {
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        match Vec::from_iter(key.split('/')).as_slice() {
            [PARTS, topic, partition, name] => {
                let [incarnation, version, index, random] = fields(name)?;
                let (topic, partition) = (TopicId::new(topic.parse().ok()?), PartitionId::new(partition.parse().ok()?));
                let (incarnation, version) = (incarnation.parse().ok()?, version.parse().ok()?);
                let name = PartName { incarnation, version, index: index.parse().ok()?, random: hex(random)? };
                Some(Self::Part(TopicPartition { topic, partition }, name))
            }
            [PACKS, stream, number] => {
                let [incarnation, node, epoch, random] = fields(stream)?;
                let (incarnation, node) = (incarnation.parse().ok()?, NodeId::new(node.parse().ok()?));
                let stream = StreamId { incarnation, node, epoch: epoch.parse().ok()?, random: hex(random)? };
                Some(Self::Pack(stream, number.parse().ok()?))
            }
            [POINTS | IMAGES | PLUGINS, name] => {
                let mut fields = name.split('-');
                let number = fields.next().filter(|number| number.len() >= 10)?.parse().ok()?;
                hex(fields.next()?).map(|_| Self::OfPoint(number))
            }
            [PROBES, name] if name.len() == 16 => hex(name).map(|_| Self::Probe),
            _ => None,
        }
    }
}

fn fields(name: &str) -> Option<[&str; 4]> {
    Vec::from_iter(name.split('-')).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_gives_back_what_it_was_made_of_and_foreign_keys_give_nothing() {
        let at = TopicPartition { topic: TopicId::new(uuid::Uuid::from_u128(7)), partition: PartitionId::new(3) };
        let name = PartName { incarnation: 2, version: 5, index: 900, random: u64::MAX };
        let stream = StreamId { incarnation: 1, node: NodeId::new(4), epoch: 17, random: 0xab };
        assert_eq!(Key::parse(&part(at, name)), Some(Key::Part(at, name)));
        assert_eq!(Key::parse(&pack(stream, 12)), Some(Key::Pack(stream, 12)));
        for key in [point(8, 1), image(8, 2), plugin(8, 3, ContentHash::of(b""))] {
            assert_eq!(Key::parse(&key), Some(Key::OfPoint(8)), "{key}");
        }
        for key in [HEAD, "parts/readme.txt", "images/2024-01", "images/cat.png", "packs/a/b", ""] {
            assert_eq!(Key::parse(key), None, "{key}");
        }
    }
}
